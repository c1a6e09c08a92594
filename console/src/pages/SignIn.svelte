<script lang="ts">
  import Notice from "../components/Notice.svelte";
  import Title from "../components/Title.svelte";
  import { api, ApiError } from "../lib/api";
  import { sentence } from "../lib/format";
  import { session } from "../lib/session.svelte";
  import logo from "../logo.svg";

  const unknownToken = "The server does not know this token.";
  let typed = $state("");
  let stay = $state(false);
  let failure = $state(session.signedOut === "rejected" ? "Your token is no longer valid. Sign in with a new one." : "");

  async function onsubmit(event: SubmitEvent) {
    event.preventDefault();
    const token = typed.trim();
    failure = /^[ -~]+$/.test(token) ? "" : unknownToken; // a header cannot carry other characters
    if (failure) return;
    try {
      await api.checkToken(token);
      session.signIn(token, { stay });
    } catch (error) {
      const { status, message } = ApiError.from(error);
      failure = status === 401 ? unknownToken : sentence(message);
    }
  }
</script>

<main>
  <form class="card stack" {onsubmit}>
    <div class="row"><img src={logo} alt="Tidemark" width="32" height="32" /><Title text="Sign in" /></div>
    {#if failure}<Notice tone="bad" role="alert" title={failure} />{/if}
    {#if !isSecureContext}
      <Notice tone="warn" title="This connection is not encrypted.">Use https://, or a port-forward to localhost.</Notice>
      <label class="row"><input type="checkbox" required /> Sign in anyway, as the network is trusted</label>
    {/if}
    <label class="token">
      Token
      <input type="password" required autocomplete="current-password" bind:value={typed} {@attach (input) => input.focus()} />
    </label>
    <label class="row"><input type="checkbox" bind:checked={stay} /> Stay signed in on this device</label>
    <button class="button primary">Sign in</button>
    <p class="small muted">
      Whoever runs this server can create a token with <code>tidemark token</code>. The role viewer is enough.
    </p>
  </form>
</main>

<style>
  main {
    display: grid;
    min-height: 85vh;
    padding: 12px;
    place-items: center;
  }
  form {
    max-width: 400px;
    padding: 28px;
  }
  .token {
    display: grid;
    gap: 4px;
    font-weight: 500;
  }
</style>
