<!-- @component Links that choose the value of a parameter in the URL. -->
<script lang="ts">
  const { label, tabs }: { label: string; tabs: { text: string; href: string; current: boolean }[] } = $props();
</script>

<nav aria-label={label}>
  {#each tabs as { text, href, current }, i (i)}<a {href} aria-current={current || undefined}>{text}</a>{/each}
</nav>

<style>
  nav {
    display: flex;
    flex-wrap: wrap;
    padding: 2px;
    border-radius: 7px;
    background: var(--subtle);
    font-size: 0.8125rem;
  }
  a {
    padding: 3px 10px;
    border-radius: 5px;
    color: var(--muted);
    font-weight: 500;
    text-decoration: none;
    &:hover {
      color: var(--text);
    }
    &[aria-current] {
      background: var(--card);
      box-shadow: 0 0 0 1px var(--border);
      color: var(--text);
    }
  }
</style>
