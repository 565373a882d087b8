// The dashboard in a real browser, against real nodes. `make browser-test` runs it.

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { createHash, randomBytes } from "node:crypto";
import { mkdtemp, readdir, readFile, rm, writeFile } from "node:fs/promises";
import { createRequire } from "node:module";
import { tmpdir } from "node:os";
import path from "node:path";
import { after, before, describe, test } from "node:test";
import { Cluster, freePorts, until } from "./cluster.mjs";
import { DOCUMENTED, withNginx } from "./nginx.mjs";
import { close, show, textIs, withPage } from "./page.mjs";

const ASSETS = new URL("../../../assets/", import.meta.url);
const COVER = await readFile(new URL("dandelions.jpg", ASSETS));
const PNG_COVER = await readFile(new URL("astronaut.png", ASSETS));
const AXE = await readFile(createRequire(import.meta.url).resolve("axe-core/axe.min.js"), "utf8");
const VIEWS = ["cluster", "embed", "extract", "mark", "trace", "load", "records"];
const SECRET = Buffer.from("What nobody should see: größer als ein Satz.\n");

const text = (name, buffer = SECRET) => ({ name, mimeType: "text/plain", buffer });
const jpeg = { name: "photo.jpg", mimeType: "image/jpeg", buffer: COVER };
const png = { name: "photo.png", mimeType: "image/png", buffer: PNG_COVER };

/** A white image of 24 bits, as a BMP file. */
function bmp(side) {
  const row = Math.ceil((side * 3) / 4) * 4;
  const file = Buffer.alloc(54 + row * side, 0xff);
  file.fill(0, 0, 54);
  file.write("BM", 0);
  file.writeUInt32LE(file.length, 2);
  file.writeUInt32LE(54, 10);
  file.writeUInt32LE(40, 14);
  file.writeInt32LE(side, 18);
  file.writeInt32LE(side, 22);
  file.writeUInt16LE(1, 26);
  file.writeUInt16LE(24, 28);
  return file;
}

async function assertAccessible(page, what) {
  if (!(await page.evaluate(() => "axe" in globalThis))) await page.evaluate(AXE);
  const { violations } = await page.evaluate(() => axe.run(document, { resultTypes: ["violations"] }));
  const messages = violations.map(({ id, nodes }) => `${id}: ${nodes.map((node) => `${node.target} ${node.failureSummary}`).join("; ")}`);
  assert.deepEqual(messages, [], what);
}

async function restore(cluster, record) {
  const response = await fetch(`${cluster.url("n1")}/admin/records`, { method: "POST", body: JSON.stringify(record) });
  assert.ok(response.ok, await response.text());
}

after(close);

