import { button, card, cells, chart, expect, link, loaded, table, test, tile } from "./fixtures";
import { addServices, orders } from "./fleet";

test("a service's page shows its sizes, the explanation and the policy", async ({ page, fleet }) => {
  await page.goto(`${fleet.url}#/services/lab/warehouse`);
  await expect(
    page.getByText(/^Would lower the memory request from 32Gi to 11.5Gi because it used at most 10Gi, but/).first(),
  ).toBeVisible();
  await expect(tile(page, "Memory request")).toContainText("32 GiB → 11.5 GiB");
  await expect(tile(page, "CPU request")).toContainText("8 cores → 2.16 cores");
  await expect(tile(page, "Recommendation")).toContainText("free requests worth $473 a month");
  await expect(chart(page, "Memory").getByRole("button")).toHaveText([
    "Usage 10 GiB",
    "Recommended 11.5 GiB",
    "Request 32 GiB",
    "Limit 32 GiB",
  ]);
  await expect(chart(page, "CPU").getByRole("button")).toHaveText([
    "Usage 2 cores",
    "Recommended 2.16 cores",
    "Request 8 cores",
    "Limit 16 cores",
  ]);
  await expect(card(page, "Why this size")).toContainText("used at most 10 GiB");
  await expect(card(page, "Policy")).toContainText(/evaluating.*observe-only/s);
  await button(page, "Evaluate now").click();
  await expect(page.getByText("The recommendation is unchanged")).toBeVisible();
});

test("it shows what the team has set, and what was cut", async ({ page, server }) => {
  await server.start();
  const labels = {
    "tidemark.dev/workload.min-cpu": "3",
    "tidemark.dev/min-memory": "<b>lots</b>",
    "tidemark.dev/namespace.min-replicas": "1",
  };
  await addServices(server, { name: "team/db", requests: [4, 8], usage: [1, 2], labels });
  await page.goto(`${server.url}#/services/team/db`);
  await expect(card(page, "Set by its team").getByRole("listitem")).toHaveText([
    /min-cpu: 3\s+Cut.*a minimum of 2 cores/s,
    /min-memory: <b>lots<\/b>\s+Invalid/,
    /min-replicas: 1\s+Applied\s+An annotation of the namespace/,
  ]);
});

test("it lists the floors, and marks the one that decides", async ({ page, fleet }) => {
  const floor = (text: string | RegExp) => table(page, "Floors").getByRole("row").filter({ hasText: text });
  await page.goto(`${fleet.url}#/services/lab/warehouse`);
  await expect(floor(/^\s*Memory.*Decides/s)).toHaveText(/32 GiB\s*Observe only.*Its cause ends/s);
  await expect(floor("Memory peak")).toHaveText(/10\.53 GiB\s*Memory peak\s*It used 10 GiB.*\d+ \w+ \d\d:\d\d/s);
  await page.goto(`${fleet.url}#/services/bank/ledger`);
  await expect(floor("Decides").first()).toHaveText(/Cool-down.*\d+ \w+ \d\d:\d\d\s*$/s);
});

test("usage is drawn, and the legend hides it", async ({ page, fleet }) => {
  await page.goto(`${fleet.url}#/services/shop/orders`);
  const memory = chart(page, "Memory");
  const paintedShare = () =>
    memory.locator("canvas").evaluate((canvas: HTMLCanvasElement) => {
      const pixels = new Uint32Array(canvas.getContext("2d")?.getImageData(0, 0, canvas.width, canvas.height).data.buffer ?? []);
      return pixels.filter(Boolean).length / pixels.length;
    });
  await expect.poll(paintedShare).toBeGreaterThan(0.3);
  await button(memory, /^Usage/).click();
  await expect.poll(paintedShare).toBeLessThan(0.15);
});

