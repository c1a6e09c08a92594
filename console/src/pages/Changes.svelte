<!-- @component The resizes of many services, and the way to take back those of one bad hour. -->
<script lang="ts">
  import Card from "../components/Card.svelte";
  import Decision from "../components/Decision.svelte";
  import Empty from "../components/Empty.svelte";
  import Loaded from "../components/Loaded.svelte";
  import Overrides from "../components/Overrides.svelte";
  import Table from "../components/Table.svelte";
  import Tabs from "../components/Tabs.svelte";
  import Title from "../components/Title.svelte";
  import { api } from "../lib/api";
  import { count, dateTime, seconds, sentence } from "../lib/format";
  import { Query } from "../lib/query.svelte";
  import { authorsOf, isUndoable } from "../lib/resizes";
  import { route, serviceLink } from "../lib/router.svelte";

  const { isOperator }: { isOperator: boolean } = $props();

  const hour = { key: "1h", text: "1 hour", hours: 1 };
  const periods = [
    hour,
    { key: "8h", text: "8 hours", hours: 8 },
    { key: "1d", text: "1 day", hours: 24 },
    { key: "8d", text: "8 days", hours: 192 },
  ];
  const period = $derived(periods.find(({ key }) => key === route.params.since) ?? hour);
  const tabs = $derived(periods.map((p) => ({ text: p.text, href: route.with({ since: p.key }), current: p === period })));
  const pattern = $derived(route.params.services || "*");

  // Each call reads the history of every service that has changed, so it does not follow each new recommendation.
  const listed = new Query((signal) => api.resizes(signal, { services: pattern, period: `${period.hours * 3600}s` }), {
    seconds: 15,
    onChange: false,
  });
  const selected = $derived(listed.data?.pattern);
  const decisions = new Query((signal) => api.overrides(signal, { services: selected, page_size: 5, one_per_call: true }));
  let undoing = $state<{ since: Date; service?: string }>();
</script>

<Title text="Changes" />

<search class="row">
  <label class="row small">
    Services
    <input
      placeholder="A word, or shop/*"
      maxlength="253"
      spellcheck="false"
      value={route.params.services ?? ""}
      onchange={(e) => route.push({ services: e.currentTarget.value.trim() || undefined })}
    />
  </label>
  {#if isOperator && listed.data?.totalResizes}
    <button class="button" onclick={() => (undoing = { since: new Date(Date.now() - period.hours * 3600_000) })}>
      Undo these changes
    </button>
  {/if}
</search>

<Overrides query={decisions} {isOperator} />

<Card title="Resizes">
  {#snippet actions()}<Tabs label="Period" {tabs} />{/snippet}
  <Loaded query={listed}>
    {#snippet children({ resizes, totalResizes, totalServices, routineResizes, releaseRaises })}
      {#if totalResizes === 0 && releaseRaises.length === 0}
        <Empty title="No change in {period.text}">Resizes appear here whoever has made them.</Empty>
      {/if}
      {#if totalResizes > 0}
        <Table label="Resizes">
          <thead>
            <tr>
              <th>Time</th><th>Service</th><th>Who</th><th>What</th>{#if isOperator}<td></td>{/if}
            </tr>
          </thead>
          <tbody>
            {#each resizes as { service, before, after }, i (i)}
              {#if after}
                <tr>
                  <td class="time">{dateTime(seconds(after.changeTime))}</td>
                  <th scope="row" class="prose"><a class="name" href={serviceLink(service)}>{service}</a></th>
                  <td>{sentence(authorsOf(after) || "somebody else")}</td>
                  <td class="prose what">{after.sentence}</td>
                  {#if isOperator}
                    <td class="number">
                      {#if isUndoable(before, after)}
                        {const since = $derived(new Date(Math.round(seconds(after.changeTime) * 1000)))}
                        <button class="button" aria-label="Undo {service}" onclick={() => (undoing = { service, since })}>
                          Undo
                        </button>
                      {/if}
                    </td>
                  {/if}
                </tr>
              {/if}
            {/each}
          </tbody>
        </Table>
        <p class="padded divided small muted">
          {count(totalResizes, "change")} of {count(totalServices, "service")}.
          {#if totalResizes > resizes.length}Only the newest {resizes.length} are listed.{/if}
        </p>
      {/if}
      {#if releaseRaises.length > 0}
        <Table label="Raises for a single release">
          <thead>
            <tr><th>Time</th><th>Service</th><th>Raises for a single release</th></tr>
          </thead>
          <tbody>
            {#each releaseRaises as raise, i (i)}
              <tr>
                <td class="time">{dateTime(seconds(raise.changeTime))}</td>
                <th scope="row" class="prose"><a class="name" href={serviceLink(raise.service)}>{raise.service}</a></th>
                <td class="prose what">{raise.sentence}</td>
              </tr>
            {/each}
          </tbody>
        </Table>
      {/if}
      {#if routineResizes > 0}
        <p class="padded divided small muted">
          The list leaves out {count(routineResizes, "routine change")} by which requests follow the usage.
        </p>
      {/if}
    {/snippet}
  </Loaded>
</Card>

{#if undoing}
  <Decision verb="undo" pattern={selected} {...undoing} onclose={() => (undoing = undefined)} />
{/if}

<style>
  search {
    justify-content: space-between;
  }
  td.time {
    white-space: nowrap;
  }
  .what {
    min-width: 22em;
  }
  @media (width < 900px) {
    thead {
      display: none;
    }
    tbody tr {
      display: flex;
      flex-wrap: wrap;
      gap: 2px 12px;
      padding: 10px 16px;
      > * {
        padding: 0;
      }
    }
    tbody th {
      order: -1;
      width: 100%;
    }
    .what {
      width: 100%;
      min-width: 0;
    }
  }
</style>
