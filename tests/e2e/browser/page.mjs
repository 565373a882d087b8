// Opens the dashboard in a browser. A test fails at its end if the page logged an error, threw one,
// or violated its own Content-Security-Policy.

import assert from "node:assert/strict";
import { chromium } from "playwright-core";

const executablePath = process.env.CHROMIUM || "/usr/bin/chromium";

let browser = null;

async function launch() {
  // Chromium does not start with its sandbox if it runs as root, as in a container.
  browser ??= await chromium.launch({ executablePath, args: ["--no-sandbox", "--no-proxy-server", "--host-resolver-rules=MAP *.example.com 127.0.0.1"] });
  return browser;
}

export async function close() {
  await browser?.close();
  browser = null;
}

/** Runs `work` with a page at `url`. */
export async function withPage(url, { width = 1440, height = 900, colorScheme = "light", reducedMotion } = {}, work) {
  const context = await (await launch()).newContext({ viewport: { width, height }, colorScheme, reducedMotion, acceptDownloads: true });
  const page = await context.newPage();
  const errors = [];
  page.on("pageerror", (error) => errors.push(error.stack));
  page.on("console", (message) => {
    if (message.type() !== "error") return;
    // Ignore failed requests: a node may be down or reject them, and the page must handle both itself.
    if (/^Failed to load resource/.test(message.text())) return;
    errors.push(message.text());
  });
  await page.addInitScript(() => {
    addEventListener("securitypolicyviolation", (event) => console.error(`CSP: ${event.violatedDirective} ${event.blockedURI}`));
  });
  page.setDefaultTimeout(60_000);
  try {
    await page.goto(url);
    await work(page);
    assert.deepEqual(errors, [], "the page logged errors");
  } finally {
    await context.close();
  }
}

/** Shows a view, and waits until it is there. */
export async function show(page, view) {
  await page.click(`nav a[href="#/${view}"]`);
  await page.waitForSelector(`#view-${view}:not([hidden])`);
}

/** Waits until the element's text matches. */
export async function textIs(page, selector, pattern, timeout = 60_000) {
  await page.waitForFunction(
    ([selector, source]) => new RegExp(source).test(document.querySelector(selector)?.textContent ?? ""),
    [selector, pattern.source],
    { timeout },
  );
}
