<script lang="ts">
  import Settings from "../../components/Settings.svelte";
  import type { GetServicePolicyResponse } from "../../gen/tidemark/v1/policy_service_pb";

  const { policy }: { policy: GetServicePolicyResponse } = $props();
  const first = $derived([
    { name: "name", value: policy.name },
    { name: "profile", value: policy.profile || "none" },
  ]);
</script>

<Settings {first} settings={policy.settings} />
