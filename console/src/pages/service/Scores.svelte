<script lang="ts">
  import Table from "../../components/Table.svelte";
  import type { Score, SimulateResponse } from "../../gen/tidemark/v1/history_service_pb";
  import { date, number, percent, seconds } from "../../lib/format";

  const { result, profile, pending }: { result: SimulateResponse; profile: string; pending: boolean } = $props();
  const minutes = (value: number) => `${number(value)} min/day`;
  const columns = [
    ["Memory idle", "memoryIdleShare", percent],
    ["Memory shortage", "memoryShortMinutesPerDay", minutes],
    ["CPU idle", "cpuIdleShare", percent],
    ["CPU shortage", "cpuShortMinutesPerDay", minutes],
    ["OOM kills", "oomKills", number],
    ["Resizes", "resizes", number],
  ] as const;
</script>

{#snippet row(name: string, score: Score | undefined)}
  <tr>
    <th scope="row" class="prose name">{name}</th>
    {#each columns as [, field, format] (field)}
      {const value = $derived(score?.[field])}
      <td class="number">{value === undefined ? "–" : format(value)}</td>
    {/each}
  </tr>
{/snippet}

<Table label="Comparison">
  <thead>
    <tr>
      <th>{date(seconds(result.startTime))} to {date(seconds(result.endTime))}</th>
      {#each columns as [name] (name)}<th class="number">{name}</th>{/each}
    </tr>
  </thead>
  <tbody>
    {@render row(`With ${profile}`, pending ? undefined : result.simulated)}
    {@render row("With the policy in force", result.baseline)}
    {@render row("What happened", result.actual)}
  </tbody>
</Table>
<p class="padded divided small muted">
  A replay of the recorded usage in which every recommendation is applied at once. Idle is the unused share of the request;
  shortage is usage above it.
</p>