describe("three nodes", () => {
  let cluster;

  before(async () => {
    cluster = await Cluster.start(3, { only: 1, flags: ["--solo-after", "never"] });
    await until("n1 to listen", async () => (await fetch(`${cluster.url("n1")}/healthz`)).ok);
  });

  after(() => cluster.stop());

  test("bootstrap is shown live", async () => {
    await withPage(cluster.url("n1"), {}, async (page) => {
      await textIs(page, "#tile-leader", /^none$/);
      await textIs(page, "#banner", /^No cluster yet.*n2, n3/);
      cluster.run("n2");
      cluster.run("n3");
      await textIs(page, "#tile-leader", /^n[123]$/);
      await textIs(page, "#tile-quorum-more", /^3 of 3 voters up$/);
      await textIs(page, "#banner", /^All 3 nodes healthy/);
      assert.equal(await page.locator("#nodes .pill.good").count(), 3);
      await textIs(page, "#events", /Cluster formed by n1, n2 and n3/);
      // The page must count messages of all nodes: the leader sends heartbeats, the others probes.
      await textIs(page, "#ring-legend", /Heartbeat[\d.]+\/s.*Probe[\d.]+\/s/);
      assert.match(await page.getAttribute("#ring-nodes", "aria-label"), /n[123] leader/);
    });
  });

  test("a file is embedded, shown beside its cover, and extracted", async () => {
    await withPage(cluster.url("n2"), {}, async (page) => {
      await show(page, "embed");
      await page.setInputFiles("#embed-secret input", text("letter.txt"));
      await page.setInputFiles("#embed-cover input", png);
      await textIs(page, "#capacity-text", /of 96\.0 KiB/);
      await page.fill("#embed-pass", "correct horse");
      await textIs(page, "#capacity-text", /of 47\.2 KiB/);
      await page.click("#embed-form button[type=submit]");
      await page.waitForSelector("#embed-result:not([hidden]) #embed-details dd");
      const details = await page.textContent("#embed-details");
      assert.match(details, /adaptive/);
      assert.match(details, /a quorum/);
      assert.match(details, /PSNR\d+\.\d dB/);
      // The page must show the number of changes, and draw them as bright points.
      const changed = details.match(/Changed([\d,]+) of/)[1];
      const note = await page.textContent("#difference-note");
      assert.match(note, /pixels differ/);
      assert.ok(Number(changed.replace(",", "")) > 50, details);
      const lit = await page.$eval("#shown-difference", (canvas) => {
        const { data } = canvas.getContext("2d").getImageData(0, 0, canvas.width, canvas.height);
        let count = 0;
        for (let at = 0; at < data.length; at += 4) count += data[at] > 140 && data[at + 2] < 80;
        return count;
      });
      assert.ok(lit > 50, `${lit} points are lit`);

      const [download] = await Promise.all([page.waitForEvent("download"), page.click("#embed-download")]);
      const image = await readFile(await download.path());
      await show(page, "extract");
      await page.setInputFiles("#extract-image input", { name: "holiday.png", mimeType: "image/png", buffer: image });
      await page.fill("#extract-pass", "correct horse");
      await page.click("#extract-form button[type=submit]");
      await textIs(page, "#extracted-text", /größer als ein Satz/);
      const [extracted] = await Promise.all([page.waitForEvent("download"), page.click("#extracted-download")]);
      assert.deepEqual(await readFile(await extracted.path()), SECRET);

      await page.fill("#extract-pass", "wrong horse");
      await page.click("#extract-form button[type=submit]");
      await textIs(page, "#extract-message", /Could not extract a secret.*passphrase/);
      assert.ok(await page.isVisible("#extract-message"));

      await show(page, "trace");
      await page.setInputFiles("#trace-image input", { name: "holiday.png", mimeType: "image/png", buffer: image });
      await textIs(page, "#trace-verdict", /^Created by this cluster/);
    });
  });

  test("a JPEG stays a JPEG", async () => {
    await withPage(cluster.url("n1"), {}, async (page) => {
      await show(page, "embed");
      await page.setInputFiles("#embed-secret input", text("letter.txt"));
      await textIs(page, "#capacity-text", /No size is safe: this cover is public/);
      await page.setInputFiles("#embed-cover input", jpeg);
      await textIs(page, "#capacity-text", /hard to detect/);
      await page.click("#embed-form button[type=submit]");
      await page.waitForSelector("#embed-result:not([hidden]) #embed-details dd");
      const [download] = await Promise.all([page.waitForEvent("download"), page.click("#embed-download")]);
      assert.match(download.suggestedFilename(), /\.jpg$/);
      assert.equal((await readFile(await download.path())).readUInt16BE(0), 0xffd8);

      // A secret that is too large for the JPEG goes into a PNG, and the page says why.
      await page.setInputFiles("#embed-secret input", text("noise.bin", randomBytes(COVER.length)));
      await page.click("#embed-form button[type=submit]");
      await textIs(page, "#embed-warnings", /The result is a PNG, because /);
      assert.match(await page.getAttribute("#embed-download", "download"), /\.png$/);
    });
  });

  test("a part of a marked copy is traced to its recipient", async () => {
    await withPage(cluster.url("n2"), {}, async (page) => {
      await show(page, "mark");
      await page.click("#mark-form button[type=submit]");
      await textIs(page, "#mark-message", /^Choose an image/);
      await page.setInputFiles("#mark-image input", jpeg);
      await page.click("#mark-form button[type=submit]");
      await textIs(page, "#mark-message", /^Name at least one recipient/);
      await page.fill("#mark-names", "press, legal\n press\n");
      await page.click("#mark-form button[type=submit]");
      await page.waitForSelector("#mark-copies li:nth-child(2)");
      await page.waitForSelector("#mark-message", { state: "hidden" });
      const names = await page.$$eval("#mark-copies a", (links) => links.map((link) => link.download));
      assert.deepEqual(names, ["photo.press.jpg", "photo.legal.jpg"]);
      await textIs(page, "#mark-shown", /^The copy for press$/);
      await page.click("#mark-flip");
      await textIs(page, "#mark-shown", /^The original$/);
      assert.ok((await page.isVisible("#mark-before")) && !(await page.isVisible("#mark-after")));
      await assertAccessible(page, "marked copies");

      const [download] = await Promise.all([page.waitForEvent("download"), page.click("#mark-copies li:nth-child(2) a")]);
      const copy = await readFile(await download.path());
      const leak = async (isRotated) => {
        const part = await page.evaluate(async ([copy, isRotated]) => {
          const bytes = Uint8Array.from(atob(copy), (char) => char.charCodeAt(0));
          const image = await createImageBitmap(new Blob([bytes]));
          const [width, height] = [image.width * 0.7, image.height * 0.8].map(Math.round);
          const canvas = Object.assign(document.createElement("canvas"), isRotated ? { width: height, height: width } : { width, height });
          const context = canvas.getContext("2d");
          if (isRotated) context.setTransform(0, 1, -1, 0, height, 0);
          context.drawImage(image, -image.width * 0.2, -image.height * 0.1);
          return canvas.toDataURL("image/jpeg", 0.8).split(",")[1];
        }, [copy.toString("base64"), isRotated]);
        await page.setInputFiles("#trace-image input", { name: "leaked.jpg", mimeType: "image/jpeg", buffer: Buffer.from(part, "base64") });
      };
      await show(page, "trace");
      await leak(false);
      await textIs(page, "#trace-verdict", /^This is the copy for legal$/);
      assert.match(await page.textContent("#trace-result"), /less than 1 in.*cropped to 5\d %/s);
      await textIs(page, ".traced tbody tr", /^legalnamed/);
      // The outline must show where the part was cut out.
      const [x, y] = (await page.getAttribute(".traced polygon", "points")).split(",").map(Number);
      const { width, height } = await page.$eval(".traced rect", (all) => ({ width: all.width.baseVal.value, height: all.height.baseVal.value }));
      assert.ok(Math.abs(x / width - 0.2) < 0.03 && Math.abs(y / height - 0.1) < 0.03, `${x}, ${y} of ${width} x ${height}`);
      await assertAccessible(page, "a traced image");
      // The outline must keep the copy upright, so the top left corner of the leak is at the bottom.
      await leak(true);
      await textIs(page, ".traced dl", /rotated by 90° to the right(?!, as)/);
      const [left, bottom] = (await page.getAttribute(".traced polygon", "points")).split(",").map(Number);
      assert.ok(Math.abs(left / width - 0.2) < 0.03 && Math.abs(bottom / height - 0.9) < 0.03, `${left}, ${bottom} of ${width} x ${height}`);
      assert.equal(await page.locator(".traced svg > rect:not([transform])").count(), 1);

      await page.setInputFiles("#trace-original input", { name: "white.bmp", mimeType: "image/bmp", buffer: bmp(300) });
      await textIs(page, "#trace-message", /No copy was marked from this original/);
      await page.setInputFiles("#trace-original input", jpeg);
      await page.waitForSelector("#trace-result");
      await textIs(page, "#trace-verdict", /^This is the copy for legal$/);
      await page.click("#trace-original-clear");
      await page.waitForSelector("#trace-original:not(.filled)");

      await page.setInputFiles("#trace-image input", { name: "copy.jpg", mimeType: "image/jpeg", buffer: copy });
      await textIs(page, "#trace-details", /this is the exact file/);
      await page.setInputFiles("#trace-image input", jpeg);
      await textIs(page, "#trace-verdict", /^This is the original, not a copy$/);
      await textIs(page, "#trace-leads", /Not a copy.*photo\.jpg/);
      await page.setInputFiles("#trace-image input", { name: "white.bmp", mimeType: "image/bmp", buffer: bmp(300) });
      await textIs(page, "#trace-verdict", /^Not found$/);
      await page.setInputFiles("#trace-image input", text("notes.txt"));
      await textIs(page, "#trace-message", /Could not trace the image/);
      assert.ok(await page.isVisible("#trace-retry"));
    });
  });

  test("an extracted image is shown, also with the default cover", async () => {
    await withPage(cluster.url("n1"), {}, async (page) => {
      await show(page, "embed");
      const small = await (await fetch(`${cluster.url("n1")}/api/dataset/3`)).arrayBuffer();
      await page.setInputFiles("#embed-secret input", { name: "map.png", mimeType: "image/png", buffer: Buffer.from(small) });
      await textIs(page, "#capacity-text", /KiB/);
      await page.selectOption("#embed-method", "lsb");
      await page.selectOption("#embed-bits", "4");
      await page.click("#embed-form button[type=submit]");
      await page.waitForSelector("#embed-result:not([hidden]) #embed-details dd");
      await page.waitForSelector("#shown-before");
      const [download] = await Promise.all([page.waitForEvent("download"), page.click("#embed-download")]);
      await show(page, "extract");
      await page.setInputFiles("#extract-image input", await download.path());
      await page.click("#extract-form button[type=submit]");
      await page.waitForFunction(() => document.getElementById("extracted-image").naturalWidth === 333);
    });
  });

  test("a directory is an archive to download, and an old passphrase gets a warning", async () => {
    const letters = await mkdtemp(path.join(cluster.dir, "letters-"));
    await writeFile(path.join(letters, "a.txt"), SECRET);
    const image = execFileSync(process.env.STEGCLUSTER, ["embed", "--offline", letters, "--out", "-"], { stdio: "pipe", maxBuffer: Infinity });
    await withPage(cluster.url("n1"), {}, async (page) => {
      await show(page, "extract");
      await page.setInputFiles("#extract-image input", { name: "a.png", mimeType: "image/png", buffer: image });
      await page.click("#extract-form button[type=submit]");
      const [download] = await Promise.all([page.waitForEvent("download"), page.click("#extracted-download")]);
      assert.equal(download.suggestedFilename(), `${path.basename(letters)}.tar`);
      assert.deepEqual(execFileSync("tar", ["xOf", await download.path()]), SECRET);

      const old = await readFile(new URL("../../it/testdata/decomposed.png", import.meta.url));
      await page.setInputFiles("#extract-image input", { name: "old.png", mimeType: "image/png", buffer: old });
      await page.fill("#extract-pass", "caf\u00e9");
      await page.click("#extract-form button[type=submit]");
      await textIs(page, "#extracted-text", /from 0\.1\.0/);
      await textIs(page, "#extract-warnings", /as stegcluster 0\.1\.0 read it/);
    });
  });

  test("the page explains why a file cannot be embedded", async () => {
    await withPage(cluster.url("n3"), {}, async (page) => {
      await show(page, "embed");
      await page.click("#embed-form button[type=submit]");
      await textIs(page, "#embed-message", /Choose a file/);

      await page.setInputFiles("#embed-secret input", text("letter.txt"));
      await page.setInputFiles("#embed-cover input", text("notes.txt"));
      await textIs(page, "#embed-message", /Could not use this cover.*not a readable image/);
      await page.click("#embed-form button[type=submit]");
      await textIs(page, "#embed-message", /Could not embed the file.*n\d reports.*Choose a PNG/);

      await page.setInputFiles("#embed-cover input", { name: "dot.bmp", mimeType: "image/bmp", buffer: bmp(12) });
      // The meter must warn before anything is sent.
      await textIs(page, "#capacity-text", /exceed the capacity/);
      await page.click("#embed-form button[type=submit]");
      await textIs(page, "#embed-message", /Could not embed the file.*holds \d+ bytes.*use a cover of \d+ × \d+ pixels/);

      await show(page, "extract");
      await page.setInputFiles("#extract-image input", png);
      await page.click("#extract-form button[type=submit]");
      await textIs(page, "#extract-message", /Could not extract a secret.*No payload found/);
    });
  });

  test("a retry has the same id, unless another file was dropped", async () => {
    await withPage(cluster.url("n1"), {}, async (page) => {
      await textIs(page, "#live", /^live from n1$/);
      const ids = [];
      await page.route("**/api/embed", (route) => {
        ids.push(route.request().headers()["idempotency-key"]);
        return route.fulfill({ status: 500, json: { error: "the test rejects" } });
      });
      const send = async () => {
        await page.click("#embed-form button[type=submit]");
        await textIs(page, "#embed-message", /[Tt]he test rejects/);
      };
      await show(page, "embed");
      await page.setInputFiles("#embed-secret input", text("letter.txt"));
      await send();
      await send();
      await page.$eval("#embed-secret", (zone) => {
        const dataTransfer = new DataTransfer();
        dataTransfer.items.add(new File(["another"], "dropped.txt"));
        zone.dispatchEvent(new DragEvent("drop", { dataTransfer, bubbles: true, cancelable: true }));
      });
      await textIs(page, "#embed-secret", /dropped\.txt, 7 bytes/);
      await send();
      assert.equal(ids.length, 3);
      assert.equal(ids[0], ids[1]);
      assert.notEqual(ids[1], ids[2]);
    });
  });

  test("the ledger is paged and searched", async () => {
    for (let i = 0; i < 30; i += 1) await fetch(`${cluster.url("n1")}/api/commit`, { method: "POST" });
    const newest = await (await fetch(`${cluster.url("n1")}/api/commit`, { method: "POST", headers: { "Idempotency-Key": "0-new" } })).json();
    const { time, replayed, ...record } = newest;
    await restore(cluster, { ...record, id: "0-old", time_ms: 1000 });
    await withPage(cluster.url("n2"), {}, async (page) => {
      await show(page, "records");
      await page.waitForFunction(() => document.querySelectorAll("#records-table tbody tr").length === 25);
      await textIs(page, "#records-table tbody th", /^0-new$/);
      await page.click("#records-next");
      await textIs(page, "#records-page", /^Page 2$/);
      await page.waitForFunction(() => document.querySelectorAll("#records-table tbody tr").length < 25);
      await page.click("#records-back");
      await textIs(page, "#records-page", /^Page 1$/);
      await page.fill("#records-search", "adaptive");
      await page.waitForFunction(() => document.querySelectorAll("#records-table tbody tr").length === 1);
      await page.click("#records-table tbody button");
      await textIs(page, "#record-details", /adaptive/);
      await page.click("#record-close");
      await page.fill("#records-search", "no-such-record");
      await textIs(page, "#records-table", /Nothing in the ledger matches/);
      // A search must not undo the time filter.
      await page.selectOption("#records-since", "60");
      await page.fill("#records-search", "0-old");
      await textIs(page, "#records-table", /Nothing in the ledger matches “0-old”/);
      await page.selectOption("#records-since", "");
      await page.waitForSelector('#records-table [aria-label="Record 0-old"]');
    });
  });

  test("a killed leader and its successor are shown immediately", async () => {
    const delays = [];
    for (let round = 0; round < 5; round += 1) {
      const { leader_id: leader } = await cluster.healthy("n1");
      const follower = ["n1", "n2", "n3"].find((id) => id !== leader);
      await withPage(cluster.url(follower), {}, async (page) => {
        await textIs(page, "#banner", /^All 3 nodes healthy/);
        await page.evaluate((old) => {
          const tile = document.getElementById("tile-leader");
          new MutationObserver(() => {
            if (tile.textContent !== old && tile.textContent !== "none") globalThis.shown ??= { leader: tile.textContent, at_ms: Date.now() };
          }).observe(tile, { childList: true, characterData: true, subtree: true });
        }, leader);
        await cluster.kill(leader);
        const shown = await (await page.waitForFunction(() => globalThis.shown)).jsonValue();
        await textIs(page, "#events", new RegExp(`${shown.leader} leads`));
        // The time that the page shows for the event.
        const event_ms = await page.$$eval(
          "#events [data-kind=leader_changed]",
          (lines, leader) => Date.parse(lines.find((line) => line.querySelector(".text").textContent === `${leader} leads`).querySelector("time").dateTime),
          shown.leader,
        );
        delays.push(shown.at_ms - event_ms);
        await textIs(page, "#banner", new RegExp(`Not healthy: ${leader}`));
      });
      cluster.run(leader);
      await cluster.healthy(follower);
    }
    delays.sort((a, b) => a - b);
    console.log(`from a new leader's event to the page: median ${delays[2]} ms, of ${delays.join(", ")} ms`);
    // The usual time is much shorter, but this limit must also hold on a busy machine.
    assert.ok(delays[2] < 1000, `${delays}`);
  });

  test("the page keeps working when its node dies, and returns to it later", async () => {
    await cluster.healthy("n1");
    await withPage(cluster.url("n1"), {}, async (page) => {
      await textIs(page, "#live", /^live from n1$/);
      await textIs(page, "#banner", /^All 3 nodes healthy/);
      // The first reconnect gets no response, as behind a firewall. The page must time out.
      await page.route(`${cluster.url("n1")}/cluster/events*`, () => {}, { times: 1 });
      await cluster.kill("n1");
      await textIs(page, "#live", /^live from n[23]$/);
      await textIs(page, "#banner", /n1, which this page came from, does not respond/);
      await textIs(page, "#tile-leader", /^n[23]$/);
      // Embedding still works, through another node.
      await show(page, "embed");
      await page.setInputFiles("#embed-secret input", text("letter.txt"));
      await page.click("#embed-form button[type=submit]");
      await page.waitForSelector("#embed-result:not([hidden]) #embed-details dd");
      assert.match(await page.textContent("#embed-details"), /Created byn[23]/);
      cluster.run("n1");
      await textIs(page, "#live", /^live from n1$/);
      await textIs(page, "#banner", /^All 3 nodes healthy/);
    });
  });

  test("the page reports that all nodes are down, and reconnects", async () => {
    await withPage(cluster.url("n2"), {}, async (page) => {
      await textIs(page, "#banner", /^All 3 nodes healthy/);
      for (const id of ["n1", "n2", "n3"]) await cluster.kill(id);
      await textIs(page, "#live", /^no node responds$/);
      await textIs(page, "#banner", /^No node responds\. This page shows the state at \d\d:/);
      for (const id of ["n1", "n2", "n3"]) cluster.run(id);
      await textIs(page, "#banner", /^All 3 nodes healthy/);
      await textIs(page, "#live", /^live from n2$/);
    });
  });

  test("faults need a confirmation and the token, and a button ends them", async () => {
    await cluster.healthy("n1");
    await withPage(cluster.url("n1"), {}, async (page) => {
      await textIs(page, "#banner", /^All 3 nodes healthy/);
      await show(page, "load");
      // If the user cancels, nothing may happen.
      await page.click('[aria-label="Pause n2"]');
      await page.click("#confirm-no");
      // Confirm, but with a wrong token.
      await page.click('[aria-label="Pause n2"]');
      await page.selectOption("#confirm-select", "");
      await page.click("#confirm-yes");
      await textIs(page, "#token-why", /n\d requires its admin token/);
      const node = (await page.textContent("#token-why")).match(/n\d(?= requires)/)[0];
      await page.fill("#token-input", "x".repeat(43));
      await page.keyboard.press("Enter");
      await textIs(page, "#token-why", /did not accept the token/);
      await page.fill("#token-input", await cluster.adminToken(node));
      await page.keyboard.press("Enter");
      await textIs(page, "#drill-message", /n2/);
      await textIs(page, "#banner", /Fault injected: n2/);
      assert.equal((await fetch(`${cluster.url("n2")}/api/capacity`)).status, 503);
      await page.click('[aria-label="Restore n2"]');
      await textIs(page, "#banner", /^All 3 nodes healthy/);

      // Transfer leadership. The page still has the token.
      const { leader_id: leader } = await cluster.status("n1");
      const next = ["n1", "n2", "n3"].find((id) => id !== leader);
      await page.click(`[aria-label="Make leader ${next}"]`);
      await page.click("#confirm-yes");
      await textIs(page, "#tile-leader", new RegExp(`^${next}$`));
      await show(page, "cluster");
      await textIs(page, "#events", new RegExp(`${leader} transferred leadership to ${next}`));
    });
  });

  test("a load is sent to all nodes and drawn as it runs", async () => {
    await cluster.healthy("n1");
    await withPage(cluster.url("n3"), {}, async (page) => {
      await textIs(page, "#banner", /^All 3 nodes healthy/);
      await show(page, "load");
      const total = async () => (await (await fetch(`${cluster.url("n1")}/api/records?limit=1`)).json()).total;
      const before = await total();
      const ended = page.waitForResponse("**/api/test-runs/*/end");
      await page.selectOption("#bench-mode", "commit");
      await page.fill("#bench-clients", "2");
      await page.fill("#bench-amount", "3");
      await page.click("#bench-start");
      await textIs(page, "#bench-state", /^running$/);
      await textIs(page, "#bench-now", /[1-9]\d* ok, 0 failed/);
      await textIs(page, "#bench-state", /^done$/);
      assert.match(await page.textContent("#bench-details"), /ok, 0 failed.*Latencyp50/);
      assert.ok((await page.$$("#chart-nodes .u-series")).length >= 4, "a line for each node");
      assert.ok((await (await ended).json()).deleted > 0, "the test records are deleted");
      assert.equal(await total(), before);

      // Cancel a second load test, of which all requests fail.
      await page.route("**/api/commit", (route) => route.abort());
      await page.fill("#bench-amount", "60");
      await page.click("#bench-start");
      await textIs(page, "#bench-now", /^0 ok, \d{2,} failed/);
      await page.click("#bench-cancel");
      await textIs(page, "#bench-state", /^cancelled$/);
      assert.match(await page.textContent("#bench-details"), /Longest gap(\d{3} ms|[\d.]+ s) in which/);
    });
  });

  test("all views are accessible, in light and dark", async () => {
    await cluster.healthy("n1");
    for (const [colorScheme, width, height] of [["light", 1440, 900], ["dark", 1440, 900], ["dark", 390, 844]]) {
      await withPage(cluster.url("n1"), { colorScheme, width, height }, async (page) => {
        await textIs(page, "#banner", /^All 3 nodes healthy/);
        for (const view of VIEWS) {
          await show(page, view);
          await assertAccessible(page, `${view}, ${colorScheme}, ${width}`);
        }
      });
    }
  });

  test("no view is wider than a small phone, or goes beyond a wide screen", async () => {
    for (const width of [360, 768, 1920]) {
      await withPage(cluster.url("n3"), { width, height: 800 }, async (page) => {
        await textIs(page, "#banner", /^All 3 nodes healthy/);
        for (const view of VIEWS) {
          await show(page, view);
          const over = await page.evaluate(() => document.documentElement.scrollWidth - document.documentElement.clientWidth);
          assert.equal(over, 0, `${view} at ${width}`);
        }
      });
    }
  });

  test("the keyboard reaches everything, and the theme is kept", async () => {
    await withPage(cluster.url("n1"), {}, async (page) => {
      await page.keyboard.press("Tab");
      assert.equal(await page.evaluate(() => document.activeElement.textContent), "Skip to the content");
      await page.keyboard.press("Enter");
      assert.equal(await page.evaluate(() => document.activeElement.id), "main");
      await page.selectOption("#theme", "dark");
      const dark = await page.evaluate(() => getComputedStyle(document.body).backgroundColor);
      await page.reload();
      assert.equal(await page.evaluate(() => getComputedStyle(document.body).backgroundColor), dark);
      await page.focus('nav a[href="#/extract"]');
      await page.keyboard.press("Enter");
      await page.waitForSelector("#view-extract:not([hidden])");
      // The focus must move to the view's heading, where a screen reader continues.
      assert.match(await page.evaluate(() => document.activeElement.textContent), /^Extract/);
    });
  });

  test("browsers cache and revalidate the page, which has less than 300 kB", async () => {
    const page = await fetch(cluster.url("n1"));
    const tag = page.headers.get("etag");
    let bytes = (await page.text()).length;
    const again = await fetch(cluster.url("n1"), { headers: { "If-None-Match": tag } });
    assert.equal(again.status, 304);
    assert.match(page.headers.get("content-security-policy"), /default-src 'none'; script-src 'self'/);
    const names = new Set();
    await withPage(cluster.url("n1"), {}, async (page) => {
      page.on("response", (response) => names.add(response.url()));
      await page.reload();
      for (const view of VIEWS) {
        await show(page, view);
        // The charts load when they are first shown, so wait for them.
        if (view === "load") await page.waitForSelector("#chart-rate canvas");
      }
    });
    for (const url of names) if (url.includes("/page/")) bytes += (await (await fetch(url)).arrayBuffer()).byteLength;
    console.log(`the page and all that it loads: ${bytes} bytes in ${[...names].filter((url) => url.includes("/page/")).length + 1} files`);
    assert.ok(bytes < 300_000);
  });
});

