<script lang="ts">
  import Ago from "../../components/Ago.svelte";
  import Card from "../../components/Card.svelte";
  import Empty from "../../components/Empty.svelte";
  import Loaded from "../../components/Loaded.svelte";
  import Transition from "../../components/Transition.svelte";
  import { api } from "../../lib/api";
  import { seconds } from "../../lib/format";
  import { isOutOfMemory, reasonTitle } from "../../lib/labels";
  import { Query } from "../../lib/query.svelte";
  import { amount, changed } from "../../lib/resources";
  import { serviceLink } from "../../lib/router.svelte";

  const latest = new Query((signal) => api.changes(signal, { page_size: 12 }));
</script>

<Card title="Latest changes">
  <Loaded query={latest}>
    {#snippet children({ changes })}
      <ul class="list small">
        {#each changes as { service, revision, changeTime, current, recommended, target, reasons } (`${revision} ${service}`)}
          {const to = $derived(changed(current, target).length ? target : recommended)}
          <li class="linked">
            <div class="row spread">
              <a class="name" href={serviceLink(service)}>{service}</a>
              <span class="muted"><Ago time={seconds(changeTime)} /></span>
            </div>
            {#each changed(current, to) as resource (resource)}
              <p>
                <span class="resource">{resource.name}</span>
                <Transition from={amount(resource, current)} to={amount(resource, to)} format={resource.format} />
              </p>
            {/each}
            <p class={["muted", { urgent: reasons.some(isOutOfMemory) }]}>
              {[...new Set(reasons.map((reason) => reasonTitle(reason.code)))].join(" · ")}
            </p>
          </li>
        {/each}
      </ul>
      {#if changes.length === 0}<Empty title="No changes in 24 hours">
          New recommendations appear here as they are made.
        </Empty>{/if}
    {/snippet}
  </Loaded>
</Card>

<style>
  .resource {
    display: inline-block;
    min-width: 4.4em;
  }
  .urgent {
    color: var(--bad);
  }
</style>
