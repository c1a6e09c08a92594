<!-- @component A button that runs a task once at a time and says how it ended. -->
<script lang="ts">
  import type { Snippet } from "svelte";
  import { ApiError } from "../lib/api";
  import { sentence } from "../lib/format";

  const { run, primary = false, children }: { run: () => Promise<string>; primary?: boolean; children: Snippet } = $props();
  let busy = $state(false);
  let result = $state("");
  let failure = $state("");

  async function onclick() {
    if (busy) return;
    [busy, result, failure] = [true, "", ""];
    try {
      result = await run();
    } catch (error) {
      failure = sentence(ApiError.from(error).message);
    }
    busy = false;
  }

  $effect(() => {
    if (!result) return;
    const timer = setTimeout(() => (result = ""), 15_000);
    return () => clearTimeout(timer);
  });
</script>

<span class="row">
  <span class={["small muted", { failure }]} role="status">{busy ? "Working…" : failure || result}</span>
  <button class={["button", { primary }]} aria-disabled={busy} {onclick}>{@render children()}</button>
</span>

<style>
  .row {
    justify-content: end;
    margin-left: auto;
  }
  .failure {
    max-width: 40em;
    color: var(--bad);
  }
</style>