test("copies are listed by recipient and image, also without crypto.subtle", async (context) => {
  const cluster = await Cluster.start(1);
  context.after(() => cluster.stop());
  await cluster.healthy("n1");
  await withPage(cluster.url("n1"), {}, async (page) => {
    await page.evaluate(() => delete Crypto.prototype.subtle);
    for (const length of [0, 55, 56, 63, 64, 119, 120]) {
      const bytes = randomBytes(length);
      const digest = await page.evaluate(async (bytes) => (await import("./page/sha256.js")).sha256(new Blob([Uint8Array.from(bytes)])), [...bytes]);
      assert.equal(digest, createHash("sha256").update(bytes).digest("hex"));
    }
    await show(page, "trace");
    await page.setInputFiles("#trace-image input", png);
    await textIs(page, "#trace-verdict", /^The ledger is empty$/);
    await show(page, "mark");
    for (const [image, name, title] of [[png, "anna", ""], [png, "bob", "<b>Launch"], [jpeg, "anna", ""]]) {
      await page.setInputFiles("#mark-image input", image);
      await page.fill("#mark-names", name);
      await page.fill("#mark-image-title", title);
      await page.click("#mark-form button[type=submit]");
      await textIs(page, "#mark-copies", new RegExp(`^${name}`));
    }
    const listed = (expected) =>
      page.waitForFunction((expected) => Array.from(document.querySelectorAll("#records-table td.name"), (cell) => cell.textContent).join(" ") === expected, expected);
    await show(page, "records");
    await listed("anna photo.jpg bob <b>Launch anna photo.png");
    await page.setInputFiles("#records-image", png);
    await listed("bob <b>Launch anna photo.png");
    await page.fill("#records-for", "ANNA");
    await listed("anna photo.png");
    await assertAccessible(page, "filtered records");
    await page.setInputFiles("#records-image", text("edited.png"));
    await textIs(page, "#records-table", /Nothing in the ledger matches.*use Trace/);
    await page.click("#records-image-clear");
    await listed("anna photo.jpg anna photo.png");
    await page.fill("#records-for", "");
    await page.fill("#records-search", "launch");
    await listed("bob <b>Launch");
  });
});

