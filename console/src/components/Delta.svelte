<script lang="ts">
  import { percent } from "../lib/format";

  const { from, to }: { from: number; to: number } = $props();
  const share = $derived(from && to ? Math.abs(to / from - 1) : 0);
</script>

<span class={to > from ? "warn" : "good"}>
  {#if share >= 0.005}{to > from ? "+" : "−"}{percent(share)}{/if}
</span>

<style>
  span {
    display: inline-block;
    min-width: 3.4em;
    color: var(--tone);
    font-size: 0.75rem;
    font-weight: 600;
    letter-spacing: 0;
    text-align: left;
  }
</style>
