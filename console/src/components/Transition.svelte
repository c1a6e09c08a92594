<script lang="ts">
  import Delta from "./Delta.svelte";

  const { from, to, format }: { from: number; to: number; format: (amount: number) => string } = $props();
</script>

{#if to && to !== from}
  <span class="muted">{from ? format(from) : "none"} →</span>
  {format(to)}
  <Delta {from} {to} />
{:else}
  {from ? format(from) : "–"}
{/if}

<style>
  span {
    font-weight: 400;
  }
</style>
