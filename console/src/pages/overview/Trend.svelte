<!-- @component What the fleet has requested, used and been recommended over time, and what resizes have saved. -->
<script lang="ts">
  import Card from "../../components/Card.svelte";
  import Empty from "../../components/Empty.svelte";
  import Loaded from "../../components/Loaded.svelte";
  import Tabs from "../../components/Tabs.svelte";
  import type { TenantSummary } from "../../gen/tidemark/v1/fleet_service_pb";
  import { api } from "../../lib/api";
  import { count, money } from "../../lib/format";
  import { Query } from "../../lib/query.svelte";
  import { cpu, memory } from "../../lib/resources";
  import { route } from "../../lib/router.svelte";
  import TrendChart from "./TrendChart.svelte";

  const { fleet, currency }: { fleet?: TenantSummary; currency: string } = $props();
  const choices = [8, 30, 90];
  const days = $derived(choices.find((choice) => String(choice) === route.params.days) ?? 8);
  const totals = new Query((signal) => api.totals(signal, { period: `${days * 86400}s` }), { seconds: 60, onChange: false });

  const saved = $derived.by(() => {
    const { cpuCores = 0, memoryGib = 0 } = fleet?.saved ?? {};
    const amounts = [
      { saved: cpuCores, text: cpu.format(Math.abs(cpuCores) * 1000) },
      { saved: memoryGib, text: memory.format(Math.abs(memoryGib) * 2 ** 30) },
    ].filter(({ saved }) => saved);
    const parts = [...Map.groupBy(amounts, ({ saved }) => (saved > 0 ? "freed" : "added"))].map(
      ([verb, same]) => `${verb} ${same.map(({ text }) => text).join(" and ")}`,
    );
    const cost = fleet?.savedMonthlyCost ?? 0;
    const worth = currency && cost ? `, which ${cost > 0 ? "saves" : "costs"} ${money(Math.abs(cost), currency)} a month` : "";
    return parts.length ? `So far, resizes have ${parts.join(" and ")}${worth}.` : "No resize has freed anything yet.";
  });
</script>

<Card title="Over time">
  {#snippet actions()}
    <Tabs
      label="Period"
      tabs={choices.map((choice) => ({ text: `${choice} days`, href: route.with({ days: choice }), current: choice === days }))}
    />
  {/snippet}
  <Loaded query={totals} height={220}>
    {#snippet children({ hours })}
      {#if hours.length < 2}
        <Empty title="The chart begins within two hours">The server adds a point for each hour in which it runs.</Empty>
      {:else}
        <div class="charts">
          {#each [memory, cpu] as resource (resource)}<TrendChart {resource} {hours} />{/each}
        </div>
      {/if}
      {const kills = $derived(hours.reduce((sum, hour) => sum + hour.oomKills, 0))}
      <p class="padded divided small">
        {saved}
        {#if hours.length >= 2}<span class="muted">The chart marks {count(kills, "OOM kill")}.</span>{/if}
      </p>
    {/snippet}
  </Loaded>
</Card>

<style>
  .charts {
    display: grid;
    grid-template-columns: repeat(auto-fit, minmax(min(100%, 26em), 1fr));
  }
</style>
