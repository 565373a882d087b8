// The dashboard on three simulated laptops, with the guide's addresses. `run.sh` starts this file
// in a network namespace of its own. That namespace is laptop 2, on which the browser runs.

import assert from "node:assert/strict";
import { execFileSync, spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtemp, readFile, rm, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import path from "node:path";
import { after, before, beforeEach, test } from "node:test";
import { fileURLToPath } from "node:url";
import { until } from "./cluster.mjs";
import { assertAccessible, close, download, healthyLeader, press, show, textIs, withPage } from "./page.mjs";

const ADDRESSES = { n1: "172.20.10.2", n2: "172.20.10.3", n3: "172.20.10.4" };
const PEERS = Object.entries(ADDRESSES).map(([id, ip]) => `${id}=${ip}`).join(",");
const PHOTO = fileURLToPath(new URL("../../../assets/dandelions.jpg", import.meta.url));
const url = (id) => `http://${ADDRESSES[id]}:8081`;

const dir = await mkdtemp(path.join(tmpdir(), "stegcluster-laptops-"));
const processes = new Map();

const ip = (line) => execFileSync("ip", line.split(" "));
const environment = (id) => ({ ...process.env, HOME: path.join(dir, id) });
/** Runs a command on laptop 2. */
const stegcluster = (...args) => execFileSync(process.env.STEGCLUSTER, args, { env: environment("n2"), stdio: "pipe" });
const ownToken = async () => (await readFile(path.join(dir, "n2/.local/share/stegcluster/node/admin.token"), "utf8")).trim();
const isRunning = (child) => child?.exitCode === null && child.signalCode === null;

function serve(id) {
  const line = [process.env.STEGCLUSTER, "serve", "--id", id, "--peers", PEERS];
  const [program, ...args] = id === "n2" ? line : ["ip", "netns", "exec", id, ...line];
  processes.set(id, spawn(program, args, { env: environment(id), stdio: "ignore" }));
}

before(async () => {
  // Chromium cancels its requests when an address appears, as one for IPv6 does after a second.
  await writeFile("/proc/sys/net/ipv6/conf/default/disable_ipv6", "1").catch(() => {});
  for (const line of ["link set lo up", "link add hotspot up type bridge", `address add ${ADDRESSES.n2}/28 dev hotspot`]) ip(line);
  for (const id of ["n1", "n3"]) {
    ip(`netns add ${id}`);
    ip(`link add to-${id} up master hotspot type veth peer name eth0 netns ${id}`);
    for (const line of ["link set lo up", "link set eth0 up", `address add ${ADDRESSES[id]}/28 dev eth0`]) ip(`-n ${id} ${line}`);
  }
});

// Each test begins with three healthy nodes, of which n1 leads.
beforeEach(async () => {
  for (const id of Object.keys(ADDRESSES)) if (!isRunning(processes.get(id))) serve(id);
  await until("n1 to lead a healthy cluster", () => {
    const { leader_id } = JSON.parse(stegcluster("status", "--json"));
    if (leader_id !== "n1") stegcluster("transfer-leader", "--to", "n1");
    return leader_id === "n1";
  });
});

after(async () => {
  await close();
  for (const child of processes.values()) {
    if (!isRunning(child)) continue;
    child.kill("SIGKILL");
    await once(child, "exit");
  }
  await rm(dir, { recursive: true, force: true });
});

test("another machine's dashboard takes no secret, and leads to the reader if its node has one", async () => {
  await withPage("about:blank", { width: 390, height: 800 }, async (page) => {
    const uploads = [];
    page.on("request", (request) => request.method() === "GET" || uploads.push(request.url()));
    await page.goto(url("n1"));
    await healthyLeader(page);
    for (const view of ["extract", "embed"]) {
      await show(page, view);
      await page.waitForSelector(`#view-${view} .if-unencrypted`);
      // A browser may fill in even a hidden form.
      for (const input of await page.locator(`#${view}-form input[type=file]`).all()) await input.setInputFiles(PHOTO);
      await page.$eval(`#${view}-form`, (form) => form.requestSubmit());
      assert.equal(await page.locator("form:visible").count(), 0, view);
    }
    await assertAccessible(page, "a page without forms");
    const hasReader = (await fetch(`${url("n1")}/page/stegcluster-reader.html`, { method: "HEAD" })).ok;
    const link = page.getByRole("link", { name: "Hide a file on this device" });
    assert.equal(await link.isVisible(), hasReader);
    assert.equal(await page.getByText("stegcluster embed").isVisible(), !hasReader);
    assert.deepEqual(uploads, []);
  });
});

test("the guide's demonstration: kill n1, continue on the own node, embed, extract, and watch the replay", async () => {
  await withPage(`${url("n1")}/#/embed`, {}, async (page) => {
    await healthyLeader(page);
    stegcluster("kill-leader");
    await textIs(page, "#banner", /^n[23] leads\. n1, which served this page, does not respond\. If one more node fails, the cluster cannot store new records\.Continue on n2Continue on n3$/);
    assert.equal((await page.innerText("body")).match(/does not respond/g).length, 1);
    assert.ok(await page.isDisabled("#embed-form button[type=submit]"));
    await assertAccessible(page, "a page whose node is gone");

    // No other view needs the dead node to be shown, or complains about it.
    for (const view of ["records", "load", "cluster", "extract"]) {
      await show(page, view);
      assert.equal(await page.locator(".message.bad:visible, #records-outcome *").count(), 0, view);
    }
    await page.getByRole("link", { name: "Continue on n2" }).click();
    await page.waitForURL(`${url("n2")}/#/extract`);
    // This address is the browser's own machine, so nothing crosses the network.
    await show(page, "embed");
    await page.fill("#embed-text", "meet at noon");
    const passphrase = await page.inputValue("#embed-pass");
    await page.click("#embed-form button[type=submit]");
    const image = await download(page, "#embed-download");
    assert.doesNotMatch(await page.innerText("body"), /not encrypted/);
    await show(page, "extract");
    await page.setInputFiles("#extract-image input", { name: image.name, mimeType: "image/png", buffer: image.bytes });
    await page.fill("#extract-pass", passphrase);
    await page.click("#extract-form button[type=submit]");
    await textIs(page, "#extracted-text", /^meet at noon$/);

    await show(page, "cluster");
    await textIs(page, "#banner", /^n[23] leads\. n1 is down\./);
    await textIs(page, "#replay-picture", /Elected after/);
    await page.click("#replay-next");
    await textIs(page, "#replay-sentence", /^n1 crashes/);
  });
});

test("a node that the page crashes comes back, even the page's own", async () => {
  await withPage(`http://127.0.0.1:8081/#token=${await ownToken()}`, { hasToken: false }, async (page) => {
    await healthyLeader(page);
    await press(page, "Crash n1");
    await textIs(page, "#banner", /n1 is down/);
    assert.equal(await page.getByRole("button", { name: "Restore n1" }).count(), 0);
    await healthyLeader(page);

    await press(page, "Crash n2");
    await textIs(page, "#banner", /n2, which served this page, does not respond.*Continue on n1Continue on n3$/);
    await healthyLeader(page);
    await page.getByRole("button", { name: "Crash n2" }).waitFor();
    assert.equal(await page.locator("#banner a, .message.bad:visible").count(), 0);
  });
});

test("a visitor gets no form that would fail, but a link to the own node", async () => {
  await withPage(url("n1"), { hasToken: false }, async (page) => {
    await healthyLeader(page);
    assert.equal(await page.locator(".faults:visible").count(), 0);
    for (const view of ["records", "trace", "mark"]) {
      await show(page, view);
      assert.equal(await page.locator("form:visible, .message.bad:visible").count(), 0, view);
      assert.equal(await page.getByRole("link", { name: "Open the page of n2" }).getAttribute("href"), `http://127.0.0.1:8081/#/${view}`);
    }
    await assertAccessible(page, "a visitor's page");
    await page.getByRole("link", { name: "Open the page of n2" }).click();
    await page.waitForURL("http://127.0.0.1:8081/#/mark");
    await textIs(page, "#view-mark .if-needs-token", /stegcluster status/);
    await page.evaluate((token) => (location.hash = `#token=${token}`), await ownToken());
    await page.fill("#mark-names", "anna");
    await textIs(page, "#mark-list", /^1 recipient/);
    assert.doesNotMatch(await page.innerText("body"), /not encrypted/);
  });
});
