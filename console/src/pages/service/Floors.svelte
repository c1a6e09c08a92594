<!-- @component What keeps a service from being smaller, and until when. -->
<script lang="ts">
  import Badge from "../../components/Badge.svelte";
  import Card from "../../components/Card.svelte";
  import Table from "../../components/Table.svelte";
  import type { Floor } from "../../gen/tidemark/v1/recommendation_pb";
  import { date, dateTime, minute, seconds } from "../../lib/format";
  import { reasonText, reasonTitle } from "../../lib/labels";
  import { resources } from "../../lib/resources";

  const { floors }: { floors: Floor[] } = $props();
  const groups = $derived(
    resources
      .map((resource) => ({ resource, rows: floors.filter((floor) => floor.resource === resource.key) }))
      .filter(({ rows }) => rows.length),
  );
  const byRule = $derived(groups.filter(({ rows }) => !rows.some((floor) => floor.decides)).map(({ resource }) => resource.name));
</script>

<Card title="Why not smaller">
  {#snippet actions()}
    {#if byRule.length}<span class="muted">{byRule.join(", ")}: the rule asks for more than any floor.</span>{/if}
  {/snippet}
  <Table label="Floors">
    <thead>
      <tr><th>Floor</th><th class="number">At least</th><th>Cause</th><th>Until</th></tr>
    </thead>
    <tbody>
      {#each groups as { resource, rows } (resource.key)}
        {#each rows as { amount, limit, cause, endTime, decides, urgent, temporary }, i (i)}
          {const end = $derived(seconds(endTime))}
          <tr>
            <th scope="row">{resource.name}{limit ? " limit" : ""}</th>
            <td class="number">{resource.format(Number(amount))}</td>
            <td class="cause">
              <div class="row">
                {cause && reasonTitle(cause.code)}
                {#if decides}<Badge text="Decides" tone="info" />{/if}
                {#if temporary}<Badge text="Temporary" tone="plain" />{/if}
                {#if urgent}<Badge text="Urgent" tone="bad" />{/if}
              </div>
              <div class="small muted">{cause && reasonText(cause)}</div>
            </td>
            <td title={end ? dateTime(end) : undefined}>{end ? `${date(end)} ${minute(end)}` : "Its cause ends"}</td>
          </tr>
        {/each}
      {/each}
    </tbody>
  </Table>
</Card>

<style>
  th,
  td {
    white-space: nowrap;
  }
  .cause {
    width: 100%;
    min-width: 16em;
    white-space: normal;
    overflow-wrap: anywhere;
  }
</style>
