<script lang="ts">
  import type uPlot from "uplot";
  import type { HourTotals } from "../../gen/tidemark/v1/overview_service_pb";
  import type { Resources } from "../../gen/tidemark/v1/recommendation_service_pb";
  import { count, dateTime, seconds } from "../../lib/format";
  import { memory, type Resource } from "../../lib/resources";
  import { theme } from "../../lib/theme.svelte";
  import { createPlot, layout } from "../service/plot";
  import { lineKinds, type LineKind } from "../service/series";

  const { resource, hours }: { resource: Resource; hours: HourTotals[] } = $props();
  const lines: { kind: LineKind; name: string; field: "requested" | "used" | "recommended" }[] = [
    { kind: "request", name: "Requested", field: "requested" },
    { kind: "recommended", name: "Recommended", field: "recommended" },
    { kind: "usage", name: "Used", field: "used" },
  ];
  const amount = (of?: Resources) => (resource === memory ? (of?.memoryGib ?? 0) * 2 ** 30 : (of?.cpuCores ?? 0) * 1000);
  const rounded = (amount: number) => (amount < 100_000 ? amount : Math.round(amount / 1000) * 1000);

  let plot = $state.raw<uPlot>();
  let width = $state(0);
  let hovered = $state<number>();
  const times = $derived(hours.map((hour) => seconds(hour.startTime)));
  const [start, end] = $derived([times[0] ?? 0, (times.at(-1) ?? 0) + 3600]);
  const shown = $derived(hours.findLast((hour) => seconds(hour.startTime) <= (hovered ?? end)));
  const mostKills = $derived(Math.max(...hours.map((hour) => hour.oomKills)));

  function attach(element: HTMLElement) {
    void theme.name; // the canvas needs new colours
    const created = createPlot(element, resource, { hover: (time) => (hovered = time) });
    plot = created;
    return () => created.destroy();
  }

  function valuesOf(kind: LineKind): (number | null)[] {
    const field = lines.find((line) => line.kind === kind)?.field;
    return [...hours, ...hours.slice(-1)].map((hour) => (field ? amount(hour[field]) : null));
  }

  $effect(() => {
    if (width) plot?.setSize({ width, height: layout.height });
  });
  $effect(() => plot?.setData([[...times, end], ...lineKinds.map(valuesOf)]));
</script>

<figure aria-label="{resource.name} of the fleet">
  <figcaption class="row small">
    <h3>{resource.name}</h3>
    {#each lines as { kind, name, field } (kind)}
      <span class="key" style:--color="var(--{kind})">
        <span class="muted">{name}</span>
        {resource.format(rounded(amount(shown?.[field])))}
      </span>
    {/each}
  </figcaption>
  <div class="frame" style:height="{layout.height}px" bind:clientWidth={width}>
    <div class="plot" role="img" aria-label="{resource.name} since {dateTime(start)}" {@attach attach}></div>
    <div class="overlay" style:inset="{layout.top}px {layout.right}px {layout.bottom}px {layout.left}px">
      {#if hovered && shown}<span class="small muted time">
          {dateTime(seconds(shown.startTime))}, {count(shown.oomKills, "OOM kill")}
        </span>{/if}
      {#each resource === memory ? hours.filter((hour) => hour.oomKills) : [] as { startTime, oomKills } (seconds(startTime))}
        <span
          class="kills"
          style:left="{(100 * (seconds(startTime) - start)) / (end - start)}%"
          style:height="{6 + (18 * oomKills) / mostKills}px"
        ></span>
      {/each}
    </div>
  </div>
</figure>

<style>
  figure {
    display: flex;
    flex-direction: column;
    justify-content: space-between;
    min-width: 0;
  }
  figcaption {
    gap: 0 12px;
    padding: 10px 16px 0;
  }
  h3 {
    width: 100%;
  }
  .key {
    font-variant-numeric: tabular-nums;
    white-space: nowrap;
    &::before {
      content: "";
      display: inline-block;
      width: 14px;
      margin-right: 5px;
      border-top: 3px solid var(--color);
      vertical-align: middle;
    }
  }
  .frame {
    position: relative;
  }
  .plot {
    overflow: hidden;
  }
  .overlay {
    position: absolute;
    pointer-events: none;
  }
  .time {
    position: absolute;
    right: 0;
    bottom: 100%;
  }
  .kills {
    position: absolute;
    bottom: 0;
    width: 2px;
    background: var(--limit);
  }
</style>
