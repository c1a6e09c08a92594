import { join } from "node:path";
import { card, chart, expect, link, loaded, test, tile } from "./fixtures";
import { Command } from "./server";

test("write docs/console.png", async ({ page }) => {
  const demo = new Command("demo", "--free-ports");
  try {
    await page.goto(await demo.printed(/the OOM kill: (\S+)\n/));
    await loaded(page, "shop/orders-postgres");
    await expect(link(chart(page, "Memory"), /^OOM kill at/).last()).toBeVisible();
    await expect(card(page, "Events")).toContainText("Applied");
    await expect(tile(page, "Recommendation")).toContainText("Keep this size");
    await expect(page.getByText("Live", { exact: true })).toBeVisible();
    const picture = await page.screenshot({ path: join(import.meta.dirname, "../../docs/console.png") });
    expect(picture.length).toBeLessThan(300_000);
  } finally {
    await demo.stop("SIGTERM");
  }
});
