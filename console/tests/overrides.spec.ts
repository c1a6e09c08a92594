import type { Page } from "@playwright/test";
import { button, card, expect, loaded, signIn, test, tile } from "./fixtures";
import { addServices, orders as fitting } from "./fleet";

const orders: typeof fitting = { ...fitting, requests: [4, 8] };
const markup = `<img src=x onerror="alert('reason')">&amp;`;
const dialog = (page: Page) => page.getByRole("dialog");

async function confirm(page: Page, verb: string, effect: string | RegExp) {
  await expect(dialog(page).getByRole("status")).toContainText(effect);
  await button(dialog(page), verb).click();
  await expect(dialog(page)).toBeHidden();
}

test("an operator undoes a change, pins a size and releases both", async ({ page, server }) => {
  const token = server.addToken("olga", "operator");
  await server.start();
  await addServices(server, orders);
  const { recommendation } = await server.call("recommendations/shop/orders");
  await server.call("reports", { service: orders.name, revision: recommendation.revision, outcome: "SCALING_OUTCOME_APPLIED" });
  await page.goto(`${server.url}#/services/shop/orders`);
  await signIn(page, token);
  await loaded(page, orders.name);

  await button(page, "Undo").click();
  await page.getByLabel("Reason").fill(markup);
  await expect(dialog(page)).toContainText("No agent is running");
  await confirm(page, "Undo", "takes back the change of");
  await expect(page.getByText(/^Pinned back to/).first()).toBeVisible();
  await expect(card(page, "Events")).toContainText(markup);
  await expect(card(page, "Events")).toContainText("by olga");
  await expect(page.locator("img[onerror]")).toHaveCount(0);
  await button(page, "Release").click();
  await confirm(page, "Release", /size|target/);
  await expect(card(page, "Events")).toContainText("Released");

  await button(page, "Pin").click();
  await dialog(page).getByLabel("Memory").fill("16");
  await expect(dialog(page)).toContainText("write an amount such as 16Gi");
  await dialog(page).getByLabel("Memory").fill("128Mi");
  await expect(dialog(page)).toContainText("is not pinned to 128 MiB");
  await button(dialog(page), "Pin").click({ force: true });
  expect(await server.call("overrides")).toEqual({});
  await expect(page.getByLabel("Do it anyway")).toBeVisible();
  await dialog(page).getByLabel("Memory").fill("16 GiB");
  await page.getByLabel("At least").check();
  await dialog(page).getByRole("combobox").selectOption("3 days");
  await confirm(page, "Pin", "to 16 GiB");
  await expect(tile(page, "Memory request")).toContainText("16 GiB");
  const [{ atLeast, forced, startTime, endTime }] = (await server.call("overrides")).overrides;
  expect([atLeast, forced, Date.parse(endTime) - Date.parse(startTime)]).toEqual([true, undefined, 72 * 3600_000]);
});

test("an operator holds the fleet, and a viewer sees that but has no buttons", async ({ page, server }) => {
  const [operator, viewer] = [server.addToken("olga", "operator"), server.addToken("vera", "viewer")];
  await server.start();
  await addServices(server, orders);
  await page.goto(server.url);
  await signIn(page, operator);
  await button(page, "Hold services").click();
  await dialog(page).getByLabel("Services").fill("shoq/*");
  await expect(dialog(page)).toContainText("matches no service");
  await dialog(page).getByLabel("Services").fill("*");
  await page.getByLabel("Reason").fill(markup);
  await confirm(page, "Hold", "shop/orders: this change is withdrawn");
  await expect(button(page, "Release")).toBeVisible();

  await button(page, "Sign out").click();
  await signIn(page, viewer);
  for (const [path, title] of [
    ["", "Overview"],
    ["#/services/shop/orders", orders.name],
  ] as const) {
    await page.goto(server.url + path);
    await loaded(page, title);
    await expect(page.getByRole("main")).toContainText(`All services, until it is released, by olga. ${markup}`);
    await expect(button(page, /^(Hold|Pin|Undo|Release)/)).toHaveCount(0);
    await expect(page.locator("img[onerror]")).toHaveCount(0);
  }
});

test("an operator sees who has changed what in the last hour, and takes back Tidemark's part", async ({ page, server }) => {
  const token = server.addToken("olga", "operator");
  await server.start();
  const [search, ledger] = [
    { ...fitting, name: "shop/search" },
    { ...orders, name: "bank/ledger" },
  ];
  await addServices(server, orders, search, ledger);
  for (const { name } of [orders, ledger]) {
    const { recommendation } = await server.call(`recommendations/${name}`);
    await server.call("reports", { service: name, revision: recommendation.revision, outcome: "SCALING_OUTCOME_APPLIED" });
  }
  const raised = { service: search.name, size: { cpuMillis: 2000, memoryBytes: 16 * 2 ** 30, replicas: 2 } };
  await server.call("sizes", { allocations: [raised] });
  await page.goto(`${server.url}#/changes`);
  await signIn(page, token);
  await loaded(page, "Changes");
  await expect(card(page, "Resizes")).toContainText("3 changes of 3 services");

  await page.getByLabel("Services").fill("shop/*");
  await page.keyboard.press("Enter");
  await expect(card(page, "Resizes")).toContainText("2 changes of 2 services");
  await expect(page.getByRole("row", { name: orders.name })).toContainText("Tidemark");
  await expect(page.getByRole("row", { name: search.name })).toContainText("A person");

  await button(page, "Undo these changes").click();
  await expect(dialog(page).getByRole("status")).toContainText("shop/orders: the target changes");
  await confirm(page, "Undo", "shop/orders: the target changes");
  const { overrides } = await server.call("overrides");
  expect(overrides.map(({ service }: { service: string }) => service)).toEqual([orders.name]);
});
