<!-- @component What went wrong with a service lately, and what holds a change back. -->
<script lang="ts">
  import Ago from "../../components/Ago.svelte";
  import Notice from "../../components/Notice.svelte";
  import { ScalingOutcome, type Reason, type Recommendation } from "../../gen/tidemark/v1/recommendation_pb";
  import { duration, seconds, sentence } from "../../lib/format";
  import { byValue, inOneText, isLimit, isProblem, presentReport, reasonTitle } from "../../lib/labels";
  import { describeReturn, memory } from "../../lib/resources";
  import { route } from "../../lib/router.svelte";
  import { oomKill, outcomes, surge, type Event } from "./events";
  import { around, day } from "./range";

  const { latest, reasons, events, lastKill }: { lastKill: number; latest: Recommendation; reasons: Reason[]; events: Event[] } =
    $props();
  const recent = $derived(events.filter(({ tone, time }) => tone === "bad" && time > Date.now() / 1000 - day));
  const kill = $derived(recent.find(({ title }) => title === oomKill) ?? recent[0]);
  const resize = $derived(
    kill && events.findLast(({ title, time, marks }) => title === "Resized" && marks.includes(memory) && time >= kill.time),
  );
  const returns = $derived(describeReturn(latest.current, latest.currentLimits, latest.lastingCpu?.current));
  const lastSurge = $derived(events.find(({ title }) => title === surge));
  const report = $derived(presentReport(latest));
</script>

<!-- The chart's time range may leave out the latest kill. -->
{#if lastKill > Math.max(Date.now() / 1000 - day, (recent[0]?.time ?? 0) + 60)}
  <Notice tone="bad" title="Out of memory">
    A replica ran out of memory <Ago time={lastKill} />. <a href={route.with(around(lastKill))}>Zoom in</a>
  </Notice>
{:else if kill}
  <Notice tone="bad" title={kill.title}>
    {kill.text}, <Ago time={kill.time} />.
    {#if resize}Resized {duration(Math.ceil(resize.time - kill.time))} later: {resize.text}.{/if}
    <a href={route.with(around(kill.time))}>Zoom in</a>
  </Notice>
{/if}
{#if returns}
  <Notice tone="info" icon="clock" title="Temporary CPU">
    After the surge, the {returns}.
    {#if lastSurge}<a href={route.with(around(lastSurge.time))}>Zoom in</a>{/if}
  </Notice>
{/if}
{#each Map.groupBy(reasons, ({ code }) => code) as [code, same] (code)}
  {const tone = $derived(same.some(isProblem) ? "bad" : same.some(isLimit) ? "warn" : "info")}
  <Notice {tone} title="{tone === 'info' ? 'Held back: ' : ''}{reasonTitle(code)}">{inOneText(same)}</Notice>
{/each}
{#if report && report.outcome !== ScalingOutcome.APPLIED}
  {const tone = $derived(report.outcome === ScalingOutcome.DEFERRED ? "info" : "warn")}
  {const title = $derived(report.movedReplica ? "Replica moved" : `Resize ${byValue(outcomes, report.outcome).key}`)}
  <Notice tone={report.followUp ? "bad" : tone} title={report.followUp ? reasonTitle("REPLICAS_NOT_AT_SIZE") : title}>
    {sentence(report.message)} <span class="muted">(agent {report.agent}, <Ago time={seconds(report.reportTime)} />)</span>
  </Notice>
{/if}
