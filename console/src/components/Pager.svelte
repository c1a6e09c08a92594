<script lang="ts">
  import { number } from "../lib/format";
  import { pageNumber, route } from "../lib/router.svelte";

  const { total, size }: { total: number; size: number } = $props();
  const page = $derived(pageNumber());
  const last = $derived(Math.max(1, Math.ceil(total / size)));

  function turn(button: HTMLElement, to: number) {
    if (to < 1 || to > last) return;
    route.push({ page: to > 1 ? to : undefined });
    const card = button.closest(".card");
    if (card && card.getBoundingClientRect().top < 0) card.scrollIntoView();
  }
</script>

{#if page > last}
  <p class="padded divided small">
    The list ends before this page. <a href={route.with({ page: last })}>Go to the last page</a>.
  </p>
{:else if last > 1}
  <nav class="row spread padded divided small" aria-label="Pages">
    <span class="muted">{number((page - 1) * size + 1)}–{number(Math.min(page * size, total))} of {number(total)}</span>
    <span class="row">
      <button class="button" aria-disabled={page === 1} onclick={(e) => turn(e.currentTarget, page - 1)}>Previous</button>
      <button class="button" aria-disabled={page === last} onclick={(e) => turn(e.currentTarget, page + 1)}>Next</button>
    </span>
  </nav>
{/if}
