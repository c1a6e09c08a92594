<!-- @component The holds and pins that are in force or begin later, of one service or of all. -->
<script lang="ts">
  import type { Override } from "../gen/tidemark/v1/override_service_pb";
  import { clock } from "../lib/clock.svelte";
  import { seconds } from "../lib/format";
  import { describeKind, describePeriod, isHold, signer, subjectOf } from "../lib/overrides";
  import { serviceLink } from "../lib/router.svelte";
  import Decision from "./Decision.svelte";
  import Notice from "./Notice.svelte";

  interface Props {
    overrides: Override[];
    total: number;
    service?: string;
    isOperator: boolean;
  }
  const { overrides, total, service, isOperator }: Props = $props();
  let releasing = $state.raw<Override>();
</script>

{#each overrides as override (override.id)}
  {const start = $derived(seconds(override.startTime))}
  {const isComing = $derived(start > clock.now && start > seconds(override.created?.signTime))}
  <Notice
    tone={isHold(override) && !isComing ? "warn" : "info"}
    icon={isComing ? "clock" : "pause"}
    title={describeKind(override)}
  >
    {#if !override.service}
      <span class="name">{subjectOf(override)}</span>,
    {:else if override.service !== service}
      <a class="name" href={serviceLink(override.service)}>{override.service}</a>,
    {/if}
    {describePeriod(override, isComing ? clock.now : Infinity)}{signer(override.created) && `, by ${signer(override.created)}`}.
    {#if override.created?.reason}<q class="name">{override.created.reason}</q>{/if}
    {#snippet actions()}
      {#if isOperator}<button class="button" onclick={() => (releasing = override)}>Release</button>{/if}
    {/snippet}
  </Notice>
{/each}
{#if total > overrides.length}
  <p class="small muted">There are {total - overrides.length} more. <code>tidemark overrides</code> lists them all.</p>
{/if}
{#if releasing}
  <Decision
    verb="release"
    override={releasing}
    service={releasing.service || undefined}
    onclose={() => (releasing = undefined)}
  />
{/if}
