<!-- @component What the team of a service has set by annotations, and what has become of each. -->
<script lang="ts">
  import Badge from "../../components/Badge.svelte";
  import { type TeamSetting, TeamSettingOutcome } from "../../gen/tidemark/v1/policy_service_pb";
  import { sentence } from "../../lib/format";
  import { byValue, choice } from "../../lib/labels";

  const { settings }: { settings: TeamSetting[] } = $props();
  const outcomes = [
    choice(TeamSettingOutcome.APPLIED, "applied", "Applied", "good"),
    choice(TeamSettingOutcome.CUT, "cut", "Cut", "warn"),
    choice(TeamSettingOutcome.OVERRIDDEN, "overridden", "Overridden"),
    choice(TeamSettingOutcome.IGNORED, "ignored", "Ignored", "warn"),
    choice(TeamSettingOutcome.INVALID, "invalid", "Invalid", "bad"),
  ];
</script>

<ul class="padded small">
  {#each settings as { name, origin, value, outcome, message }, i (i)}
    <li>
      <div class="row">
        <code>{name}: {value}</code>
        <Badge {...byValue(outcomes, outcome)} />
      </div>
      <p class="muted">{message ? sentence(message) : origin === "label" ? "A label" : `An annotation of the ${origin}`}</p>
    </li>
  {/each}
</ul>

<style>
  ul {
    display: grid;
    gap: 10px;
    overflow-wrap: anywhere;
  }
  .row {
    justify-content: space-between;
  }
</style>
