<!-- @component Marks events on a chart. A mark tells what happened on hover and focus, and zooms in on it when clicked. -->
<script lang="ts">
  import { dateTime } from "../../lib/format";
  import { route } from "../../lib/router.svelte";
  import { oomKill, surge, type Event } from "./events";
  import { between, clamp } from "./range";

  const { events, start, end, width }: { events: Event[]; start: number; end: number; width: number } = $props();
  const id = $props.id();
  const share = (time: number) => clamp((time - start) / (end - start), 0, 1);
  const rank = (event: Event) => (event.title === oomKill ? 0 : event.tone === "bad" ? 1 : event.title === surge ? 2 : 3);
  const hasLabel = (event: Event) => event.title === oomKill || event.title === surge;
  const halfWidth = (event: Event) => (hasLabel(event) ? 35 : 12);

  // Events whose marks would overlap share that of the most serious one.
  const marks = $derived.by(() => {
    const placed: { lead: Event; all: Event[] }[] = [];
    for (const event of events.toSorted((a, b) => rank(a) - rank(b))) {
      const near = placed.find(
        ({ lead }) => Math.abs(share(lead.time) - share(event.time)) * width <= halfWidth(lead) + halfWidth(event),
      );
      if (near) near.all.push(event);
      else placed.push({ lead: event, all: [event] });
    }
    return placed.sort((a, b) => a.lead.time - b.lead.time);
  });
</script>

{#each width > 0 ? marks : [] as { lead, all }, i (lead.time)}
  {const times = $derived(all.map((event) => event.time))}
  {const kills = $derived(all.filter(({ title }) => title === oomKill).length)}
  {const title = $derived(kills > 1 ? `${kills} kills` : lead.title)}
  {const margin = $derived(clamp((end - start) / 8, 30, 600))}
  {const percent = $derived(100 * share(lead.time))}
  <span class="rule {lead.tone}" style:left="{percent}%"></span>
  <a
    class={[lead.tone, { labelled: hasLabel(lead) }]}
    style:left="min({percent}%, 100% - {halfWidth(lead) - 12}px)"
    href={route.with(between(Math.min(...times) - margin, Math.max(...times) + margin))}
    aria-label="{title} at {dateTime(lead.time)}"
    aria-describedby="{id}-{i}"
    onkeydown={(event) => event.key === "Escape" && event.currentTarget.blur()}
  >
    <span>{hasLabel(lead) ? title : ""}</span>
  </a>
  <div class="card padded small" role="tooltip" id="{id}-{i}" style:left="{percent}%" style:translate="-{percent}%">
    {#each all.slice(0, 4) as event, j (j)}
      <p class="heading"><strong class={event.tone}>{event.title}</strong> <span class="muted">{dateTime(event.time)}</span></p>
      <p>{event.text}</p>
      {#if event === lead}{#each event.reasons as reason, k (k)}<p class="muted">{reason}</p>{/each}{/if}
    {/each}
    {#if all.length > 4}<p class="heading muted">and {all.length - 4} more</p>{/if}
  </div>
{/each}

<style>
  .rule {
    position: absolute;
    inset-block: -6px 0;
    border-left: 1px dashed var(--tone);
    opacity: 0.4;
    &.bad {
      opacity: 0.8;
    }
  }
  a {
    position: absolute;
    top: -26px;
    display: grid;
    place-items: center;
    min-width: 24px;
    height: 24px;
    translate: -50%;
    text-decoration: none;
    pointer-events: auto;
  }
  a:not(.labelled) span {
    width: 8px;
    height: 8px;
    border-radius: 1px;
    background: var(--tone);
    rotate: 45deg;
  }
  .labelled span {
    padding: 1px 8px;
    border-radius: 5px;
    background: var(--tone);
    color: var(--card);
    font-size: 11px;
    font-weight: 600;
    white-space: nowrap;
  }
  [role="tooltip"] {
    position: absolute;
    z-index: 2;
    top: 0;
    display: none;
    width: min(360px, 100%);
    box-shadow: 0 8px 24px #00000026;
  }
  a:is(:hover, :focus-visible) + [role="tooltip"] {
    display: block;
  }
  .heading:not(:first-child) {
    margin-top: 8px;
  }
  strong {
    color: var(--tone);
  }
</style>
