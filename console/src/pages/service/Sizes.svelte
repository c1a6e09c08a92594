<script lang="ts">
  import Tile from "../../components/Tile.svelte";
  import Transition from "../../components/Transition.svelte";
  import type { ServiceSummary } from "../../gen/tidemark/v1/fleet_service_pb";
  import type { UsagePoint } from "../../gen/tidemark/v1/history_service_pb";
  import { RecommendationState, type Recommendation } from "../../gen/tidemark/v1/recommendation_pb";
  import { money, seconds } from "../../lib/format";
  import {
    amount,
    describeChange,
    describeGroups,
    describeProposal,
    memory,
    replicas,
    resources,
    show,
    type Resource,
  } from "../../lib/resources";

  const {
    latest,
    summary,
    usage,
    currency,
  }: { latest: Recommendation; summary?: ServiceSummary; usage: UsagePoint[]; currency?: string } = $props();

  function note(resource: Resource): string {
    if (resource === replicas)
      return latest.current?.replicas ? "Requests and limits are per replica" : "Asleep: it has no pods now";
    const limit = show(resource, latest.currentLimits, latest.currentLimits ? "none" : "unknown");
    // The summary is as old as the latest evaluation, and must not contradict the memory chart.
    // After a rollback, the chart also has the peaks of the bad release, which the summary leaves out.
    const isRolledBack = latest.reasons.some(({ code }) => code === "ROLLED_BACK") || latest.lastChange?.code === "ROLLED_BACK";
    const since = isRolledBack ? seconds(latest.evaluateTime) : Date.now() / 1000 - 86400;
    const newer = resource === memory ? usage.filter((point) => seconds(point.startTime) > since) : [];
    const peak = summary?.peak && Math.max(...[summary.peak, ...newer].map((of) => amount(resource, of)));
    return `Limit: ${limit} · Peak: ${peak ? resource.format(peak) : "–"}`;
  }

  const savings = $derived(summary?.monthlySavings ?? 0);
  const cost = $derived(
    savings && currency
      ? `Would ${savings > 0 ? "free" : "add"} requests worth ${money(Math.abs(savings), currency)} a month`
      : "",
  );
  const [verdict, detail] = $derived.by(() => {
    if (!latest.revision) return ["None yet", "The service waits for its first evaluation"];
    if (latest.state === RecommendationState.FAILED) return ["Unknown", "Evaluations fail"];
    if (describeProposal(latest, "target")) return ["Resize now", describeProposal(latest, "target")];
    if (describeGroups(latest.groups, "target")) return ["Scale now", describeGroups(latest.groups, "target")];
    if (describeProposal(latest, "recommended")) return ["Held back", cost || "Agents keep the current size"];
    if (latest.provisional && latest.reasons.some((reason) => reason.code === "SETTING_UNKNOWN")) {
      return ["Setting unknown", `Without one: ${describeChange(latest.current, latest.provisional)}`];
    }
    if (latest.provisional) return ["Too new", `So far: ${describeChange(latest.current, latest.provisional)}`];
    if (latest.state === RecommendationState.NO_DATA) return ["None yet", "There are no data to go by"];
    if (latest.state === RecommendationState.LIMITED) return ["At its maximum", "It needs more than it may get"];
    if (latest.state === RecommendationState.HELD) return ["Held back", "Agents keep the current size"];
    return ["Keep this size", "There is nothing to apply"];
  });
</script>

<div class="tiles">
  {#each resources as resource (resource)}
    <Tile title={resource === replicas ? resource.name : `${resource.name} request`} note={note(resource)}>
      <Transition from={amount(resource, latest.current)} to={amount(resource, latest.recommended)} format={resource.format} />
    </Tile>
  {/each}
  <Tile title="Recommendation" note={detail}>{verdict}</Tile>
</div>
