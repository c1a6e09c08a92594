import { once } from "node:events";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import {
  button,
  card,
  expect,
  exportCSV,
  heading,
  link,
  loaded,
  serviceNames,
  signIn,
  submitToken,
  table,
  test,
  tile,
} from "./fixtures";
import { addFleet, addRuns, addServices, kill, orders, report } from "./fleet";

test("a viewer signs in, and is signed out when the token is revoked", async ({ page, server }) => {
  const token = server.addToken("vera", "viewer");
  await server.start();
  await addServices(server, orders);
  const urls: string[] = [];
  page.on("request", (request) => urls.push(request.url()));
  await page.goto(`${server.url}#/services/shop/orders`);
  await submitToken(page, "wrong");
  await expect(page.getByRole("alert")).toContainText("does not know this token");
  await signIn(page, token);
  await loaded(page, orders.name);
  await page.reload();
  await loaded(page, orders.name);
  await button(page, "Evaluate now").click();
  await expect(page.getByText("The recommendation is unchanged")).toBeVisible();
  expect(urls.join()).not.toContain(token);

  server.revokeToken("vera");
  await expect(page.getByRole("alert")).toContainText("no longer valid");
  await expect(heading(page, orders.name)).toBeHidden();
});

test("a token crosses the network without TLS only if its holder agrees", async ({ page, server }) => {
  const token = server.addToken("vera", "viewer");
  await server.start();
  await page.addInitScript(() => Object.defineProperty(window, "isSecureContext", { value: false })); // as for http:// beyond loopback
  const sent: string[] = [];
  page.on("request", (request) => sent.push(request.headers().authorization ?? ""));
  await page.goto(server.url);
  await submitToken(page, "too-early");
  await page.getByLabel("Sign in anyway").check();
  await signIn(page, token);
  expect(sent).toContain(`Bearer ${token}`);
  expect(sent).not.toContain("Bearer too-early");
});

test("a token outlasts its tab only if asked to, and never a sign-out", async ({ page, context, server }) => {
  const token = server.addToken("vera", "viewer");
  await server.start();
  await page.goto(server.url);
  for (const stay of [false, true]) {
    await page.getByLabel("Stay signed in").setChecked(stay);
    await signIn(page, token);
    await expect(button(page, "Sign out")).toBeVisible();
    const tab = await context.newPage();
    await tab.goto(server.url);
    await expect(button(tab, stay ? "Sign out" : "Sign in")).toBeVisible();
    await tab.close();
    await button(page, "Sign out").click();
    await page.reload();
    await expect(heading(page, "Sign in")).toBeVisible();
  }
});

