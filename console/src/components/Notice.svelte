<script lang="ts">
  import type { Snippet } from "svelte";
  import type { Tone } from "../lib/labels";
  import Icon from "./Icon.svelte";

  interface Props {
    tone: Tone;
    title: string;
    icon?: "clock" | "down" | "pause";
    role?: "alert";
    actions?: Snippet;
    children?: Snippet;
  }
  const { tone, title, icon, role, actions, children }: Props = $props();
</script>

<div class="notice {tone}" {role}>
  <span><Icon name={icon ?? (tone === "info" ? "pause" : "alert")} /></span>
  <p><strong>{title}</strong> {@render children?.()}</p>
  {#if actions}<div class="actions small">{@render actions()}</div>{/if}
</div>

<style>
  .notice {
    display: flex;
    gap: 10px;
    padding: 9px 15px;
    border: 1px solid color-mix(in srgb, var(--tone) 28%, var(--card));
    border-radius: 10px;
    background: color-mix(in srgb, var(--tone) 6%, var(--card));
  }
  span {
    padding-top: 2px;
    color: var(--tone);
  }
  .actions {
    margin: -5px -8px -5px auto;
  }
  strong {
    margin-right: 6px;
    color: var(--tone);
  }
</style>