describe("batches and formats", () => {
  let cluster;

  before(async () => {
    cluster = await Cluster.start(1);
    await cluster.healthy("n1");
  });

  after(() => cluster.stop());

  const total = async () => (await (await fetch(`${cluster.url("n1")}/api/records?limit=1`)).json()).total;

  async function mark(page, summary) {
    await page.click("#mark-form button[type=submit]");
    await page.waitForSelector("#mark-form:not([inert])");
    assert.match(await page.textContent("#mark-summary"), summary);
  }

  async function download(page, locator) {
    const [file] = await Promise.all([page.waitForEvent("download"), locator.click()]);
    return file.path();
  }

  test("a bad file is listed, and the ZIP holds all other copies", async () => {
    await withPage(cluster.url("n1"), {}, async (page) => {
      page.setDefaultTimeout(90_000);
      await show(page, "mark");
      const before = await total();
      await page.setInputFiles("#mark-image input", [{ ...png, name: "Grün:1.png" }, text("notes.jpg"), { name: "grün\\1.dat", mimeType: "application/octet-stream", buffer: PNG_COVER }]);
      await page.fill("#mark-names", "a/b, 李");
      await mark(page, /^Marked 4 of 6 copies\. 2 failed\./);
      assert.equal(await page.locator("#mark-failures li").count(), 1);
      await textIs(page, "#mark-failures", /^Could not mark notes\.jpg for a\/b and 李\. n1 reports/);
      assert.equal(await page.locator("#mark-copies .pill", { hasText: /^(strong|weak) watermark$/ }).count(), 4);
      await assertAccessible(page, "a batch");

      await mark(page, /^Marked 4 of 6 copies/);
      assert.equal(await total(), before + 4, "a second press makes no records");

      const names = await page.$$eval("#mark-copies a", (links) => links.map((link) => link.download));
      assert.deepEqual(names, ["Grün_1.a_b.png", "Grün_1.李.png", "grün_1.a_b-2.png", "grün_1.李-2.png"]);
      // Python checks each entry's CRC-32 while it extracts.
      const dir = path.join(cluster.dir, "unzipped");
      execFileSync("python3", ["-X", "utf8", "-m", "zipfile", "-e", await download(page, page.locator("#mark-zip")), dir]);
      assert.deepEqual((await readdir(dir)).sort(), [...names].sort());
      for (const [i, name] of names.entries()) {
        const single = await readFile(await download(page, page.locator("#mark-copies a").nth(i)));
        assert.ok(single.equals(await readFile(path.join(dir, name))), name);
      }
    });
  });

  test("a dropped batch stops if the cluster is unreachable or rejects the token", async () => {
    await withPage(cluster.url("n1"), {}, async (page) => {
      await show(page, "mark");
      await page.$eval("#mark-image", (zone) => {
        const dataTransfer = new DataTransfer();
        for (const name of ["a.png", "b.png"]) dataTransfer.items.add(new File(["x"], name));
        zone.dispatchEvent(new DragEvent("drop", { dataTransfer, bubbles: true, cancelable: true }));
      });
      await textIs(page, "#mark-image", /2 files, 2 bytes/);
      await page.fill("#mark-names", "anna");
      const ids = [];
      await page.route("**/api/mark", (route) => {
        ids.push(route.request().headers()["idempotency-key"]);
        return ids.length === 1 ? route.abort() : route.fulfill({ status: 403, json: { error: "wrong role", code: "forbidden" } });
      });
      for (const reason of [/connection failed/, /Wrong role/]) {
        await mark(page, /^Marked 0 of 2 copies\. Stopped with 2 left/);
        await textIs(page, "#mark-message", reason);
      }
      assert.deepEqual(ids, [ids[0], ids[0]]);
    });
  });

  test("the options reach the node, and a change makes a new record", async () => {
    await withPage(cluster.url("n1"), {}, async (page) => {
      await show(page, "mark");
      await page.evaluate(() => {
        const send = fetch;
        globalThis.fetch = (url, init) => {
          if (url.endsWith("/api/mark")) globalThis.fields = [...init.body].filter(([name]) => name !== "file").join(" ");
          return send(url, init);
        };
      });
      const before = await total();
      await page.setInputFiles("#mark-image input", png);
      await page.fill("#mark-names", "anna");
      await mark(page, /^Marked 1 of 1 copy\./);
      assert.equal(await page.evaluate(() => fields), "for,anna");
      assert.ok(await page.isHidden("#mark-zip"));
      await page.selectOption("#mark-format", "webp");
      await page.selectOption("#mark-background", "white");
      await page.check("[name=keep_metadata]");
      await mark(page, /^Marked 1 of 1 copy\./);
      assert.equal(await page.evaluate(() => fields), "for,anna format,webp background,white keep_metadata,true");
      assert.equal(await page.getAttribute("#mark-copies a", "download"), "photo.anna.webp");
      assert.equal(await total(), before + 2);
    });
  });

  test("warnings are shown, also if the browser cannot show the original", async () => {
    const form = new FormData();
    form.set("file", new Blob([PNG_COVER]));
    form.set("for", "anna");
    const marked = await (await fetch(`${cluster.url("n1")}/api/mark`, { method: "POST", body: form, headers: { Accept: "application/json" } })).json();
    const { record } = marked;
    const traced = { match: "mark", sha256: "0".repeat(64), records: [record], leads: [], images: [], file_record: { ...record, mark: undefined, method: "lsb" }, warnings: ["only one frame was searched"] };
    const heic = { name: "phone.heic", mimeType: "image/heic", buffer: SECRET };
    await withPage(cluster.url("n1"), {}, async (page) => {
      await page.route("**/api/mark", (route) => route.fulfill({ json: { ...marked, robustness: "weak", warnings: ["the watermark is weak"] } }));
      await page.route("**/api/trace*", (route) => route.fulfill({ json: traced }));
      assert.equal(await page.locator("input[accept]").count(), 0);
      await show(page, "mark");
      await page.setInputFiles("#mark-image input", heic);
      await page.fill("#mark-names", "anna");
      await mark(page, /^Marked 1 of 1 copy\. 1 has a weak watermark\. 1 has a warning\.$/);
      await textIs(page, "#mark-copies", /weak watermark.*The watermark is weak\./);
      await page.waitForSelector("#mark-no-original");
      assert.ok((await page.isHidden("#mark-flip")) && (await page.isHidden("#mark-image img")) && (await page.isVisible("#mark-after")));

      await show(page, "trace");
      await page.setInputFiles("#trace-image input", heic);
      await textIs(page, "#trace-warnings", /^Only one frame was searched\.$/);
      await textIs(page, "#trace-records", /^This exact file: Created with the method lsb/);
    });
  });

  test("a trace shows every name, and labels what is not proved", async () => {
    const copy = (name, parents) => ({ id: name, time_ms: 0, node: "n1", method: "mark", mark: { id: `${name}-mark`, for: name, title: "photo.png", parents } });
    const score = (name, fingerprint, more) => ({ record: name, for: name, fingerprint, pattern: 2 * fingerprint, named: fingerprint > 4, ...more });
    const view = { part: 1, scale: 0.5, degrees: 0, mirrored: false, aspect: 1 };
    const scores = [score("anna", 21), score("<b>bob", 4.5, { chance_if_forged: 1e-4 }), score("carl", 0.3)];
    const image = { title: "photo.png", detection: "blind", view, similarity: 0.97, copies: 3, threshold: 6.5, confirmation_threshold: 3.7, scores };
    const forgery = { kind: "forgery", record: copy("dora"), message: "the watermark is in the wrong image" };
    const nothing = { sha256: "0".repeat(64), records: [], leads: [forgery], images: [], warnings: [] };
    const responses = [
      { ...nothing, match: "mark", chance: 1e-12, records: [copy("anna"), copy("<b>bob", [{ id: "anna-mark" }])], images: [image] },
      { ...nothing, match: "forgery" },
    ];
    await withPage(cluster.url("n1"), { width: 400 }, async (page) => {
      await page.route("**/api/trace*", (route) => route.fulfill({ json: responses.shift() }));
      await show(page, "trace");
      await page.setInputFiles("#trace-image input", png);
      await textIs(page, "#trace-verdict", /^This comes from the copies for anna and <b>bob$/);
      await textIs(page, "#trace-records", /The copy for anna, marked again for <b>bob/);
      await textIs(page, "#trace-warnings", /forged, the chance for <b>bob is less than 1 in 10,000\. Add the original/);
      await textIs(page, ".traced tbody", /^annanamed21\.042\.0.*carlnot named0\.30\.6$/);
      await assertAccessible(page, "a chain with a lead");
      assert.ok(await page.evaluate(() => document.documentElement.scrollWidth <= innerWidth));

      await page.setInputFiles("#trace-original input", png);
      await textIs(page, "#trace-verdict", /^Probably a forgery$/);
      await textIs(page, "#trace-leads", /^Probable forgery.*No evidence against the recipient/);
      assert.equal(await page.locator(".traced, #trace-records li").count(), 0);
    });
  });

  test("no ZIP is written beyond the format's limits", async () => {
    await withPage(cluster.url("n1"), {}, async (page) => {
      const zip = (count, size) => page.evaluate(async ([count, size]) => (await import("./page/zip.js")).zip(Array(count).fill({ name: "a", blob: { size } })), [count, size]);
      await assert.rejects(zip(65_535, 0), /fewer than 65,535 files/);
      await assert.rejects(zip(2, 2 ** 31 - 50), /less than 4 GiB/);
    });
  });
});

