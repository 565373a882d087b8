// Times the reader against `stegcluster extract`, in turns, with a secret of each kind in one photo:
//
//     node tests/e2e/browser/reader.bench.mjs STEGCLUSTER READER PHOTO
//
// Each round opens the page anew, as a receiver would. `make reader-test` installs the packages.

import { execFileSync } from "node:child_process";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { pathToFileURL } from "node:url";
import { LAUNCHERS } from "./browsers.mjs";

const [binary, reader, photo] = process.argv.slice(2);
const PASSPHRASE = "five random words are better";
const KINDS = { "jpeg.jpg": [], "adaptive.png": [], "robust.jpg": ["--robust"] };
const ROUNDS = 3;
/** The page must run its timers at least this often while it extracts. */
const TIMER_GAP_MS_MAX = 500;

const dir = mkdtempSync(join(tmpdir(), "reader-"));
const key = join(dir, "key");
const run = (...words) => execFileSync(binary, [...words, "--passphrase-file", key], { input: "meet at noon", stdio: "pipe" });
const median = (values) => values.toSorted((a, b) => a - b)[values.length >> 1];

function commandMs(image) {
  const started = performance.now();
  run("extract", image, "--out", "-");
  return performance.now() - started;
}

/** Returns the time from the click until the page shows the secret. */
async function readerMs(browser, image) {
  const page = await browser.newPage();
  await page.goto(pathToFileURL(reader).href);
  await page.waitForSelector("#form:not([hidden])");
  await page.setInputFiles("#image", image);
  await page.fill("#passphrase", PASSPHRASE);
  const elapsed = await page.evaluate((gapMsMax) => new Promise((done, fail) => {
    const [result, error] = ["result", "error"].map((id) => document.getElementById(id));
    const started = performance.now();
    let lastTick = started;
    const tick = () => {
      const gapMs = performance.now() - lastTick;
      if (gapMs >= gapMsMax) fail(new Error(`the page ran no timer for ${gapMs} ms`));
      lastTick += gapMs;
    };
    setInterval(tick, 20);
    new MutationObserver(() => {
      tick();
      if (!result.hidden) done(performance.now() - started);
      if (!error.hidden) fail(new Error(error.textContent));
    }).observe(document.body, { attributeFilter: ["hidden"], subtree: true });
    document.getElementById("extract").click();
  }), TIMER_GAP_MS_MAX);
  await page.close();
  return elapsed;
}

writeFileSync(key, PASSPHRASE);
for (const [name, flags] of Object.entries(KINDS)) run("embed", "-", "--cover", photo, "--out", join(dir, name), ...flags);
for (const [browserName, launch] of Object.entries(LAUNCHERS)) {
  const browser = await launch();
  for (const name of Object.keys(KINDS)) {
    const rounds = [];
    for (let i = 0; i < ROUNDS; i += 1) rounds.push({ command: commandMs(join(dir, name)), page: await readerMs(browser, join(dir, name)) });
    const [command, page, ratio] = [(it) => it.command, (it) => it.page, (it) => it.page / it.command].map((value) => median(rounds.map(value)));
    console.log(`${browserName}, ${name}: command ${command.toFixed(0)} ms, reader ${page.toFixed(0)} ms, ratio ${ratio.toFixed(1)}`);
  }
  await browser.close();
}
rmSync(dir, { recursive: true });
