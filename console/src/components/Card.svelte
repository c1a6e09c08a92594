<script lang="ts">
  import type { Snippet } from "svelte";

  const { title, actions, children }: { title: string; actions?: Snippet; children: Snippet } = $props();
</script>

<section class="card" aria-label={title}>
  <div class="row spread">
    <h2>{title}</h2>
    <div class="row small">{@render actions?.()}</div>
  </div>
  {@render children()}
</section>

<style>
  .spread {
    min-height: 48px;
    padding: 7px 16px;
    border-bottom: 1px solid var(--line);
  }
</style>