test("it says what holds a change back, and until when", async ({ page, fleet }) => {
  for (const [service, text] of Object.entries({
    "bank/ledger": /Held back: Cool-down.*\d+ \w+ \d\d:\d\d/,
    "lab/warehouse": /Held back: Observe only\s+The policy's mode is observe-only\s*$/,
    "shop/search": /Resize refused\s+The quota is used up/,
    "trial/cache": /Policy maximum.*at most 1 core/,
  })) {
    await page.goto(`${fleet.url}#/services/${service}`);
    await expect(page.getByRole("paragraph").filter({ hasText: text }).first()).toBeVisible();
  }
});

test("the time range is in the URL", async ({ page, fleet }) => {
  await page.goto(`${fleet.url}#/services/bank/ledger`);
  const resize = link(chart(page, "CPU"), /^Resized at/); // two hours ago
  await expect(resize).toHaveAccessibleDescription(/6 cores → 4 cores/);
  await link(page, "1h").click();
  await expect(page).toHaveURL(/\?range=1h$/);
  await page.reload();
  await loaded(page, "bank/ledger");
  await expect(button(page, "Request 4 cores")).toBeVisible();
  await expect(resize).toBeHidden();
  await page.goBack();
  await expect(resize).toBeVisible();

  const plot = chart(page, "Memory").getByRole("img");
  await plot.dragTo(plot, { sourcePosition: { x: 200, y: 100 }, targetPosition: { x: 400, y: 100 }, steps: 4 });
  await expect(page).toHaveURL(/\?from=\d+&to=\d+$/);
  await expect(resize).toBeHidden();
  await link(page, "Reset zoom").click();
  await expect(resize).toBeVisible();
});

test("the snippet has the recommended requests and their limits", async ({ page, context, fleet }) => {
  await context.grantPermissions(["clipboard-read", "clipboard-write"]);
  await page.goto(`${fleet.url}#/services/lab/warehouse`);
  await button(page, "Copy").click();
  await expect(page.getByText("Copied")).toBeVisible();
  expect(await page.evaluate(() => navigator.clipboard.readText())).toBe(`resources:
  requests:
    cpu: 2160m
    memory: 11776Mi
  limits:
    cpu: "16"
    memory: 32Gi
`);
});

test("the snippet leaves out a pin that ends, as the export does", async ({ page, server }) => {
  await server.start();
  await addServices(server, orders);
  await server.call("overrides:pin", {
    terms: { services: orders.name, duration: "3600s" },
    size: { memoryBytes: 40 * 2 ** 30 },
  });
  await page.goto(`${server.url}#/services/shop/orders`);
  await expect(tile(page, "Memory request")).toContainText("4 GiB → 40 GiB");
  await expect(card(page, "For your manifest")).toContainText(/memory: 4Gi.*memory: 4Gi.*leaves out pins that end/s);
});

test.describe("in another time zone", () => {
  test.use({ timezoneId: "Asia/Kolkata" });

  test("the server's sentences have the same times as the page", async ({ page, server }) => {
    await server.start();
    await addServices(server, orders);
    const endTime = new Date(Date.now() + 2 * 86_400_000);
    endTime.setUTCHours(10, 0, 0, 0);
    await server.call("overrides:pin", { terms: { services: orders.name, endTime }, size: { memoryBytes: 8 * 2 ** 30 } });
    await page.goto(`${server.url}#/services/shop/orders`);
    await loaded(page, orders.name);
    await expect(page.getByRole("main")).toContainText("15:30:00 UTC+5:30");
    await expect(card(page, "Why this size")).toContainText(/15:30\sUTC\+5:30/);
    await expect(page.getByRole("main")).not.toContainText(/UTC(?!\+5:30)/);
  });
});

test("a size that is unsafe or has no data behind it is not advised", async ({ page, server }) => {
  await server.start();
  await addServices(server, { ...orders, name: "small/orders" }, { name: "shop/new", requests: [8, 32] });
  await page.goto(`${server.url}#/services/small/orders`);
  await expect(tile(page, "Memory request")).toContainText("4 GiB → 2 GiB");
  await expect(card(page, "For your manifest")).toContainText(/memory: 4Gi.*memory: 4Gi.*may be unsafe/s);
  await page.goto(`${server.url}#/services/shop/new`);
  await expect(tile(page, "Recommendation")).toContainText("None yet");
});

