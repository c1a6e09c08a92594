<script lang="ts">
  const { text }: { text: string } = $props();
</script>

<svelte:head><title>{text} · Tidemark</title></svelte:head>

<h1>{text}</h1>
