<script lang="ts">
  import { clock } from "../lib/clock.svelte";
  import { dateTime, duration } from "../lib/format";

  const { time }: { time: number } = $props();
  const age = $derived(clock.now - time);
</script>

{#if time}
  <time datetime={new Date(time * 1000).toISOString()} title={dateTime(time)}>
    {Math.abs(age) < 5 ? "just now" : age > 0 ? `${duration(age)} ago` : `in ${duration(-age)}`}
  </time>
{/if}

<style>
  time {
    white-space: nowrap;
  }
</style>
