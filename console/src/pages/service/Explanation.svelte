<script lang="ts">
  import type { EvaluateResponse } from "../../gen/tidemark/v1/recommendation_service_pb";
  import { sentence } from "../../lib/format";
  import { obstacles, reasonText, reasonTitle } from "../../lib/labels";
  import { memory, resources, show } from "../../lib/resources";

  const { preview, isPublished }: { preview: EvaluateResponse; isPublished: boolean } = $props();
  const steps = $derived(preview.steps.toSorted((a, b) => Number(b.name === memory.key) - Number(a.name === memory.key)));
  const alerts = $derived(preview.recommendation ? obstacles(preview.recommendation) : []);
  const reasons = $derived(
    (preview.recommendation?.reasons ?? []).filter(
      (r) => !alerts.includes(r) && !steps.some(({ text }) => text.includes(r.message)),
    ),
  );
</script>

<ul class="list">
  {#if !isPublished}<li class="small muted">
      The newest data change the recommendation. “Evaluate now” publishes what is explained here.
    </li>{/if}
  {#each steps as { name, text, lines }, i (i)}
    {const resource = $derived(resources.find(({ key }) => key === name.toLowerCase()))}
    <li>
      <div class="row spread">
        <h3>{resource?.name ?? sentence(name)}</h3>
        {#if resource}<strong>{show(resource, preview.recommendation?.recommended)}</strong>{/if}
      </div>
      <ol class="small">
        {#each lines.length ? lines : [{ text }] as line, j (j)}<li>
            {sentence(line.text).replace(/(\d) /g, "$1\u00a0")}
          </li>{/each}
      </ol>
    </li>
  {/each}
  {#each reasons as reason, i (i)}
    <li>
      <h3>{reasonTitle(reason.code)}</h3>
      <p class="small">{reasonText(reason)}</p>
    </li>
  {/each}
</ul>

<style>
  strong {
    color: var(--good);
  }
  ol li {
    position: relative;
    padding: 5px 0 0 18px;
    &::before {
      content: "";
      position: absolute;
      top: 11px;
      left: 0;
      width: 5px;
      height: 5px;
      border: 1.5px solid var(--accent);
      border-radius: 50%;
    }
    &:not(:last-child)::after {
      content: "";
      position: absolute;
      inset: 20px auto -9px 3px;
      border-left: 1px solid var(--border);
    }
  }
</style>
