<script lang="ts">
  import Action from "../../components/Action.svelte";
  import Card from "../../components/Card.svelte";
  import { RecommendationState, type Recommendation } from "../../gen/tidemark/v1/recommendation_pb";
  import { changed, type Amounts } from "../../lib/resources";

  const { recommendation: r }: { recommendation: Recommendation } = $props();
  let code = $state<HTMLElement>();

  /** Writes the exact amount in the largest unit that divides it. */
  function quantity(bytes: number): string {
    const units = { Gi: 2 ** 30, Mi: 2 ** 20, M: 1e6, Ki: 2 ** 10 };
    const unit = Object.entries(units).find(([, size]) => bytes % size === 0);
    return unit ? `${bytes / unit[1]}${unit[0]}` : `"${bytes}"`;
  }

  function section(name: string, { cpuMillis, memoryBytes }: Amounts = {}): string {
    const cpu = cpuMillis ? `    cpu: ${cpuMillis % 1000 ? `${cpuMillis}m` : `"${cpuMillis / 1000}"`}\n` : "";
    const memory = memoryBytes ? `    memory: ${quantity(Number(memoryBytes))}\n` : "";
    return cpu || memory ? `  ${name}:\n${cpu}${memory}` : "";
  }

  /** Takes each resource that is withheld from the current amounts, and leaves temporary CPU out. */
  function allowed(field: "requestMillis" | "limitMillis", current?: Amounts, recommended?: Amounts, partial?: Amounts): Amounts {
    const has = { ...current, cpuMillis: r.lastingCpu?.current?.[field] ?? current?.cpuMillis };
    const gets = partial ?? { ...recommended, cpuMillis: r.lastingCpu?.recommended?.[field] ?? recommended?.cpuMillis };
    const of = (key: string) => (r.withheld.includes(key) ? has : gets);
    return { cpuMillis: of("cpu").cpuMillis, memoryBytes: of("memory").memoryBytes };
  }

  const isDoubted = $derived(!!r.partial || r.withheld.some((key) => key !== "replicas"));
  const requests = $derived(section("requests", allowed("requestMillis", r.current, r.recommended, r.partial)));
  const limits = $derived(section("limits", allowed("limitMillis", r.currentLimits, r.recommendedLimits, r.partialLimits)));
  const text = $derived(`resources:\n${requests}${limits}`);

  async function copy(): Promise<string> {
    try {
      await navigator.clipboard.writeText(text);
      return "Copied";
    } catch {
      // Without HTTPS there is no clipboard.
      if (code) getSelection()?.selectAllChildren(code);
      return "Press Ctrl+C or ⌘C";
    }
  }
</script>

{#if requests && r.state !== RecommendationState.NO_DATA}
  <Card title="For your manifest">
    {#snippet actions()}<Action run={copy}>Copy</Action>{/snippet}
    <pre class="padded" bind:this={code}>{text}</pre>
    {#if r.state === RecommendationState.HELD && !changed(r.current, r.recommended).length}<p class="padded divided small muted">
        This is the current size, as a change is held back.
      </p>{:else if isDoubted}<p class="padded divided small muted">
        This leaves out a change that the policy forbids, or that may be unsafe.
      </p>{/if}
    {#if r.lastingCpu}<p class="padded divided small muted">This leaves out temporary CPU.</p>{/if}
    {#if !r.recommendedLimits}<p class="padded divided small muted">
        No source has reported the limits. If there are any, scale them with the requests.
      </p>{/if}
  </Card>
{/if}
