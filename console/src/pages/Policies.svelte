<script lang="ts">
  import Card from "../components/Card.svelte";
  import Loaded from "../components/Loaded.svelte";
  import Notice from "../components/Notice.svelte";
  import Settings from "../components/Settings.svelte";
  import Title from "../components/Title.svelte";
  import { api } from "../lib/api";
  import { count } from "../lib/format";
  import { Query } from "../lib/query.svelte";
  import { link } from "../lib/router.svelte";

  const found = new Query((signal) => api.policies(signal), { onChange: false });
</script>

<Title text="Policies" />

<Loaded query={found}>
  {#snippet children({ policies, hold })}
    <div class="stack">
      {#if hold}<Notice tone="warn" title="On hold">
          The server's configuration stops all changes, even after an OOM kill.
        </Notice>{/if}
      <p class="muted">A service gets the first policy that matches it. To change them, edit the server's policy file.</p>
      <div class="policies">
        {#each policies as { name, profile, selectors, settings, services } (name)}
          <Card title={name}>
            {#snippet actions()}<a href={link("/services", { policy: name })}>{count(services, "service")}</a>{/snippet}
            <Settings first={[...selectors, { name: "profile", value: profile || "none" }]} {settings} />
          </Card>
        {/each}
      </div>
    </div>
  {/snippet}
</Loaded>

<style>
  .policies {
    display: grid;
    grid-template-columns: repeat(auto-fill, minmax(min(100%, 24em), 1fr));
    gap: 16px;
    align-items: start;
  }
</style>
