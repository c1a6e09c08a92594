import { button, card, cells, chart, expect, link, loaded, serviceNames, signIn, table, test, tile } from "./fixtures";
import { addServices, kill, orders, report } from "./fleet";

test("the overview sums the fleet and its tenants", async ({ page, fleet }) => {
  await page.goto(fleet.url);
  await expect(tile(page, /^Services/)).toContainText("6 1 should scale up, 2 down");
  await expect(tile(page, /^CPU/)).toContainText("35 → 15.2");
  await expect(tile(page, /^Memory/)).toContainText("116 GiB → 54.5 GiB");
  await expect(tile(page, /^Worth/)).toContainText("$932 → $413");
  const tenants = table(page, "Tenants");
  await expect(tenants.getByRole("rowheader")).toHaveText(["lab", "shop", "bank", "trial"]);
  await expect(cells(tenants, "lab")).toHaveText(["1", "96 → 34.5", "30", "24 → 6.48", "6", "$672", "$473"]);
  await expect(page.getByText(/^The requests are worth 932 USD a month, and would be worth 413/)).toBeVisible();
  await expect(cells(table(page, "Requests"), "Requested")).toHaveText(["35", "116", "$932"]);
  await expect(table(page, "Requests")).toContainText(/for peaks and headroom.*rule: lean/s);
  await expect(card(page, "Needs attention").getByRole("listitem")).toHaveText([
    /Not applied.*shop\/search.*The quota is used up/s,
    /Too small.*trial\/cache.*needs 1.62 cores.*at most 1 core/s,
  ]);
  await link(tenants, "bank").click();
  await expect(serviceNames(page)).toHaveText(["bank/ledger"]);
});

test("an OOM kill appears without a reload, and one click shows it with its reason", async ({ page, server }) => {
  await server.start();
  await addServices(server, orders);
  await Promise.all([
    page.waitForResponse((response) => response.url().includes(":watch") && response.ok()),
    page.goto(server.url),
  ]);
  await expect(page.getByText("No service needs attention")).toBeVisible();

  await kill(server, orders);
  await expect(card(page, "Proposed changes")).toContainText("4 GiB → 4.81 GiB");
  await link(card(page, "Needs attention"), "shop/orders").click();
  await expect(card(page, "Why this size")).toContainText("OOM-killed at a limit of 4 GiB");
  const memory = chart(page, "Memory");
  const mark = link(memory, /^OOM kill at/);
  await expect(mark).toBeInViewport();
  await loaded(page, orders.name); // or the mark may move away from the pointer
  await mark.hover();
  await expect(page.getByRole("tooltip")).toContainText("Replica orders-1 was OOM-killed at a limit of 4 GiB");
  await expect(button(memory, "Recommended 4.81 GiB")).toBeVisible();

  await report(server, orders.name, "APPLIED");
  await expect(button(memory, "Request 4.81 GiB")).toBeVisible();
  await expect(card(page, "Events")).toContainText("Reported by the agent platform");
  await mark.click();
  await expect(page).toHaveURL(/from=\d+&to=\d+/);
  await loaded(page, orders.name);
  await expect(mark).toBeVisible();

  await link(page, "Overview").click();
  await expect(card(page, "Applied changes")).toContainText("4 GiB → 4.81 GiB");
  await expect(card(page, "Proposed changes")).toContainText("None in 24 hours");
  await expect(card(page, "Needs attention")).toContainText(/1 rescued.*No service needs attention/s);
  await expect(card(page, "Over time")).toContainText("resizes have added 1.63 GiB");
});

test("each policy shows its settings, and leads to its services", async ({ page, fleet }) => {
  await page.goto(`${fleet.url}#/policies`);
  await expect(card(page, "evaluating")).toContainText(/lab\/\*.*observe-only/s);
  await link(card(page, "evaluating"), "1 service").click();
  await expect(serviceNames(page)).toHaveText(["lab/warehouse"]);
});

test("an empty server says what to do, and then shows the first service", async ({ page, server }) => {
  await server.start();
  const hints = {
    "/services": "No services yet",
    "/services/shop/orders": "search the services",
    "/queue": "The queue is empty",
    "/schedules": "tidemark source cron --schedules",
    "/nowhere": "There is no page at this address",
    "/": "Connect a source",
  };
  for (const [path, hint] of Object.entries(hints)) {
    await page.goto(`${server.url}#${path}`);
    await expect(page.getByRole("main")).toContainText(hint);
  }
  await addServices(server, orders);
  await expect(link(table(page, "Tenants"), "shop")).toBeVisible();
});

test("the page keeps its figures while the server is down, and reconnects", async ({ page, server }) => {
  const up = await server.start();
  await addServices(server, orders);
  await page.goto(server.url);
  await loaded(page, "Overview");
  await up.stop();
  await expect(page.getByRole("alert")).toContainText("The server cannot be reached");
  await expect(tile(page, /^Memory/)).toContainText("8 GiB");

  await Promise.all([
    page.waitForResponse((response) => response.url().includes(":watch") && response.ok(), { timeout: 0 }),
    server.start(),
  ]);
  await expect(page.getByRole("alert")).toBeHidden();
  await kill(server, orders);
  await expect(link(card(page, "Needs attention"), "shop/orders")).toBeVisible();
});

test("the overview estimates the bill of each pool, and a tenant sees none", async ({ page, server }) => {
  const everybody = server.addToken("everybody", "viewer");
  const tenant = server.addToken("shop", "viewer", "--tenant=shop");
  await server.start();
  await addServices(server, orders);
  const capacity = { cpuMillis: 8000, memoryBytes: 32 * 2 ** 30 };
  const nodes = ["a", "b", "c"].map((name) => ({ name, pool: "<b>db</b>", capacity, allocatable: capacity }));
  const containers = [{ cpuMillis: 2000, memoryBytes: 8 * 2 ** 30 }];
  await server.call("nodes", {
    source: "test",
    nodes: [...nodes, { name: "d", pool: "spare", capacity, allocatable: capacity }],
    podGroups: [
      { namespace: "shop", workload: "Deployment/web", nodes: [0, 1], containers },
      { namespace: "shop", nodes: [2], names: ["debug"], pin: "no-owner", containers },
    ],
  });
  await page.setViewportSize({ width: 360, height: 740 });
  await page.goto(server.url);
  await signIn(page, everybody);
  await expect(cells(table(page, "Node pools"), "<b>db</b>")).toHaveText(["3 → ~1", "$672", "~$224", "~$224", "~$224", /./, "1"]);
  await expect(page.getByText(/^The nodes cost 896 USD a month, and could cost about 224/)).toHaveCount(1);
  await expect(card(page, "Node pools").getByRole("listitem")).toContainText("shop/debug pins the node c");
  await expect(chart(page, "Cost of the nodes")).toContainText("Nodes cost $896");
  await expect(chart(page, "Cost of the nodes")).toContainText("Requests worth $168");
  await page.getByLabel("Pool", { exact: true }).selectOption("spare");
  await expect(chart(page, "Cost of the nodes")).toContainText("Nodes cost $224");
  expect(await page.evaluate(() => document.documentElement.scrollWidth)).toBeLessThanOrEqual(360);

  await button(page, "Sign out").click();
  await signIn(page, tenant);
  await expect(link(table(page, "Tenants"), "shop")).toBeVisible();
  await expect(card(page, "Node pools")).toHaveCount(0);
});
