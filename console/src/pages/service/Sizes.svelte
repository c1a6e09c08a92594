<script lang="ts">
  import Tile from "../../components/Tile.svelte";
  import Transition from "../../components/Transition.svelte";
  import type { ServiceSummary } from "../../gen/tidemark/v1/fleet_service_pb";
  import type { Recommendation } from "../../gen/tidemark/v1/recommendation_pb";
  import { money } from "../../lib/format";
  import { amount, changed, describeChange, replicas, resources, show, type Resource } from "../../lib/resources";

  const { latest, summary, currency }: { latest: Recommendation; summary?: ServiceSummary; currency?: string } = $props();

  function note(resource: Resource): string {
    if (resource === replicas) return "Requests and limits are per replica";
    const limit = show(resource, latest.currentLimits, latest.currentLimits ? "none" : "unknown");
    return `Limit: ${limit} · Peak: ${show(resource, summary?.peak)}`;
  }

  const savings = $derived(summary?.monthlySavings ?? 0);
  const cost = $derived(
    savings && currency ? `Would ${savings > 0 ? "save" : "add"} ${money(Math.abs(savings), currency)} a month` : "",
  );
  const [verdict, detail] = $derived.by(() => {
    if (!latest.revision) return ["None yet", "The service waits for its first evaluation"];
    if (changed(latest.current, latest.target).length) return ["Resize now", describeChange(latest.current, latest.target)];
    if (changed(latest.current, latest.recommended).length) return ["Held back", cost || "Agents keep the current size"];
    return ["Keep this size", "There is nothing to apply"];
  });
</script>

<div class="tiles" style:--tile="155px">
  {#each resources as resource (resource)}
    <Tile title={resource === replicas ? resource.name : `${resource.name} request`} note={note(resource)}>
      <Transition from={amount(resource, latest.current)} to={amount(resource, latest.recommended)} format={resource.format} />
    </Tile>
  {/each}
  <Tile title="Recommendation" note={detail}>{verdict}</Tile>
</div>
