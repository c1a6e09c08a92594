<script lang="ts">
  import type { Snippet } from "svelte";

  const { title, children }: { title: string; children: Snippet } = $props();
</script>

<div>
  <p><strong>{title}</strong></p>
  <p class="muted">{@render children()}</p>
</div>

<style>
  div {
    max-width: 42em;
    margin: auto;
    padding: 32px 16px;
    line-height: 1.7;
    text-align: center;
  }
</style>
