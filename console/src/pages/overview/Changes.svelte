<script lang="ts">
  import Ago from "../../components/Ago.svelte";
  import Card from "../../components/Card.svelte";
  import Empty from "../../components/Empty.svelte";
  import Loaded from "../../components/Loaded.svelte";
  import Transition from "../../components/Transition.svelte";
  import type { PastRecommendation } from "../../gen/tidemark/v1/history_service_pb";
  import { api } from "../../lib/api";
  import { seconds } from "../../lib/format";
  import { isOutOfMemory, reasonTitle } from "../../lib/labels";
  import { Query } from "../../lib/query.svelte";
  import { amount, changed } from "../../lib/resources";
  import { serviceLink } from "../../lib/router.svelte";

  const latest = new Query((signal) => api.changes(signal, { page_size: 30 }));
  const shown = 6;

  /** Leaves out the recommendations that have been applied or replaced since. */
  function pending(changes: PastRecommendation[], applied: PastRecommendation[]): PastRecommendation[] {
    const isOver = (change: PastRecommendation) =>
      [...changes, ...applied].some(({ service, revision }) => service === change.service && revision > change.revision);
    return changes.filter((change) => !isOver(change));
  }
</script>

{#snippet list(changes: PastRecommendation[], none: string)}
  <ul class="list small">
    {#each changes.slice(0, shown) as { service, revision, changeTime, current, recommended, target, reasons } (`${revision} ${service}`)}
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
  {#if changes.length === 0}<Empty title="None in 24 hours">{none}</Empty>{/if}
{/snippet}

<div class="stack">
  <Card title="Applied changes">
    <Loaded query={latest}>
      {#snippet children({ applied })}{@render list(applied, "Resizes appear here when they have been made.")}{/snippet}
    </Loaded>
  </Card>
  <Card title="Proposed changes">
    <Loaded query={latest}>
      {#snippet children({ changes, applied })}
        {@render list(pending(changes, applied), "New recommendations appear here until they are applied.")}
      {/snippet}
    </Loaded>
  </Card>
</div>

<style>
  .resource {
    display: inline-block;
    min-width: 4.4em;
  }
  .urgent {
    color: var(--bad);
  }
</style>
