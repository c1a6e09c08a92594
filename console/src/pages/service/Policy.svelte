<script lang="ts">
  import type { GetServicePolicyResponse } from "../../gen/tidemark/v1/policy_service_pb";

  const { policy }: { policy: GetServicePolicyResponse } = $props();
  const { main = [], defaults = [] } = $derived(
    Object.groupBy(policy.settings, ({ name, isDefault }) => (isDefault && !/^(rule|mode)\b/.test(name) ? "defaults" : "main")),
  );
</script>

{#snippet list(settings: { name: string; value: string }[])}
  <dl>
    {#each settings as { name, value }, i (i)}<dt class="muted">{name}</dt>
      <dd>{value}</dd>{/each}
  </dl>
{/snippet}

<div class="padded small">
  {@render list([{ name: "name", value: policy.name }, { name: "profile", value: policy.profile || "none" }, ...main])}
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