test("a scoped token shows only its tenant", async ({ page, server }) => {
  const token = server.addToken("bea", "viewer", "--tenant=bank");
  await server.start();
  await addFleet(server);
  await page.goto(server.url);
  await signIn(page, token);
  await expect(tile(page, /^CPU/)).toContainText("4 → 1.08");
  await expect(table(page, "Tenants").getByRole("rowheader")).toHaveText(["bank"]);
  await loaded(page, "Overview");
  await expect(page.getByRole("main")).not.toContainText(/shop\/|lab\/|trial\//);
  await link(page, "Services").click();
  await expect(serviceNames(page)).toHaveText(["bank/ledger"]);
  expect((await exportCSV(page)).slice(1)).toEqual([expect.stringContaining("bank/ledger")]);
  await page.goto(`${server.url}#/services/shop/orders`);
  await expect(page.getByText("Sign in with a token for its tenant")).toBeVisible();
});

test("a tenant's operator decides only for its tenant", async ({ page, server }) => {
  const token = server.addToken("bea", "operator", "--tenant=bank");
  await server.start();
  await addFleet(server);
  await server.call("overrides:hold", { terms: { services: "shop/*", reason: "not for the bank" } });
  await page.goto(server.url);
  await signIn(page, token);
  await button(page, "Hold services").click();
  const dialog = page.getByRole("dialog");
  await dialog.getByLabel("Services").fill("shop/*");
  await expect(dialog).toContainText("No access");
  for (const own of ["bank", "*"]) {
    await dialog.getByLabel("Services").fill(own);
    await expect(dialog.getByRole("listitem")).toHaveText([/bank\/ledger/]);
  }
  await button(dialog, "Hold").click();
  await expect(page.getByRole("main")).toContainText("All services of bank");
  await expect(page.getByRole("main")).not.toContainText("not for the bank");
  await page.goto(`${server.url}#/changes?since=8h`);
  await expect(table(page, "Resizes").getByRole("rowheader")).toHaveText(["bank/ledger"]);
});

test("markup in names, labels, messages and schedules stays text", async ({ page, server }) => {
  const markup = (where: string) => `<img src=x onerror="alert('${where}')">&amp;`;
  const name = `${markup("tenant")}/<b>a?b#c%2F[*]</b>:watch`;
  const service = { ...orders, name, labels: { [markup("key")]: markup("value") } };
  await server.start();
  await addServices(server, service);
  await kill(server, service, markup("replica"));
  await report(server, name, "REFUSED", markup("report"));
  await addRuns(server, markup("schedule"), markup("run"));
  await server.call("components", { component: { name: markup("source"), problems: [markup("problem")] } });
  async function expectText(...places: string[]) {
    for (const where of places) await expect(page.getByRole("main")).toContainText(markup(where));
    await expect(page.locator("img[onerror]")).toHaveCount(0);
  }

  await page.goto(server.url);
  await expect(link(card(page, "Needs attention"), name)).toBeVisible();
  await expectText("problem");
  await link(page, markup("tenant")).click();
  await link(table(page, "Services"), name).click();
  await loaded(page, name);
  await expectText("key", "value", "replica", "report");
  await expect(tile(page, "Memory request")).toContainText("Peak: 3.25 GiB");
  await expect(page.getByText("Not available")).toHaveCount(0);
  await link(page, "More").click();
  await link(page, "Queue").click();
  await expectText("source", "problem");
  await link(page, "More").click();
  await link(page, "Schedules").click();
  await link(page, markup("schedule")).click();
  await expectText("schedule", "run");
});

test("a page of another origin can neither read nor write", async ({ context, server }) => {
  await server.start();
  const site = createServer((_, response) => response.setHeader("Content-Type", "text/html").end("<h1>Another site</h1>"));
  await once(site.listen(0, "127.0.0.1").unref(), "listening");
  const foreign = await context.newPage();
  await foreign.goto(`http://127.0.0.1:${(site.address() as AddressInfo).port}/`);
  site.close();
  const send = (path: string, init: Pick<RequestInit, "method" | "headers" | "mode"> & { body?: string } = {}) =>
    foreign.evaluate(
      ({ url, init }) =>
        fetch(url, init).then(
          ({ type }) => type,
          () => "blocked",
        ),
      { url: server.url + path, init },
    );
  const body = JSON.stringify({
    allocations: [{ service: "shop/new", size: { cpuMillis: 1000, memoryBytes: 2 ** 30, replicas: 1 } }],
  });
  const write = { method: "POST", body, headers: { "Content-Type": "application/json" } };

  expect(await send("v1/sizes")).toBe("blocked");
  expect(await send("v1/sizes", write)).toBe("blocked");
  await send("v1/sizes", { ...write, mode: "no-cors" }); // needs no preflight, so only the server can refuse it
  expect(await server.call("sizes")).toEqual({});
  await addServices(server, orders);
  for (const verb of ["hold", "pin"]) {
    await send(`v1/overrides:${verb}`, { ...write, body: JSON.stringify({ terms: { services: "*" } }), mode: "no-cors" });
  }
  expect(await server.call("overrides")).toEqual({});
  await foreign.setContent(`<iframe src="${server.url}"></iframe>`);
  expect(await foreign.frames()[1]?.title()).not.toContain("Tidemark");

  await foreign.goto(server.url); // the same request works from the console's origin
  await send("v1/sizes", write);
  expect((await server.call("sizes")).allocations).toHaveLength(2);
});
