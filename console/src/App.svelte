<script lang="ts">
  import { session } from "./lib/session.svelte";
  import { theme } from "./lib/theme.svelte";
  import SignIn from "./pages/SignIn.svelte";
  import Shell from "./Shell.svelte";

  $effect.pre(() => {
    document.documentElement.dataset.theme = theme.name;
  });
</script>

{#if session.signedOut}
  <SignIn />
{:else}
  <Shell />
{/if}
