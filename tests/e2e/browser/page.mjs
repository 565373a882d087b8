// Opens the dashboard in a browser. A test fails at its end if the page logged an error, threw one,
// or violated its own Content-Security-Policy.

import assert from "node:assert/strict";
import { createHash } from "node:crypto";
import { readFile } from "node:fs/promises";
import { createRequire } from "node:module";
import { chromium } from "playwright-core";
import { TOKEN } from "./cluster.mjs";

const executablePath = process.env.CHROMIUM || "/usr/bin/chromium";
const AXE = await readFile(createRequire(import.meta.url).resolve("axe-core/axe.min.js"), "utf8");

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

/** Runs `work` with a page at `url`. By default, the tab has the token, as if it was opened by the link. */
export async function withPage(url, { width = 1440, height = 900, colorScheme = "light", reducedMotion, hasToken = true, isSecure = false, hasJoiningNodes = false } = {}, work) {
  const context = await (await launch()).newContext({ viewport: { width, height }, colorScheme, reducedMotion, acceptDownloads: true });
  const page = await context.newPage();
  const errors = [];
  page.on("pageerror", (error) => errors.push(error.stack));
  page.on("console", (message) => {
    if (message.type() !== "error") return;
    // Ignore failed requests: a node may be down or reject them, and the page must handle both
    // itself.
    if (/^Failed to load resource/.test(message.text())) return;
    // A node that joins must reject the pages of the members until it has learnt who they are.
    if (hasJoiningNodes && /blocked by CORS policy/.test(message.text())) return;
    errors.push(message.text());
  });
  await page.addInitScript(() => {
    addEventListener("securitypolicyviolation", (event) => console.error(`CSP: ${event.violatedDirective} ${event.blockedURI}`));
  });
  const storeToken = (token) => {
    if (location.protocol.startsWith("http")) sessionStorage["stegcluster.token"] ??= token;
  };
  if (hasToken) await page.addInitScript(storeToken, TOKEN);
  if (isSecure) await page.addInitScript(() => Object.defineProperty(globalThis, "isSecureContext", { value: true }));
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
    ([selector, source, flags]) => new RegExp(source, flags).test(document.querySelector(selector)?.textContent ?? ""),
    [selector, pattern.source, pattern.flags],
    { timeout },
  );
}

export async function assertAccessible(page, what) {
  if (!(await page.evaluate(() => "axe" in globalThis))) await page.evaluate(AXE);
  const { violations } = await page.evaluate(() => axe.run(document, { resultTypes: ["violations"] }));
  const messages = violations.map(({ id, nodes }) => `${id}: ${nodes.map((node) => `${node.target} ${node.failureSummary}`).join("; ")}`);
  assert.deepEqual(messages, [], what);
}

/** Clicks, and returns the download's `name`, `path` and `bytes`. */
export async function download(page, selector) {
  const [file] = await Promise.all([page.waitForEvent("download"), page.click(selector)]);
  return { name: file.suggestedFilename(), path: await file.path(), bytes: await readFile(await file.path()) };
}

/** Chooses an entry of a node's menu, such as "Freeze n1", and confirms it. */
export async function press(page, name, duration_ms) {
  if (!name.startsWith("Crash")) await page.click(`[aria-label="More faults for ${name.split(" ").at(-1)}"]`);
  await page.getByRole("button", { name }).click();
  if (duration_ms !== undefined) await page.selectOption("#confirm-select", duration_ms);
  await page.click("#confirm-yes");
}

/** Waits until all three nodes are healthy, and returns the leader. */
export async function healthyLeader(page) {
  const verdict = await page.waitForFunction(() => /^(n\d) leads\. All 3 nodes healthy/.exec(document.getElementById("banner").textContent)?.[1]);
  return verdict.jsonValue();
}

/** Drops the files or the folders at `paths` on an element, as a file manager does. */
export async function drop(page, selector, ...paths) {
  await page.locator(selector).scrollIntoViewIfNeeded();
  const { x, y } = await page.locator(selector).boundingBox();
  const session = await page.context().newCDPSession(page);
  const drag = { x: x + 20, y: y + 20, data: { items: [], files: paths, dragOperationsMask: 1 } };
  for (const type of ["dragEnter", "dragOver", "drop"]) await session.send("Input.dispatchDragEvent", { type, ...drag });
}

/** Returns true if the browser would ask before it leaves the page. */
export const asksBeforeUnload = (page) => page.evaluate(() => !dispatchEvent(new Event("beforeunload", { cancelable: true })));

/** Returns a letter of `length` characters, which compresses about as well as a real one. */
export function letter(length, alphabet = "etaoinshrdlucmfw") {
  const characters = [...alphabet];
  const random = createHash("shake256", { outputLength: 2 * length + 4000 }).update(alphabet).digest();
  const words = Array.from({ length: 500 }, (_, i) => Array.from(random.subarray(8 * i, 8 * i + 2 + (i % 7)), (byte) => characters[byte % characters.length]).join(""));
  const text = Array.from({ length }, (_, i) => words[Math.floor((random.readUInt16LE(4000 + 2 * i) / 65_536) ** 2 * words.length)]).join(" ");
  return [...text].slice(0, length).join("");
}

/** Returns `text` without as many characters at its end as the `advice` names. */
export function cutAsAdvised(text, advice) {
  const count = Number(advice.match(/is ([\d,]+) characters too long/)[1].replaceAll(",", ""));
  return [...text].slice(0, -count).join("");
}
