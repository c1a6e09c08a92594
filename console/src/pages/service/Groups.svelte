<!-- @component The plan of a service whose policy has groups. -->
<script lang="ts">
  import Ago from "../../components/Ago.svelte";
  import Card from "../../components/Card.svelte";
  import Table from "../../components/Table.svelte";
  import type { Group } from "../../gen/tidemark/v1/recommendation_pb";
  import { seconds } from "../../lib/format";
  import { amount, cpu, memory, replicas, show } from "../../lib/resources";
  import { serviceLink } from "../../lib/router.svelte";

  const { groups }: { groups: Group[] } = $props();
</script>

<Card title="Groups">
  <Table label="Groups">
    <thead>
      <tr>
        <th>Group</th>
        {#each ["Replicas", "Recommended", "Target", "CPU", "Memory", "Storage", "Last change"] as title (title)}
          <th class="number">{title}</th>
        {/each}
      </tr>
    </thead>
    <tbody>
      {#each groups as { name, service, current, recommended, target, storageBytes, changeTime } (name)}
        {const size = $derived(recommended?.replicas ? recommended : current)}
        <tr>
          <th scope="row">
            {#if current?.replicas}<a class="name" href={serviceLink(service)}>{name}</a>{:else}{name}{/if}
          </th>
          {#each [current, recommended, target] as of, i (i)}<td class="number">{amount(replicas, of)}</td>{/each}
          <td class="number">{show(cpu, size)}</td>
          <td class="number">{show(memory, size)}</td>
          <td class="number">{show(memory, { memoryBytes: storageBytes })}</td>
          <td class="number muted">
            {#if changeTime}<Ago time={seconds(changeTime)} />{:else}–{/if}
          </td>
        </tr>
      {/each}
    </tbody>
  </Table>
</Card>
