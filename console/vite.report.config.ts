import { defineConfig } from "vite";

// The style and the script that `tidemark scan -o html` puts into its page.
export default defineConfig({
  build: {
    outDir: "../internal/scan/page",
    emptyOutDir: false, // the template is there too
    lib: { entry: "src/report/main.ts", name: "report", formats: ["iife"], fileName: () => "report.js", cssFileName: "report" },
  },
});
