<script lang="ts">
  import Action from "../../components/Action.svelte";
  import Empty from "../../components/Empty.svelte";
  import Icon from "../../components/Icon.svelte";
  import Loaded from "../../components/Loaded.svelte";
  import NoServices from "../../components/NoServices.svelte";
  import Pager from "../../components/Pager.svelte";
  import Title from "../../components/Title.svelte";
  import { api, send } from "../../lib/api";
  import { count } from "../../lib/format";
  import { Query } from "../../lib/query.svelte";
  import { pageNumber, route } from "../../lib/router.svelte";
  import Filters from "./Filters.svelte";
  import { isFiltered, searchFields } from "./search";
  import ServiceTable from "./ServiceTable.svelte";

  const pageSize = 50;
  const found = new Query((signal) =>
    api.services(signal, {
      ...searchFields(route.params),
      nest_sidecars: true,
      page_size: pageSize,
      skip: (pageNumber() - 1) * pageSize,
    }),
  );

  // A plain link could not send the token.
  async function download(): Promise<string> {
    const response = await send("services.csv", { fields: searchFields(route.params) });
    const href = URL.createObjectURL(await response.blob());
    Object.assign(document.createElement("a"), { href, download: "tidemark-services.csv" }).click();
    setTimeout(() => URL.revokeObjectURL(href), 60_000);
    return "";
  }
</script>

<div class="row">
  <Title text="Services" />
  <span class="muted" role="status">{found.data && `${count(found.data.total, "workload")}, each with its sidecars`}</span>
  <Action run={download}><Icon name="download" /> Export CSV</Action>
</div>

<Filters />

<div class="card">
  <Loaded query={found} height={300}>
    {#snippet children({ services, currency, total })}
      {#if total > 0}
        <ServiceTable {services} {currency} />
        <Pager {total} size={pageSize} />
      {:else if isFiltered(route.params) || found.loading}
        <Empty title="No service matches">Change the search, or <a href="#/services">show all services</a>.</Empty>
      {:else}
        <NoServices />
      {/if}
    {/snippet}
  </Loaded>
</div>
