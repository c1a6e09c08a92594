<!-- @component A table that scrolls sideways on a narrow screen, also by keyboard. -->
<script lang="ts">
  import type { Snippet } from "svelte";

  const { label, children }: { label: string; children: Snippet } = $props();
  let available = $state(0);
  let needed = $state(0);
</script>

<!-- svelte-ignore a11y_no_noninteractive_tabindex -->
<div tabindex={needed > available ? 0 : undefined} bind:clientWidth={available}>
  <table aria-label={label} bind:clientWidth={needed}>{@render children()}</table>
</div>

<style>
  div {
    position: relative;
    overflow-x: auto;
    border-radius: 0 0 10px 10px;
  }
</style>
