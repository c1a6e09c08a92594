import { button, card, cells, chart, expect, link, loaded, serviceNames, table, test, tile } from "./fixtures";
import { addServices, kill, orders, report } from "./fleet";

test("the overview sums the fleet and its tenants", async ({ page, fleet }) => {
  await page.goto(fleet.url);
  await expect(tile(page, /^Services/)).toContainText("6 1 should scale up, 2 down");
  await expect(tile(page, /^CPU/)).toContainText("35 → 16.2");
  await expect(tile(page, /^Memory/)).toContainText("116 GiB → 54.5 GiB");
  await expect(tile(page, /^Cost/)).toContainText("$932 → $433");
  const tenants = table(page, "Tenants");
  await expect(tenants.getByRole("rowheader")).toHaveText(["lab", "shop", "bank", "trial"]);
  await expect(cells(tenants, "lab")).toHaveText(["1", "96", "30", "34.5 −64%", "24", "6", "7.2 −70%", "$672", "$459"]);
  await expect(card(page, "Needs attention").getByRole("listitem")).toHaveText([
    /Not applied.*shop\/search.*The quota is used up/s,
    /Too small.*trial\/cache.*needs 1.8 cores.*at most 1 core/s,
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
