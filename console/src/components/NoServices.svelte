<script lang="ts">
  import Empty from "./Empty.svelte";
</script>

<Empty title="No services yet">
  Connect a source with <code>tidemark source kubernetes</code> or <code>tidemark source prometheus</code>, or write sizes through
  the
  <a href="openapi.json">HTTP API</a>. Services appear here within seconds. A scoped token shows only those of its tenants. To
  look around first, run <code>tidemark demo</code>.
</Empty>
