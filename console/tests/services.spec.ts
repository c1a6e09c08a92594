import { button, cells, expect, exportCSV, heading, link, serviceNames, table, test } from "./fixtures";
import { addServices } from "./fleet";

// Those that need attention come first, and then the largest changes.
const all = ["shop/search", "trial/cache", "lab/warehouse", "bank/ledger", "shop/orders", "proxy"];

test("the list shows sizes and savings, and sidecars under their workload", async ({ page, fleet }) => {
  await page.goto(`${fleet.url}#/services`);
  await expect(serviceNames(page)).toHaveText(all);
  const memory = ["32 GiB", "10 GiB", "11.5 GiB −64%"];
  const cpu = ["8 cores", "2 cores", "2.16 cores −73%"];
  await expect(cells(table(page, "Services"), "lab/warehouse")).toHaveText([
    "Observing",
    "Observe only",
    ...memory,
    ...cpu,
    "3",
    "$473",
  ]);
  await page.setViewportSize({ width: 1280, height: 900 });
  await expect(link(page, "Frees requests worth")).toBeInViewport({ ratio: 1 });
  await link(page, "shop/orders:proxy").click();
  await expect(heading(page, "shop/orders:proxy")).toBeVisible();
  await link(page, "main").click();
  await expect(heading(page, "shop/orders")).toBeVisible();
});

test("each filter is in the URL, and the back button undoes it", async ({ page, fleet }) => {
  await page.goto(`${fleet.url}#/services`);
  for (const [role, name, value, query, names] of [
    ["combobox", "Attention", "Needs attention", "attention=any", ["shop/search", "trial/cache"]],
    ["combobox", "State", "Observing", "state=Observing", ["lab/warehouse"]],
    ["combobox", "Change", "Scale up", "change=up", ["shop/search"]],
    ["combobox", "Reason", "Cool-down", "reason=COOL_DOWN", ["bank/ledger"]],
    ["textbox", "Tenant", "lab", "tenant=lab", ["lab/warehouse"]],
    ["textbox", "Labels", "tier=gold", "labels=tier%3Dgold", ["bank/ledger", "shop/orders"]],
  ] as const) {
    const field = page.getByRole(role, { name });
    await (role === "combobox" ? field.selectOption(value) : field.pressSequentially(`${value}\n`));
    await expect(page).toHaveURL(`${fleet.url}#/services?${query}`);
    await expect(serviceNames(page)).toHaveText(names);
    await page.goBack();
    await expect(serviceNames(page)).toHaveText(all);
    await expect(field).toHaveValue("");
  }
});

test("search and order survive a reload and a visit to a service", async ({ page, fleet }) => {
  await page.goto(`${fleet.url}#/services`);
  await page.getByRole("searchbox").fill("L");
  await expect(serviceNames(page)).toHaveText(["trial/cache", "lab/warehouse", "bank/ledger"]);
  const largestFirst = ["lab/warehouse", "bank/ledger", "trial/cache"];
  await link(page, "Memory request").click();
  await expect(serviceNames(page)).toHaveText(largestFirst);
  await link(page, "Memory request").click();
  await expect(page).toHaveURL(/\?q=L&sort=memory&reverse=1$/);
  await page.reload();
  await link(page, "bank/ledger").click();
  await expect(heading(page, "bank/ledger")).toBeVisible();
  await page.goBack();
  await expect(serviceNames(page)).toHaveText(largestFirst.toReversed());
  await expect(page.getByRole("searchbox")).toHaveValue("L");
  await page.getByRole("searchbox").fill("shop/*");
  await expect(serviceNames(page)).toHaveCount(3);
  await page.getByRole("searchbox").fill("nothing");
  await expect(page.getByText("No service matches")).toBeVisible();
});

test("the list has pages, and the CSV has all matches as text", async ({ page, server }) => {
  await server.start();
  const names = ["=1+1/db", ...Array.from({ length: 51 }, (_, i) => `shop/db${10 + i}`), "shop/other"];
  await addServices(server, ...names.map((name) => ({ name, requests: [1, 2] as [number, number] })));
  await page.goto(`${server.url}#/services?q=db`);
  await expect(serviceNames(page)).toHaveText(names.slice(0, 50));
  await link(page, "shop/db50").click();
  await expect(heading(page, "shop/db50")).toBeInViewport();
  await page.goBack();
  await expect(link(page, "shop/db50")).toBeInViewport();
  await button(page, "Next").click();
  await expect(serviceNames(page)).toHaveText(["shop/db59", "shop/db60"]);
  await expect(page).toHaveURL(/page=2/);
  const lines = await exportCSV(page);
  expect(lines.map((line) => line.split(",")[0])).toEqual(["service", "'=1+1/db", ...names.slice(1, -1)]);
});