test("a node with tokens requires one, and each token allows its role", async () => {
  const [monitor, embedder] = ["m".repeat(43), "e".repeat(43)];
  const dir = await mkdtemp(path.join(tmpdir(), "stegcluster-tokens-"));
  const file = path.join(dir, "tokens");
  await writeFile(file, `monitor viewer ${monitor}\nembed worker ${embedder}\n`, { mode: 0o600 });
  const cluster = await Cluster.start(1, { flags: ["--tokens", file] });
  try {
    await until("the node to listen", async () => (await fetch(`${cluster.url("n1")}/healthz`)).ok);
    assert.equal((await fetch(`${cluster.url("n1")}/cluster/status`)).status, 401);
    await withPage(cluster.url("n1"), {}, async (page) => {
      await textIs(page, "#token-why", /requires an access token/);
      await page.click("#token-cancel");
      await page.click("#enter-token");
      await page.fill("#token-input", monitor);
      await page.keyboard.press("Enter");
      await textIs(page, "#tile-leader", /^n1$/);
      await show(page, "records");
      await textIs(page, "#records-message", /has the role monitor/);
      await show(page, "embed");
      await page.setInputFiles("#embed-secret input", text("letter.txt"));
      await page.click("#embed-form button[type=submit]");
      await textIs(page, "#embed-message", /Could not embed the file.*Enter a token with enough rights/);
      await page.click("#forget-token");
      await page.click("#embed-form button[type=submit]");
      await page.fill("#token-input", embedder);
      await page.keyboard.press("Enter");
      await page.waitForSelector("#embed-result:not([hidden]) #embed-details dd");
    });
  } finally {
    await cluster.stop();
    await rm(dir, { recursive: true, force: true });
  }
});

