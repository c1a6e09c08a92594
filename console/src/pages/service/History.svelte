<!-- @component The charts of a service, with another profile drawn over them if one is chosen. -->
<script lang="ts">
  import Card from "../../components/Card.svelte";
  import Loaded from "../../components/Loaded.svelte";
  import Tabs from "../../components/Tabs.svelte";
  import type { GetHistoryResponse } from "../../gen/tidemark/v1/history_service_pb";
  import type { Recommendation } from "../../gen/tidemark/v1/recommendation_pb";
  import { api } from "../../lib/api";
  import { seconds } from "../../lib/format";
  import { Query } from "../../lib/query.svelte";
  import { cpu, memory, resources } from "../../lib/resources";
  import { route } from "../../lib/router.svelte";
  import Chart from "./Chart.svelte";
  import type { Event } from "./events";
  import { between, clamp, day, parseTime, ranges } from "./range";
  import Scores from "./Scores.svelte";
  import { linesOf } from "./series";

  interface Props {
    service: string;
    range: string;
    history: Query<GetHistoryResponse>;
    events: Event[];
    latest?: Recommendation;
    profiles: string[];
  }
  const { service, range, history, events, latest, profiles }: Props = $props();

  const isZoomed = $derived(route.params.from !== undefined);
  const rangeTabs = $derived(
    [...ranges.keys()].map((text) => ({
      text,
      href: route.with({ range: text, from: undefined, to: undefined }),
      current: text === range && !isZoomed,
    })),
  );
  const lastResize = $derived(events.find((event) => event.title === "Resized" || event.title === "Reverted"));

  const profile = $derived(route.params.profile || undefined);
  const profileTabs = $derived(
    [undefined, ...profiles].map((p) => ({ text: p ?? "None", href: route.with({ profile: p }), current: p === profile })),
  );
  const period = $derived(`${clamp(ranges.get(range) ?? 0, 8 * day, 30 * day)}s`);
  const simulation = new Query(async (signal) => (profile ? api.simulate(signal, service, { profile, period }) : undefined), {
    seconds: 300,
    onChange: false,
  });
  const simulated = $derived(simulation.loading ? [] : (simulation.data?.sizes ?? []));

  function chartsOf({ sizes, recommendations }: GetHistoryResponse) {
    const all = [...[...sizes, ...simulated].map((point) => point.size), ...recommendations.map((r) => r.recommended)];
    return new Set(all.map((size) => size?.replicas).filter(Boolean)).size > 1 ? resources : [memory, cpu];
  }

  /** A chart that ends now has room on the right, or a change of seconds ago would be less than a pixel wide. */
  function rightEdge({ startTime, endTime }: GetHistoryResponse): number {
    const end = seconds(endTime);
    return (parseTime(route.params.to) ?? Infinity) > end ? end + 0.05 * (end - seconds(startTime)) : end;
  }
</script>

<Card title="History">
  {#snippet actions()}
    {#if isZoomed}
      <a href={route.with({ from: undefined, to: undefined })}>Reset zoom</a>
    {:else if lastResize}
      <a href={route.with(between(lastResize.time))}>Since the last resize</a>
    {/if}
    <Tabs label="Time range" tabs={rangeTabs} />
  {/snippet}
  <Loaded query={history} height={496}>
    {#snippet children(data)}
      {#each chartsOf(data) as resource (resource)}
        <Chart
          {resource}
          {events}
          {profile}
          setting={data.settings.at(-1)?.name}
          lines={linesOf(resource, data, latest, simulated)}
          start={seconds(data.startTime)}
          end={rightEdge(data)}
        />
      {/each}
    {/snippet}
  </Loaded>
  <div class="row spread padded divided">
    <div class="row">
      <h3>Try another profile</h3>
      <Tabs label="Profile" tabs={profileTabs} />
    </div>
    <p class="small muted">Usage is that of the busiest replica. Drag to zoom.</p>
  </div>
  {#if profile}
    <Loaded query={simulation}>
      {#snippet children(result)}{#if result}<Scores {result} {profile} pending={simulation.loading} />{/if}{/snippet}
    </Loaded>
  {/if}
</Card>
