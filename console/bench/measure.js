// The browser's half of `make bench-console`; bench/console runs the server and calls this.
//   pages: loads each page several times with a cold cache and from another page, and prints times and bytes as JSON.
//   watch: opens the overview and prints a line. When standard input ends, it prints the bytes received since.
import { once } from "node:events";
import { setTimeout as sleep } from "node:timers/promises";
import { chromium } from "@playwright/test";

const loads = 9;
const [mode, executablePath, origin, service] = process.argv.slice(2);
if (!service) throw new Error("usage: measure.js pages|watch CHROMIUM ORIGIN SERVICE");

// A page that lacks its proof shows an error or an empty state, and its time means nothing.
const overview = { name: "overview", path: "/#/", proof: "text=/tenant-\\d/" };
const pages = [
  overview,
  { name: "search", path: "/#/services?q=service-1", proof: "table >> text=/service-1\\d/" },
  { name: "service", path: `/#/services/${service}`, proof: "canvas" },
];

const browser = await chromium.launch({
  executablePath,
  args: ["--disable-gpu", "--disable-quic", "--disable-background-networking", "--disable-component-update", "--disable-sync"],
});
try {
  console.log(JSON.stringify(mode === "watch" ? await watch() : await timePages()));
} finally {
  await browser.close();
}

async function timePages() {
  const results = [];
  for (const target of pages) {
    const times = [];
    const linkTimes = [];
    let bytes = 0;
    let scriptBytes = 0;
    for (let i = 0; i < loads; i++) {
      const { page, milliseconds, received } = await open(target);
      times.push(Math.round(milliseconds));
      bytes = Math.max(bytes, received());
      scriptBytes = Math.max(scriptBytes, received("Script"));
      await page.close();
      linkTimes.push(Math.round(await followLink(target)));
    }
    times.sort((a, b) => a - b);
    linkTimes.sort((a, b) => a - b);
    results.push({
      link_median_ms: linkTimes[loads >> 1],
      name: target.name,
      median_ms: times[loads >> 1],
      max_ms: times.at(-1),
      bytes,
      script_bytes: scriptBytes,
    });
  }
  return results;
}

async function watch() {
  const { received } = await open(overview);
  const before = received();
  const begin = performance.now();
  console.log("ready");
  await once(process.stdin.resume(), "end");
  await sleep(3000); // for the page's last refresh
  return { bytes: received() - before, seconds: (performance.now() - begin) / 1000 };
}

/**
 * Loads a page in a new browser context, which has an empty cache.
 * @param {typeof overview} target
 */
async function open({ path, proof }) {
  const page = await browser.newPage({ viewport: { width: 1440, height: 900 } });
  const received = await countBytes(page);
  await page.addInitScript(reportDrawn);
  await sleep(1000); // Chromium is still busy opening the window
  const [milliseconds] = await Promise.all([drawn(page, proof), page.goto(origin + path)]);
  return { page, received, milliseconds };
}

/**
 * Returns how long a page takes in a console that is open, and has not shown that page before.
 * @param {typeof overview} target
 */
async function followLink({ path, proof }) {
  const { page } = await open({ name: "queue", path: "/#/queue", proof: "h1" });
  await sleep(500);
  const script = `addEventListener("hashchange", ${reportDrawn}); location.assign(${JSON.stringify(path)}); performance.now()`;
  const [end, start] = await Promise.all([drawn(page, proof), page.evaluate(script)]);
  await page.close();
  return end - Number(start);
}

/**
 * Returns the time that reportDrawn logs.
 * @param {import("@playwright/test").Page} page
 * @param {string} proof
 */
async function drawn(page, proof) {
  const message = await page.waitForEvent("console", (message) => message.text().startsWith("drawn "));
  if ((await page.locator("main").locator(proof).count()) === 0) {
    throw new Error(`${page.url()} lacks ${proof}:\n${await page.locator("main").innerText()}`);
  }
  return Number(message.text().split(" ")[1]);
}

/** Runs in the page. Logs the time from the start of the navigation to the end of the first frame with all data. */
function reportDrawn() {
  const observer = new MutationObserver(() => {
    requestAnimationFrame(() => {
      if (!document.querySelector("main h1") || document.querySelector('[aria-busy="true"]')) return;
      observer.disconnect();
      setTimeout(() => console.log(`drawn ${performance.now()}`));
    });
  });
  observer.observe(document, { subtree: true, childList: true, attributeFilter: ["aria-busy"] });
}

/**
 * Returns a function that counts the bytes received so far, also in open streams, of all responses or of one type.
 * @param {import("@playwright/test").Page} page
 * @returns {Promise<(type?: string) => number>}
 */
async function countBytes(page) {
  /** @type {Map<string, {type: string, bytes: number}>} */
  const responses = new Map();
  const session = await page.context().newCDPSession(page);
  session.on("Network.responseReceived", ({ requestId, type, response }) => {
    responses.set(requestId, { type, bytes: response.encodedDataLength });
  });
  session.on("Network.dataReceived", ({ requestId, encodedDataLength }) => {
    const response = responses.get(requestId);
    if (response) response.bytes += encodedDataLength;
  });
  session.on("Network.loadingFinished", ({ requestId, encodedDataLength }) => {
    const response = responses.get(requestId);
    if (response) response.bytes = encodedDataLength;
  });
  await session.send("Network.enable");
  return (type) => [...responses.values()].reduce((sum, r) => sum + (!type || r.type === type ? r.bytes : 0), 0);
}