test("a service's first samples fill its chart, and close OOM kills are counted", async ({ page, server }) => {
  await server.start();
  await addServices(server, { ...orders, usage: undefined });
  const sample = { service: orders.name, replica: "orders-0", value: 2 ** 32, sampleTime: new Date(Date.now() - 60_000) };
  const kills = ["orders-0", "orders-1"].map((replica) => ({ ...sample, replica, metric: "memory_kill_bytes" }));
  await server.call("samples", { samples: [{ ...sample, metric: "memory_resident_bytes" }, ...kills] });
  await page.goto(`${server.url}#/services/shop/orders`);
  await expect(link(page, "1h")).toHaveAttribute("aria-current");
  await expect(link(chart(page, "Memory"), /^2 kills at/)).toBeVisible();
});

test("a database's chart has its page cache, its setting and its trouble", async ({ page, server }) => {
  await server.start();
  await addServices(server, { ...orders, usage: undefined });
  const time = new Date(Date.now() - 60_000);
  const sample = (metric: string, value: number) => ({
    service: orders.name,
    replica: "orders-0",
    sampleTime: time,
    metric,
    value,
  });
  await server.call("samples", {
    settings: [{ service: orders.name, changeTime: time, engine: "PostgreSQL", name: "shared_buffers", bytes: 2 ** 29 }],
    samples: [
      sample("memory_resident_bytes", 2 ** 30),
      sample("memory_page_cache_bytes", 3 * 2 ** 30),
      sample("memory_pressure_bytes", 2 ** 32),
    ],
  });
  await page.goto(`${server.url}#/services/shop/orders`);
  const memory = chart(page, "Memory");
  await expect(memory.getByRole("button")).toContainText(["Page cache 3 GiB", "Resident 1 GiB", "shared_buffers 512 MiB"]);
  await expect(link(memory, /^Thrashing at/)).toBeVisible();
});

test("another profile is drawn over the history and scored", async ({ page, fleet }) => {
  await page.goto(`${fleet.url}#/services/lab/warehouse`);
  await link(page, "stable").click();
  await expect(page).toHaveURL(/profile=stable/);
  await expect(button(chart(page, "CPU"), /^With stable/)).toHaveText("With stable 3.78 cores");
  const scores = table(page, "Comparison");
  await expect(cells(scores, "What happened")).toHaveText(["69%", "0 min/day", "75%", "0 min/day", "0", "0"]);
  const idleCPU = async (name: string) => parseInt(await cells(scores, name).nth(2).innerText());
  expect(await idleCPU("With stable")).toBeGreaterThan(await idleCPU("With the policy in force"));
  await link(page, "None").click();
  await expect(button(page, /^With stable/)).toHaveCount(0);
});

test("a service with groups shows its plan, and leads to each group", async ({ page, server }) => {
  await server.start();
  await addServices(
    server,
    { name: "grouped/kv", requests: [2, 4], usage: [1.9, 1], replicas: 3 },
    { name: "grouped/kv.small", requests: [1, 2], usage: [0.9, 1] },
  );
  await server.call("evaluations", { service: "grouped/kv" });
  await page.goto(`${server.url}#/services/grouped/kv`);
  await expect(tile(page, "Recommendation")).toContainText("Group large: 0 → 1 replicas");
  await expect(cells(table(page, "Groups"), "large")).toHaveText(["0", "1", "1", "4 cores", "8 GiB", "100 GiB", "–"]);
  await link(table(page, "Groups"), "small").click();
  await expect(card(page, "Why this size")).toContainText("group");
  await page.goto(`${server.url}#/services`);
  await expect(cells(table(page, "Services"), "grouped/kv")).toContainText([/3\s+\+ 1 → 2/]);
});
