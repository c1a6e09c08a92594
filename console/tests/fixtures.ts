import { test as base, expect, type Locator, type Page } from "@playwright/test";
import { addFleet } from "./fleet";
import { reserveAddress, Server } from "./server";

export { expect };

/* eslint no-empty-pattern: off -- Playwright reads a fixture's dependencies from the pattern */
export const test = base.extend<{ server: Server }, { fleet: Server }>({
  /** A server for this test alone, which has not been started. */
  server: async ({}, use, info) => {
    const server = new Server(await reserveAddress());
    await use(server);
    await server.remove();
    if (info.status !== info.expectedStatus) console.log(server.log);
  },

  /** A running server with the services of addFleet, for tests that change nothing. */
  fleet: [
    async ({}, use) => {
      const server = new Server(await reserveAddress());
      try {
        await server.start();
        await addFleet(server);
        await use(server);
      } finally {
        await server.remove();
      }
    },
    { scope: "worker" },
  ],

  /** Every test fails on an uncaught error, a violation of the content security policy, or a request to another origin. */
  page: async ({ page }, use) => {
    const faults: string[] = [];
    let origin: string | undefined;
    page.on("pageerror", (error) => faults.push(error.stack ?? error.message));
    page.on("request", (request) => {
      const url = new URL(request.url());
      origin ??= url.origin;
      if (url.origin !== origin) faults.push(`request to ${url}`);
    });
    await page.addInitScript(() =>
      addEventListener("securitypolicyviolation", (event) => {
        throw new Error(`${event.effectiveDirective} blocks ${event.blockedURI} in ${event.sourceFile}`);
      }),
    );
    await use(page);
    expect(faults).toEqual([]);
  },
});

const byRole = (role: Parameters<Page["getByRole"]>[0]) => (within: Page | Locator, name: string | RegExp) =>
  within.getByRole(role, { name, exact: true });

export const button = byRole("button");
export const card = byRole("region");
export const chart = byRole("figure");
export const heading = byRole("heading");
export const link = byRole("link");
export const table = byRole("table");
export const tile = byRole("group");

/** Returns the cells of the row that begins with a name. */
export const cells = (within: Locator, name: string): Locator =>
  within
    .getByRole("row")
    .filter({ has: byRole("rowheader")(within.page(), name) })
    .getByRole("cell");

export const serviceNames = (page: Page): Locator => table(page, "Services").getByRole("rowheader").getByRole("link");

/** Waits until a page has all its data. */
export async function loaded(page: Page, title: string): Promise<void> {
  await expect(heading(page, title)).toBeVisible();
  await expect(page.locator("[aria-busy=true]")).toHaveCount(0);
}

export async function exportCSV(page: Page): Promise<string[]> {
  const [download] = await Promise.all([page.waitForEvent("download"), button(page, "Export CSV").click()]);
  const chunks = await (await download.createReadStream()).toArray();
  return Buffer.concat(chunks).toString().trim().split(/\r?\n/);
}

export async function submitToken(page: Page, token: string): Promise<void> {
  await page.getByLabel("Token").fill(token);
  await button(page, "Sign in").click();
}

/** Signs in and waits until that is done. The console keeps a token only once the server has accepted it. */
export async function signIn(page: Page, token: string): Promise<void> {
  await submitToken(page, token);
  await expect(button(page, "Sign in")).toHaveCount(0);
}
