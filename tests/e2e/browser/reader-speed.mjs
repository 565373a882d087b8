// Compares the time of an embed in the reader with that of the command, and prints a Markdown table.
// After `make browser-test`: node tests/e2e/browser/reader-speed.mjs BINARY READER PHOTO...
//
// Each embed is the first one of a new Chromium, as a user's is. The memory is the peak of the tab's
// process, with the page itself.

import { execFileSync } from "node:child_process";
import { randomBytes } from "node:crypto";
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { basename, join } from "node:path";
import { pathToFileURL } from "node:url";
import { LAUNCHERS } from "./browsers.mjs";

const RUNS = Number(process.env.RUNS ?? 5);
const PASSPHRASE = "ladder violet oyster mango quartz";
/** The sizes are for 12 megapixels. With `flags`, the command does what the page chooses itself. */
const CASES = [
  { size: 2000, flags: [] },
  { size: 200_000, flags: [] },
  { size: 2000, flags: ["--robust"] },
  { size: 2_000_000, flags: ["--method", "adaptive"] },
  { size: 6_000_000, flags: ["--method", "lsb", "--bits", "2"] },
];

const [binary, reader, ...photos] = process.argv.slice(2);
const dir = mkdtempSync(join(tmpdir(), "reader-speed-"));
const secret = join(dir, "secret");
const key = join(dir, "key");
const median = (values) => values.toSorted((a, b) => a - b)[values.length >> 1];

function commandMs(photo, flags) {
  const started = performance.now();
  execFileSync(binary, ["embed", secret, "--cover", photo, "--passphrase-file", key, "--out", "-", ...flags], { stdio: "ignore" });
  return performance.now() - started;
}

async function inReader(photo, isRobust) {
  const browser = await LAUNCHERS.Chromium();
  const page = await browser.newPage();
  await page.goto(`${pathToFileURL(reader)}#/embed`);
  await page.fill("#new-passphrase", PASSPHRASE);
  await page.check(isRobust ? "#as-photo" : "#as-file");
  await page.setInputFiles("#secret-file", secret);
  await page.setInputFiles("#cover", photo);
  await page.waitForSelector("#fit");
  const needsPng = await page.isVisible("#fit.message");
  if (needsPng) {
    await page.click("#embed");
    await page.waitForSelector("#use-png");
  }
  const ms = await page.evaluate(async (button) => {
    const started = performance.now();
    document.getElementById(button).click();
    await new Promise((done) => new MutationObserver(() => document.getElementById("busy").hidden && done()).observe(document.getElementById("busy"), { attributes: true }));
    return performance.now() - started;
  }, needsPng ? "use-png" : "embed");
  await page.$eval("#preview", (image) => image.decode());
  const { processInfo } = await (await browser.newBrowserCDPSession()).send("SystemInfo.getProcessInfo");
  const peakMiB = ({ id }) => Number(/VmHWM:\s*(\d+)/.exec(readFileSync(`/proc/${id}/status`, "utf8"))[1]) / 1024;
  const mib = Math.max(...processInfo.filter(({ type }) => type === "renderer").map(peakMiB));
  await browser.close();
  return { ms, mib };
}

writeFileSync(key, PASSPHRASE);
console.log("| cover | secret | command | reader | ratio | the reader's memory |\n|---|---|---|---|---|---|");
for (const photo of photos) {
  for (const { size, flags } of CASES) {
    writeFileSync(secret, randomBytes(size));
    const runs = [];
    for (let run = 0; run < RUNS; run += 1) runs.push({ command: commandMs(photo, flags), ...(await inReader(photo, flags.includes("--robust"))) });
    const command = median(runs.map((run) => run.command));
    const page = median(runs.map((run) => run.ms));
    const mib = Math.max(...runs.map((run) => run.mib));
    console.log(`| ${basename(photo)} | ${size} bytes ${flags.join(" ")} | ${(command / 1000).toFixed(2)} s | ${(page / 1000).toFixed(2)} s | ${(page / command).toFixed(1)} | ${mib.toFixed(0)} MiB |`);
  }
}
rmSync(dir, { recursive: true });