describe("behind nginx", () => {
  let cluster, port;

  before(async () => {
    [port] = await freePorts(1);
    cluster = await Cluster.start(3, { flags: ["--set", `public_url=http://steg.example.com:${port}/steg/`] });
    for (const id of cluster.nodes.keys()) await cluster.healthy(id);
  });

  after(() => cluster.stop());

  async function embed(page, cover) {
    await show(page, "embed");
    await page.setInputFiles("#embed-secret input", text("letter.txt"));
    await page.setInputFiles("#embed-cover input", cover);
    const [response] = await Promise.all([page.waitForResponse(/api\/embed/), page.click("#embed-form button[type=submit]")]);
    assert.equal(response.status(), 200);
    await textIs(page, "#embed-details", /a quorum/);
  }

  test("a bare proxy_pass serves the dashboard, but no foreign page", async () => {
    const site = "server { listen 80; location /steg/ { proxy_pass http://10.0.0.1:8081/; } location / { default_type text/html; return 200 x; } }";
    const url = `http://other.example.com:${port}/steg/`;
    await withNginx(cluster, site, port, () =>
      withPage(url, {}, async (page) => {
        await textIs(page, "#banner", /^All 3 nodes healthy/);
        await embed(page, png);
        const foreign = await page.context().newPage();
        await foreign.goto(`http://evil.example.com:${port}/`);
        const request = { method: "POST", headers: { "X-Requested-With": "stegcluster", "Idempotency-Key": "forged" } };
        await assert.rejects(foreign.evaluate((args) => fetch(...args), [`${url}api/commit`, request]));
        assert.equal((await fetch(`${cluster.url("n1")}/api/records/forged`)).status, 404);
      }),
    );
  });

  test("the documented configuration locks out admin requests and unknown names", async () => {
    await withNginx(cluster, DOCUMENTED, port, async () => {
      const post = async (path, headers) => (await fetch(`http://127.0.0.1:${port}/steg/${path}`, { method: "POST", headers })).status;
      const own = { Origin: `http://steg.example.com:${port}` };
      assert.equal(await post("api/commit", own), 200);
      assert.equal(await post("api/commit", { Origin: "http://evil.example.com" }), 403);
      for (const headers of [{}, own]) assert.match(String(await post("admin/restore", headers)), /^40[13]$/);
      await withPage(`http://evil.example.com:${port}/steg/`, {}, (page) => textIs(page, "body", /set public_url/));
    });
  });

  test("the documented configuration serves the whole dashboard, also when its node dies", async () => {
    const url = `http://steg.example.com:${port}/steg`;
    await withNginx(cluster, DOCUMENTED, port, () =>
      withPage("about:blank", {}, async (page) => {
        const urls = [];
        page.on("request", (request) => urls.push(request.url()));
        await page.goto(url);
        await textIs(page, "#banner", /^All 3 nodes healthy/);
        await textIs(page, "#unreached", /only the messages of n\d/);
        const home = (await page.textContent("#unreached")).match(/n\d/)[0];
        // This cover is larger than nginx's default limit.
        await embed(page, { name: "large.bmp", mimeType: "image/bmp", buffer: bmp(800) });

        await show(page, "load");
        const { leader_id } = await cluster.status(home);
        const next = [...cluster.nodes.keys()].find((id) => id !== leader_id);
        await page.click(`[aria-label="Make leader ${next}"]`);
        await page.click("#confirm-yes");
        await page.fill("#token-input", await cluster.adminToken(home));
        await page.keyboard.press("Enter");
        await textIs(page, "#drill-message", new RegExp(`transferred leadership to ${next}`));

        await cluster.kill(home);
        await show(page, "cluster");
        await textIs(page, "#tile-quorum-more", /^2 of 3 voters up$/);
        await embed(page, png);
        urls.push(...(await page.$$eval("a[href]", (links) => links.map((link) => link.href))));
        assert.deepEqual(urls.filter((other) => other.startsWith("http") && !other.startsWith(url)), []);
      }),
    );
  });
});
