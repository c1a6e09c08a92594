<!-- @component The settings of a policy in words. Those that the file leaves at their default are folded away. -->
<script lang="ts">
  import type { PolicySetting } from "../gen/tidemark/v1/policy_service_pb";
  import { sentence } from "../lib/format";

  type Setting = Pick<PolicySetting, "name" | "value">;
  const { first, settings }: { first: Setting[]; settings: PolicySetting[] } = $props();
  const { main = [], defaults = [] } = $derived(
    Object.groupBy(settings, ({ name, isDefault }) => (isDefault && !/^mode\b/.test(name) ? "defaults" : "main")),
  );

  /** Turns a field such as rule.usage.cpu_headroom into "CPU headroom". */
  function title(field: string): string {
    const words = field
      .replace(/^rule\.\w+\./, "")
      .replaceAll("_", " ")
      .replaceAll(".", ", ");
    return sentence(words).replace(/\bcpu\b/gi, "CPU");
  }
</script>

{#snippet list(settings: Setting[])}
  <dl>
    {#each settings as { name, value }, i (i)}<dt class="muted" title={name}>{title(name)}</dt>
      <dd>{value}</dd>{/each}
  </dl>
{/snippet}

<div class="padded small">
  {@render list([...first, ...main])}
  {#if defaults.length}<details><summary>Other settings</summary>{@render list(defaults)}</details>{/if}
</div>

<style>
  dl {
    display: grid;
    grid-template-columns: 3fr 2fr;
    gap: 3px 12px;
  }
  summary {
    padding-block: 4px;
  }
</style>
