<script lang="ts">
  import type { Snippet } from "svelte";

  const { title, note, children }: { title: string; note: string; children: Snippet } = $props();
</script>

<div class="card padded" role="group" aria-label={title}>
  <p class="small muted">{title}</p>
  <p class="row value">{@render children()}</p>
  <p class="small muted">{note}</p>
</div>

<style>
  .value {
    gap: 0 8px;
    align-items: baseline;
    font-size: clamp(1.05rem, 1.5vw, 1.25rem);
    font-weight: 600;
    letter-spacing: -0.01em;
  }
</style>
