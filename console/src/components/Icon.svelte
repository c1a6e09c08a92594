<script lang="ts" module>
  const paths = {
    search: "M2 7a5 5 0 1 0 10 0A5 5 0 1 0 2 7m9 4 3 3",
    theme: "M2 8a6 6 0 1 0 12 0A6 6 0 1 0 2 8m6-6v12m1.3-11.5v11M10.6 3v10M12 4v8m1-6v4",
    download: "M8 2v8M5 7l3 3 3-3M3 13h10",
    alert: "M8 2l6.5 11.5h-13zM8 6.5V9m0 2.3v.1",
    clock: "M2 8a6 6 0 1 0 12 0A6 6 0 1 0 2 8m6-3v3l2 1.5",
    down: "M2 8a6 6 0 1 0 12 0A6 6 0 1 0 2 8m6-3v6M5.5 8.5 8 11l2.5-2.5",
    pause: "M2 8a6 6 0 1 0 12 0A6 6 0 1 0 2 8m4.5-2v4m3-4v4",
  };
</script>

<script lang="ts">
  const { name }: { name: keyof typeof paths } = $props();
</script>

<svg viewBox="0 0 16 16" width="16" height="16" aria-hidden="true"><path d={paths[name]} /></svg>

<style>
  svg {
    display: block;
    flex: none;
    fill: none;
    stroke: currentColor;
    stroke-width: 1.5;
    stroke-linecap: round;
    stroke-linejoin: round;
  }
</style>
