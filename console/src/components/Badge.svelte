<script lang="ts">
  import type { Label } from "../lib/labels";

  const { text, tone }: Label = $props();
</script>

<span class={tone}>{text}</span>

<style>
  span {
    display: inline-flex;
    gap: 6px;
    align-items: center;
    padding: 2px 9px;
    border-radius: 1em;
    background: color-mix(in srgb, var(--tone) 11%, var(--card));
    color: var(--tone);
    font-size: 0.75rem;
    font-weight: 550;
    white-space: nowrap;
    &::before {
      content: "";
      width: 6px;
      height: 6px;
      border-radius: 50%;
      background: currentColor;
    }
  }
</style>
