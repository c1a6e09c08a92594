<script lang="ts">
  import type uPlot from "uplot";
  import { dateTime } from "../../lib/format";
  import { replicas, type Resource } from "../../lib/resources";
  import { route } from "../../lib/router.svelte";
  import { theme } from "../../lib/theme.svelte";
  import type { Event } from "./events";
  import Marks from "./Marks.svelte";
  import { createPlot, layout } from "./plot";
  import { between } from "./range";
  import { align, lineKinds, type LineKind, type Lines } from "./series";

  interface Props {
    resource: Resource;
    lines: Lines;
    events: Event[];
    start: number;
    end: number;
    profile?: string;
    /** The name of the engine's setting. */
    setting?: string;
  }
  const { resource, lines, events, start, end, profile, setting }: Props = $props();
  const names = $derived({
    cache: "Page cache",
    peak: "Short peaks",
    usage: lines.cache.length > 0 ? "Resident" : "Usage",
    setting,
    request: resource === replicas ? "Current" : "Request",
    limit: "Limit",
    recommended: "Recommended",
    simulated: `With ${profile}`,
  });

  let plot = $state.raw<uPlot>();
  let width = $state(0);
  let hovered = $state<number>();
  const hidden = $state<Partial<Record<LineKind, boolean>>>({});

  const data = $derived(align(lines, start, end));
  const valuesOf = (kind: LineKind) => data[lineKinds.indexOf(kind) + 1] ?? [];
  const present = $derived(
    lineKinds.filter((kind) => kind !== "guide").filter((kind) => valuesOf(kind).some((value) => value !== null)),
  );

  /** Returns the value under the pointer, or else the last one. */
  function reading(kind: LineKind): string {
    const at = hovered ?? (["usage", "cache", "peak"].includes(kind) ? lines.usage.at(-2)?.[0] : end) ?? end;
    const valueOf = (line: LineKind) => lines[line].findLast(([time]) => time <= at)?.[1] ?? null;
    const value = valueOf(kind);
    return value === null ? "–" : resource.format(kind === "cache" ? value - (valueOf("usage") ?? 0) : value);
  }

  function attach(element: HTMLElement) {
    void theme.name; // the canvas needs new colours
    const created = createPlot(element, resource, {
      hover: (time) => (hovered = time),
      zoom: (from, to) => route.push(between(from, to)),
    });
    plot = created;
    return () => created.destroy();
  }

  $effect(() => {
    if (width) plot?.setSize({ width, height: layout.height });
  });
  $effect(() =>
    plot?.setData([
      data[0],
      ...lineKinds.map((kind) => valuesOf(kind).map((value) => (hidden[kind === "guide" ? "recommended" : kind] ? null : value))),
    ]),
  );
</script>

<figure aria-label={resource.name}>
  <figcaption class="row">
    <h3>{resource.name}</h3>
    {#each present as kind (kind)}
      <button
        class="small {kind}"
        style:--color="var(--{kind})"
        aria-pressed={!hidden[kind]}
        onclick={() => (hidden[kind] = !hidden[kind])}
      >
        <span class="muted">{names[kind]}</span> <span class="reading">{reading(kind)}</span>
      </button>
    {/each}
  </figcaption>
  <div class="frame" style:height="{layout.height}px" bind:clientWidth={width}>
    <div class="plot" role="img" aria-label="{resource.name} since {dateTime(start)}" {@attach attach}></div>
    <div class="overlay" style:inset="{layout.top}px {layout.right}px {layout.bottom}px {layout.left}px">
      {#if resource !== replicas && !present.includes("usage")}<p class="muted">No usage was measured in this time range.</p>{/if}
      {#if hovered}
        {const share = $derived((100 * (hovered - start)) / (end - start))}
        <span class="time" style:left="{share}%" style:translate="-{share}%">{dateTime(hovered)}</span>
      {/if}
      <Marks
        events={events.filter((event) => event.marks.includes(resource))}
        {start}
        {end}
        width={width - layout.left - layout.right}
      />
    </div>
  </div>
</figure>

<style>
  figcaption {
    gap: 0 8px;
    padding: 10px 16px 0;
  }
  h3 {
    margin-right: auto;
    @media (width < 720px) {
      width: 100%;
    }
  }
  button {
    display: flex;
    gap: 5px;
    align-items: center;
    min-height: 24px;
    white-space: nowrap;
    &::before {
      content: "";
      width: 15px;
      border-top: 2px solid var(--color);
    }
    &:is(.usage, .cache)::before {
      height: 8px;
      border-width: 1px;
      background: color-mix(in srgb, var(--color) 25%, transparent);
    }
    &.recommended::before {
      border-width: 6px;
      opacity: 0.45;
    }
    &.limit::before {
      border-top-style: dashed;
    }
    &.setting::before {
      border-top-style: dotted;
    }
    &[aria-pressed="false"] {
      text-decoration: line-through;
    }
  }
  .reading {
    @media (width >= 720px) {
      min-width: 5.4em;
    }
    font-variant-numeric: tabular-nums;
    font-weight: 500;
    text-align: left;
  }
  .frame {
    position: relative;
  }
  .plot {
    overflow: hidden;
  }
  .plot :global(.u-select) {
    background: color-mix(in srgb, var(--accent) 15%, transparent);
  }
  .overlay {
    position: absolute;
    display: grid;
    place-items: center;
    pointer-events: none;
  }
  .time {
    position: absolute;
    top: 100%;
    padding: 2px 8px;
    border-radius: 4px;
    background: var(--text);
    color: var(--card);
    font-size: 0.75rem;
    white-space: nowrap;
  }
</style>
