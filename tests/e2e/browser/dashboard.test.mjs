// The dashboard in a real browser, against real nodes. `make browser-test` runs it.

import assert from "node:assert/strict";
import { execFileSync, spawn } from "node:child_process";
import { createHash, randomBytes } from "node:crypto";
import { once } from "node:events";
import { mkdir, mkdtemp, readFile, rm, writeFile } from "node:fs/promises";
import { createServer } from "node:http";
import { tmpdir } from "node:os";
import path from "node:path";
import { after, before, describe, test } from "node:test";
import { Cluster, fetchAsOwner, freePorts, startLocalCluster, until } from "./cluster.mjs";
import { DOCUMENTED, withNginx } from "./nginx.mjs";
import { asksBeforeUnload, assertAccessible, close, cutAsAdvised, download, drop, healthyLeader, letter, press, show, textIs, withPage } from "./page.mjs";

const ASSETS = new URL("../../../assets/", import.meta.url);
const COVER = await readFile(new URL("dandelions.jpg", ASSETS));
const PNG_COVER = await readFile(new URL("astronaut.png", ASSETS));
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

const UNZIP = `
import base64, io, json, sys, zipfile
archive = zipfile.ZipFile(io.BytesIO(sys.stdin.buffer.read()))
print(json.dumps([[name, base64.b64encode(archive.read(name)).decode()] for name in archive.namelist()]))`;

/** Returns the files of a ZIP by name. Python checks each CRC-32. */
function unzip(bytes) {
  const entries = JSON.parse(execFileSync("python3", ["-c", UNZIP], { input: bytes, maxBuffer: Infinity }));
  return new Map(entries.map(([name, content]) => [name, Buffer.from(content, "base64")]));
}

async function restore(cluster, record) {
  const headers = { Authorization: `Bearer ${await cluster.adminToken("n1")}` };
  const response = await fetch(`${cluster.url("n1")}/admin/backup/restore`, { method: "POST", headers, body: JSON.stringify(record) });
  assert.ok(response.ok, await response.text());
}

const UNTIL_RESTORED = "";

/** Returns true if the page has no scroll bar, and no part of it needs one. */
const fitsWindow = (page) =>
  page.evaluate(() => [document.documentElement, ...document.querySelectorAll(".scroll")].every((part) => part.scrollHeight <= part.clientHeight && part.scrollWidth <= part.clientWidth));

after(close);

/** Gives the open prompt a wrong token, and one in curly quotes. Each must get a new prompt. */
async function enterBadTokens(page) {
  for (const [token, refusal] of [["x".repeat(43), /^The node did not accept the token/], [`\u201c${"x".repeat(43)}\u201d`, /^That is not a token/]]) {
    await page.fill("#token-input", token);
    await page.keyboard.press("Enter");
    await textIs(page, "#token-dialog[open] #token-why", refusal);
  }
}

describe("three nodes", () => {
  let cluster;

  before(async () => {
    cluster = await Cluster.start(3, { only: 1, flags: ["--solo-after", "never"] });
    await until("n1 to listen", async () => (await fetch(`${cluster.url("n1")}/healthz`)).ok);
  });

  after(() => cluster.stop());

  test("bootstrap is shown live", async () => {
    await withPage(cluster.url("n1"), {}, async (page) => {
      await textIs(page, "#banner", /^No cluster yet\. n2 and n3 are down\. The cluster has not formed yet/);
      cluster.run("n2");
      cluster.run("n3");
      const leader = await healthyLeader(page);
      assert.equal(await page.locator("#nodes .pill.good").count(), 3);
      await textIs(page, `#nodes [data-node=${leader}]`, /Leaderhealthy/);
      await page.waitForSelector(`.ring-node.leader[data-node=${leader}]`);
      // The page must show messages of all nodes: the leader sends heartbeats, the others probes.
      await until("both kinds of message", async () => /Heartbeat.*Probe/s.test(await page.innerText("#ring-legend")));
      assert.doesNotMatch(await page.innerText("#ring-legend"), /Snapshot/);
      assert.ok(await page.isHidden(".top .if-temporary"));
    });
  });

  test("a file is embedded, shown beside its cover, and extracted", async () => {
    await withPage(cluster.url("n2"), {}, async (page) => {
      await show(page, "embed");
      await page.setInputFiles("#embed-secret input", text("letter.txt"));
      await page.setInputFiles("#embed-cover input", png);
      assert.match(await page.inputValue("#embed-pass"), /^[a-z]{6}( [a-z]{6}){3}$/);
      await page.fill("#embed-pass", "");
      await textIs(page, "#capacity-text", /of 95\.8 KiB/);
      await page.fill("#embed-pass", "correct horse");
      await textIs(page, "#capacity-text", /of 47\.2 KiB/);
      await page.click("#embed-form button[type=submit]");
      await page.waitForSelector("#embed-download");
      const details = await page.textContent("#embed-outcome dl");
      assert.match(details, /adaptive/);
      assert.match(details, /^Record[0-9a-f-]{36}/);
      // The page must show the number of changes, and draw them as bright points.
      const caption = await page.textContent("figure:has(#shown-difference) figcaption");
      assert.match(caption, /PSNR: \d+\.\d dB/);
      assert.ok(Number(caption.match(/^([\d,]+) of/)[1].replace(",", "")) > 50, caption);
      assert.ok(await page.isVisible("#shown-before"));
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
      await textIs(page, "#extract-outcome .message.bad", /Could not extract a secret.*passphrase.*marked copy, the Trace view/s);
      assert.ok(await page.isVisible("#extract-outcome .message.bad"));

      await show(page, "trace");
      await page.setInputFiles("#trace-image input", { name: "holiday.png", mimeType: "image/png", buffer: image });
      await textIs(page, ".traced .verdict", /^Created by this cluster/);
    });
  });

  test("the Embed form uploads a cover once for each test of its capacity, and checks the size at once", async () => {
    await withPage(`${cluster.url("n1")}/#/embed`, {}, async (page) => {
      await page.evaluate(() => {
        const send = fetch;
        globalThis.uploaded = [];
        globalThis.fetch = (url, init) => {
          if (init?.body instanceof FormData) globalThis.uploaded.push(...[...init.body.values()].filter((value) => value.size > 1000).map((file) => file.name));
          return send(url, init);
        };
      });
      await page.setInputFiles("#embed-cover input", jpeg);
      await textIs(page, "#capacity-text", /The cover holds/);
      await page.fill("#embed-text", "noon");
      await page.click("#embed-generate");
      await page.check("#embed-messenger");
      await page.setInputFiles("#embed-secret input", text("18k.bin", randomBytes(18_000)));
      await textIs(page, "#capacity-text", /too large: through a messenger.*No, I send it in a ZIP file/);
      await page.fill("#embed-text", "noon");
      await page.getByLabel("No, I send it in a ZIP file").check();
      await page.click("#embed-form button[type=submit]");
      await page.waitForSelector("#shown-difference");
      assert.deepEqual(await page.evaluate(() => globalThis.uploaded), ["photo.jpg", "photo.jpg", "photo.jpg"]);

      await page.check("#embed-messenger");
      await page.setInputFiles("#embed-cover input", { name: "broken.jpg", mimeType: "image/jpeg", buffer: Buffer.alloc(2000) });
      for (const typed of ["a", "ab", "abc"]) {
        await textIs(page, "#capacity-text", /use this cover/);
        await page.fill("#embed-text", typed);
      }
      assert.deepEqual(await page.evaluate(() => globalThis.uploaded.slice(3)), ["broken.jpg"]);
    });
  });

  test("a tab takes little of the network, but shows a single write and a silent node soon", async () => {
    const MEASURED_S = 6;
    await withPage(`${cluster.url("n1")}/#/cluster`, {}, async (page) => {
      const leader = await healthyLeader(page);
      const session = await page.context().newCDPSession(page);
      await session.send("Network.enable");
      await page.reload();
      await healthyLeader(page);
      let received = 0;
      session.on("Network.dataReceived", ({ dataLength }) => (received += dataLength));
      const commit = () => fetch(`${cluster.url("n1")}/api/commit`, { method: "POST", headers: { "X-Test-Run": "tab" } });
      const mbitDuring = async (work) => {
        const [before, started] = [received, Date.now()];
        while (Date.now() - started < MEASURED_S * 1000) await work();
        return ((received - before) * 8) / (Date.now() - started) / 1000;
      };
      const idle = await mbitDuring(() => page.waitForTimeout(100));
      assert.ok(idle > 0 && idle < 0.13, `${idle} Mbit/s while idle`);

      const lastIndex = Number(await page.textContent("#log-indexes > :last-child"));
      await commit();
      await textIs(page, "#log-indexes", new RegExp(`${lastIndex + 1}`));
      const loaded = await mbitDuring(commit);
      assert.ok(loaded < 0.22, `${loaded} Mbit/s under load`);

      const follower = leader === "n3" ? "n2" : "n3";
      cluster.nodes.get(follower).process.kill("SIGSTOP");
      try {
        await textIs(page, "#banner", new RegExp(`${follower} is down`));
      } finally {
        cluster.nodes.get(follower).process.kill("SIGCONT");
      }
      await healthyLeader(page);
    });
  });

  test("a JPEG stays a JPEG", async () => {
    await withPage(cluster.url("n1"), {}, async (page) => {
      await show(page, "embed");
      await page.setInputFiles("#embed-secret input", text("letter.txt"));
      await textIs(page, "#capacity-text", /No size is safe from detection: this cover is public/);
      await page.setInputFiles("#embed-cover input", jpeg);
      await textIs(page, "#capacity-text", /hard to detect/);
      await page.click("#embed-form button[type=submit]");
      await page.waitForSelector("#embed-download");
      const [download] = await Promise.all([page.waitForEvent("download"), page.click("#embed-download")]);
      assert.equal(download.suggestedFilename(), "image.jpg");
      assert.match(await page.innerText("#embed-advice"), /ZIP file/);
      assert.equal((await readFile(await download.path())).readUInt16BE(0), 0xffd8);

      // A secret that is too large for the JPEG goes into a PNG, and the page says why.
      await page.fill("#embed-pass", "");
      await page.setInputFiles("#embed-secret input", text("noise.bin", randomBytes(COVER.length)));
      await page.click("#embed-form button[type=submit]");
      await textIs(page, "#embed-outcome", /The result is a PNG, because /);
      assert.equal(await page.getAttribute("#embed-download", "download"), "image.png");
    });
  });

  test("a robust secret needs a strong passphrase, and a button generates one", async () => {
    await withPage(cluster.url("n1"), {}, async (page) => {
      await show(page, "embed");
      await page.fill("#embed-text", "noon");
      await page.check("#embed-messenger");
      await page.fill("#embed-pass", "password1");
      await page.click("#embed-form button[type=submit]");
      await textIs(page, "#embed-outcome .message.bad", /too easy to guess/);
      await page.click("#embed-generate");
      const first = await page.inputValue("#embed-pass");
      await page.click("#embed-generate");
      assert.match(first, /^[a-z]{6}( [a-z]{6}){3}$/);
      assert.notEqual(await page.inputValue("#embed-pass"), first);
      assert.equal(await page.getAttribute("#embed-pass", "type"), "text");
      await page.click("#embed-form button[type=submit]");
      await page.waitForSelector("#embed-download");
      assert.ok(await page.isHidden("#embed-advice"));
      const caption = await page.textContent("figure:has(#shown-difference) figcaption");
      const [changed, total] = caption.replaceAll(",", "").match(/\d+/g).map(Number);
      assert.ok(changed > 0 && changed <= total, caption);

      // A reply in the received photo is refused, and a weak passphrase only gets a warning.
      await page.setInputFiles("#embed-cover input", { ...jpeg, buffer: (await download(page, "#embed-download")).bytes });
      await page.getByLabel("No, I send it in a ZIP file").check();
      await page.click("#embed-form button[type=submit]");
      await textIs(page, "#embed-outcome .message.bad", /already hides a message.*use another photo/);
      await page.fill("#embed-pass", "1234");
      await page.click("#embed-form button[type=submit]");
      await textIs(page, "#embed-outcome", /This passphrase is easy to guess/);
    });
  });

  test("a part of a marked copy is traced to its recipient", async () => {
    await withPage(cluster.url("n2"), {}, async (page) => {
      await show(page, "mark");
      await page.click("#mark-form button[type=submit]");
      await textIs(page, "#mark-outcome [role=alert]", /^Choose an image/);
      await page.setInputFiles("#mark-image input", jpeg);
      await page.click("#mark-form button[type=submit]");
      await textIs(page, "#mark-outcome [role=alert]", /^Name at least one recipient/);
      await page.fill("#mark-names", "press\n legal\n");
      await page.click("#mark-form button[type=submit]");
      await page.waitForSelector("#mark-summary");
      const names = await page.$$eval("#mark-copies li > button", (buttons) => buttons.map((button) => button.ariaLabel));
      assert.deepEqual(names, ["Download photo.press.jpg", "Download photo.legal.jpg"]);
      const { id } = (await (await fetchAsOwner(`${cluster.url("n2")}/api/v1/records?for=press`)).json()).records[0];
      assert.equal(await page.textContent(`#mark-copies [aria-label="Details of record ${id}"]`), `…${id.slice(-12)}`);
      await textIs(page, "#mark-shown", /^The copy for press$/);
      await page.click("#mark-flip");
      await textIs(page, "#mark-shown", /^The original$/);
      assert.ok((await page.isVisible("#mark-before")) && !(await page.isVisible("#mark-after")));
      await assertAccessible(page, "marked copies");

      const { bytes: copy } = await download(page, "#mark-copies li:nth-child(2) > button");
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
      await textIs(page, ".traced .verdict", /^Has the watermark of the copy made for legal$/);
      assert.match(await page.textContent(".traced"), /Detectionwith the original/);
      assert.doesNotMatch(await page.textContent(".traced"), /check for forgeries|Add the original/);
      assert.match(await page.textContent("#trace-outcome"), /cropped to 5\d %/s);
      await textIs(page, ".traced .proves", /^This does not prove who leaked it: the watermark could come from the copy itself, or from .* version/);
      await textIs(page, ".traced tbody tr", /^legalnamed/);
      // The outline must show where the part was cut out.
      const [x, y] = (await page.getAttribute(".part polygon", "points")).split(",").map(Number);
      const { width, height } = await page.$eval(".part rect", (all) => ({ width: all.width.baseVal.value, height: all.height.baseVal.value }));
      assert.ok(Math.abs(x / width - 0.2) < 0.03 && Math.abs(y / height - 0.1) < 0.03, `${x}, ${y} of ${width} x ${height}`);
      assert.ok(await page.isHidden(".traced table"));
      await page.click(".traced summary");
      assert.ok(await page.isVisible(".traced table"));
      await assertAccessible(page, "a traced image");
      // The outline must keep the copy upright, so the top left corner of the leak is at the
      // bottom.
      await leak(true);
      await textIs(page, ".traced dl", /rotated by 90° to the right(?!, as)/);
      const [left, bottom] = (await page.getAttribute(".part polygon", "points")).split(",").map(Number);
      assert.ok(Math.abs(left / width - 0.2) < 0.03 && Math.abs(bottom / height - 0.9) < 0.03, `${left}, ${bottom} of ${width} x ${height}`);
      assert.equal(await page.locator(".part svg > rect:not([transform])").count(), 1);

      const white = { name: "white.bmp", mimeType: "image/bmp", buffer: bmp(300) };
      const comment = Buffer.from("\xff\xfe\x00\x07*****", "latin1");
      const rated = { ...jpeg, buffer: Buffer.concat([jpeg.buffer.subarray(0, 2), comment, jpeg.buffer.subarray(2)]) };
      await page.setInputFiles("#trace-original input", [white, { ...jpeg, name: "copy.jpg", buffer: copy }, rated]);
      await textIs(page, "#trace-warnings", /^Skipped white\.bmp: no copy was marked.*Skipped copy\.jpg: a marked copy/);
      await textIs(page, ".traced", /copy made for legal.*Detectionwith the original/);
      assert.doesNotMatch(await page.textContent(".traced"), /check for forgeries/);
      const report = await download(page, "#trace-report");
      assert.equal(report.name, "leaked.report.html");
      assert.match(report.bytes.toString(), /^<!doctype html>.*legal/is);
      const reportPage = await page.context().browser().newPage();
      await reportPage.setContent(report.bytes.toString());
      await assertAccessible(reportPage, "the report");
      await reportPage.close();
      await page.click("#trace-original .remove");
      await page.waitForSelector("#trace-original:not(.filled)");

      await page.setInputFiles("#trace-image input", { name: "copy.jpg", mimeType: "image/jpeg", buffer: copy });
      await textIs(page, ".traced dl", /this is the exact file/);
      await page.setInputFiles("#trace-image input", jpeg);
      await textIs(page, ".traced", /^photo\.jpgThis is the original, not a copy/);
      await page.setInputFiles("#trace-image input", white);
      await textIs(page, "#trace-outcome h2", /^Not found$/);
      assert.doesNotMatch(await page.textContent("#trace-outcome"), /Add your unmarked original/);
      await page.setInputFiles("#trace-image input", text("notes.txt"));
      await textIs(page, "#trace-outcome .message.bad", /Could not trace the image/);
    });
  });

  test("an extracted image is shown, also with the default cover", async () => {
    await withPage(cluster.url("n1"), {}, async (page) => {
      await show(page, "embed");
      // The image is small enough that the default cover need not grow.
      const small = await page.screenshot({ clip: { x: 0, y: 0, width: 333, height: 60 } });
      await page.setInputFiles("#embed-secret input", { name: "map.png", mimeType: "image/png", buffer: small });
      await textIs(page, "#capacity-text", /KiB/);
      await page.click("#embed-form summary");
      await page.selectOption("#embed-method", "lsb");
      await page.click("#embed-form button[type=submit]");
      await page.waitForSelector("#embed-download");
      await page.waitForSelector("#shown-difference");
      const [download] = await Promise.all([page.waitForEvent("download"), page.click("#embed-download")]);
      await show(page, "extract");
      await page.fill("#extract-pass", await page.textContent("#embed-passphrase strong"));
      await page.setInputFiles("#extract-image input", await download.path());
      await page.click("#extract-form button[type=submit]");
      await page.waitForFunction(() => document.getElementById("extracted-image")?.naturalWidth === 333);
    });
  });

  test("an archive is a file to download, and an old passphrase gets a warning", async () => {
    const letters = await mkdtemp(path.join(cluster.dir, "letters-"));
    await writeFile(path.join(letters, "a.txt"), SECRET);
    execFileSync("tar", ["cf", `${letters}.tar`, "-C", letters, "a.txt"]);
    const image = execFileSync(process.env.STEGCLUSTER, ["embed", `${letters}.tar`, "--no-passphrase", "--out", "-"], { stdio: "pipe", maxBuffer: Infinity });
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
      await textIs(page, "#extract-outcome", /as stegcluster 0\.1\.0 read it/);
    });
  });

  test("the page explains why a file cannot be embedded", async () => {
    await withPage(cluster.url("n3"), {}, async (page) => {
      await show(page, "embed");
      await page.click("#embed-form button[type=submit]");
      await textIs(page, "#embed-outcome .message.bad", /Choose a file/);

      await page.setInputFiles("#embed-secret input", text("letter.txt"));
      await page.setInputFiles("#embed-cover input", text("notes.txt"));
      await textIs(page, "#capacity-text", /Could not use this cover.*not a readable image/);
      await page.click("#embed-form button[type=submit]");
      await textIs(page, "#embed-outcome .message.bad", /^Could not embed the file\. n\d reports: [^.]*; send a complete PNG[^.]*\.$/);

      const psd = Buffer.concat([Buffer.from("8BPS\0\x01"), Buffer.alloc(100)]);
      await page.setInputFiles("#embed-cover input", { name: "layers.psd", mimeType: "image/vnd.adobe.photoshop", buffer: psd });
      await page.click("#embed-form button[type=submit]");
      await textIs(page, "#embed-outcome .message.bad", /^[^`]*convert it with [^`]*$/);

      await page.setInputFiles("#embed-cover input", { name: "dot.bmp", mimeType: "image/bmp", buffer: bmp(12) });
      // The form must warn before anything is sent.
      await textIs(page, "#capacity-text", /too large: this photo holds/);
      await page.click("#embed-form button[type=submit]");
      await textIs(page, "#embed-outcome .message.bad", /Could not embed the file.*holds \d+ bytes.*(Choose a photo with more pixels|a PNG of it)/);

      await show(page, "extract");
      await page.setInputFiles("#extract-image input", png);
      await page.click("#extract-form button[type=submit]");
      await textIs(page, "#extract-outcome .message.bad", /Could not extract a secret\. Enter the passphrase/);
      for (const [name, content, advice] of [["a.zip", "PK\x03\x04", /Unpack it/], ["a.pdf", "%PDF-1.7", /This is a PDF.*Ask the sender/], ["cut.png", png.buffer.subarray(0, 40), /incomplete\. Ask the sender/]]) {
        await page.setInputFiles("#extract-image input", text(name, Buffer.from(content)));
        await page.click("#extract-form button[type=submit]");
        await textIs(page, "#extract-outcome .message.bad", advice);
        assert.equal(await page.locator("#extract-outcome code").count(), 0, "a command would destroy the secret");
      }
    });
  });

  test("a newcomer on a phone hides a large file, which keeps its name", async () => {
    const name = 'a "quoted" name.pdf';
    const content = randomBytes(150_000);
    await withPage(`${cluster.url("n1")}/#/embed`, { width: 390, height: 800 }, async (page) => {
      await page.setInputFiles("#embed-secret input", text(name, content));
      await page.setInputFiles("#embed-cover input", png);
      await page.fill("#embed-pass", "correct horse ");
      await page.click("#embed-form button[type=submit]");
      await textIs(page, "#embed-outcome .message.bad", /Remove that space/);
      await page.click("#embed-generate");
      const passphrase = await page.inputValue("#embed-pass");
      assert.ok(await page.$eval("#embed-pass", (input) => input.scrollWidth <= input.clientWidth), "the passphrase is cut off");

      // The file needs two bits of each sample.
      await page.click("#embed-form button[type=submit]");
      await textIs(page, "#embed-outcome .message.bad", /holds [\d.]+ KiB\. With stronger changes, a PNG of it holds the secret/);
      await page.click("#embed-use-png");
      const image = await download(page, "#embed-download");
      assert.equal(await page.textContent("#embed-passphrase strong"), passphrase);
      assert.equal(await page.evaluate(() => document.documentElement.scrollWidth), 390);
      assert.doesNotMatch(await page.innerText("#embed-outcome"), /\d{4} bytes/);

      await show(page, "extract");
      await page.setInputFiles("#extract-image input", { ...png, buffer: image.bytes });
      await page.fill("#extract-pass", passphrase);
      await page.click("#extract-form button[type=submit]");
      assert.deepEqual((await download(page, "#extracted-download")).bytes, content);
      assert.equal(await page.getAttribute("#extracted-download", "download"), name);

      // The PNG's method was for that one embed.
      await show(page, "embed");
      await page.fill("#embed-text", "noon");
      await page.click("#embed-form button[type=submit]");
      await textIs(page, "#embed-outcome dl", /Methodadaptive/);
    });
  });

  test("a letter that is too long for a messenger gets one amount, and fits after one cut", async () => {
    await withPage(`${cluster.url("n1")}/#/embed`, {}, async (page) => {
      await page.setInputFiles("#embed-cover input", png);
      await page.check("#embed-messenger");
      const text = letter(12_000);
      await page.fill("#embed-text", text);
      await textIs(page, "#capacity-text", /too long/);
      const advice = await page.textContent("#capacity-text");
      await page.click("#embed-form button[type=submit]");
      assert.equal(await page.textContent("#embed-outcome .message.bad"), `Could not embed the file. ${advice}`);
      await page.fill("#embed-text", cutAsAdvised(text, advice));
      await textIs(page, "#capacity-text", /The secret takes/);
      await page.click("#embed-form button[type=submit]");
      await page.waitForSelector("#embed-download");
    });
  });

  test("a typed message and an unsaved image are kept, or the page asks", async () => {
    await withPage(`${cluster.url("n1")}/#/embed`, {}, async (page) => {
      await page.fill("#embed-text", "Dear Ann");
      await page.setInputFiles("#embed-secret input", text("letter.txt"));
      assert.equal(await page.inputValue("#embed-text"), "Dear Ann");
      assert.ok(await page.isVisible("#embed-only-file"));
      assert.ok(await asksBeforeUnload(page));
      await page.click("#embed-secret .remove");
      await page.click("#embed-form button[type=submit]");
      await textIs(page, "#embed-outcome dl", /Secret8 bytes/);
      assert.ok(await asksBeforeUnload(page));
      await download(page, "#embed-download");
      assert.ok(!(await asksBeforeUnload(page)));
    });
  });

  test("Forget token leaves nothing private in any view or tab", async () => {
    const stego = execFileSync(process.env.STEGCLUSTER, ["embed", "-", "--no-passphrase", "--out", "-"], { input: SECRET, stdio: "pipe", maxBuffer: Infinity });
    await withPage(`${cluster.url("n1")}/#/mark`, {}, async (page) => {
      await page.setInputFiles("#mark-image input", png);
      await page.fill("#mark-names", "private person");
      await page.click("#mark-form [type=submit]");
      await page.waitForSelector("#mark-manifest");
      await show(page, "embed");
      await page.fill("#embed-text", "private letter");
      await page.fill("#embed-pass", "private passphrase");
      await show(page, "extract");
      await page.setInputFiles("#extract-image input", { ...png, name: "private.png", buffer: stego });
      await page.click("#extract-form button[type=submit]");
      await page.waitForSelector("#extracted-text");
      const other = await page.context().newPage();
      await other.goto(`${cluster.url("n1")}/#token=${await cluster.adminToken("n1")}`);
      await show(other, "extract");
      await other.fill("#extract-pass", "private passphrase");

      page.on("dialog", () => assert.fail("the page asks, and so may keep something"));
      await Promise.all([page.waitForEvent("load"), other.waitForEvent("load"), page.click("#forget-token")]);
      for (const tab of [page, other]) {
        const left = await tab.evaluate(() => [document.body.textContent, ...[...document.querySelectorAll("input, textarea")].map((field) => field.value)].join());
        assert.doesNotMatch(left, /private(\.png| person| letter| passphrase)|What nobody should see/);
        assert.equal(await tab.evaluate(() => sessionStorage["stegcluster.token"]), "");
      }
      await until("the marked copies to be deleted", () => page.evaluate(async () => (await indexedDB.databases()).length === 0));
    });
  });

  test("an old browser is told which version it needs", async () => {
    await withPage("about:blank", {}, async (page) => {
      await page.addInitScript(() => delete AbortSignal.any);
      await page.goto(cluster.url("n1"));
      assert.match(await page.innerText("body"), /^This browser is too old[^\n]*Safari 17\.5\.$/);
    });
  });

  test("an embed or an extract whose node fails goes to another one on this machine, or names the next step", async () => {
    await withPage(`${cluster.url("n1")}/#/embed`, {}, async (page) => {
      await healthyLeader(page);
      await until("a stream to each node", () => page.evaluate(async () => (await import("./page/streams.js")).reachable().length === 3));
      await page.fill("#embed-text", "noon");
      await page.route(`${cluster.url("n1")}/api/v1/embed`, (route) => route.abort("connectionreset"));
      await page.click("#embed-form button[type=submit]");
      await textIs(page, "#embed-outcome dl", /Created byn[23]/);
      const image = await download(page, "#embed-download");
      await show(page, "extract");
      await page.setInputFiles("#extract-image input", image.path);
      await page.fill("#extract-pass", await page.inputValue("#embed-pass"));
      await page.route(`${cluster.url("n1")}/api/v1/extract`, (route) => route.abort("connectionreset"));
      await page.click("#extract-form button[type=submit]");
      await textIs(page, "#extract-outcome dl", /Extracted byn[23]/);
      await show(page, "embed");
      await page.route("**/api/v1/embed", (route) => route.abort("connectionreset"));
      await page.click("#embed-form button[type=submit]");
      await textIs(page, "#embed-outcome .message.bad", /failed before the response arrived; try again/);
    });
  });

  test("a wrong or malformed token for the names gets a refusal and a new prompt", async () => {
    await withPage(`${cluster.url("n1")}/#/records`, { hasToken: false }, async (page) => {
      await page.click("#view-records .if-needs-token button");
      await enterBadTokens(page);
      await page.fill("#token-input", await cluster.adminToken("n1"));
      await page.keyboard.press("Enter");
      await page.waitForSelector("#view-records .if-needs-token", { state: "hidden" });
    });
  });

  test("hidden tabs close their streams, and reopen them when they are shown", async () => {
    const setHidden = (tab, value) => tab.evaluate((value) => {
      Object.defineProperty(document, "hidden", { value, configurable: true });
      document.dispatchEvent(new Event("visibilitychange"));
    }, value);
    await withPage(cluster.url("n1"), {}, async (first) => {
      let shown = first;
      // A browser opens six connections to a host.
      for (let tabs = 1; tabs < 7; tabs += 1) {
        await textIs(shown, "#live", /^live from n1$/);
        await setHidden(shown, true);
        shown = await first.context().newPage();
        await shown.goto(cluster.url("n1"));
      }
      await textIs(shown, "#live", /^live from n1$/);
      const reopened = first.waitForResponse(/cluster\/events/);
      await setHidden(first, false);
      await reopened;
      await healthyLeader(first);
    });
  });

  test("the charts are saved as an image, and the page names the command for a report", async () => {
    await withPage(cluster.url("n1"), {}, async (page) => {
      await show(page, "load");
      await textIs(page, "#drill-command", /^stegcluster failover-drill .*--report drill\.html$/);
      await page.fill("#bench-amount", "1");
      await page.click("#bench-start");
      const [download] = await Promise.all([page.waitForEvent("download"), page.click("#charts-save")]);
      assert.equal((await readFile(await download.path())).subarray(1, 4).toString(), "PNG");
    });
  });

  test("a retry has the same id, unless another file was dropped", async () => {
    await withPage(cluster.url("n1"), {}, async (page) => {
      await textIs(page, "#live", /^live from n1$/);
      const ids = [];
      await page.route("**/api/v1/embed", (route) => {
        ids.push(route.request().headers()["idempotency-key"]);
        return route.fulfill({ status: 500, json: { error: "the test rejects" } });
      });
      const send = async () => {
        await page.click("#embed-form button[type=submit]");
        await textIs(page, "#embed-outcome .message.bad", /[Tt]he test rejects/);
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

  test("no result outlives its input, and an error takes its place", async () => {
    const stego = execFileSync(process.env.STEGCLUSTER, ["embed", "-", "--no-passphrase", "--out", "-"], { input: SECRET, stdio: "pipe", maxBuffer: Infinity });
    const choose = (zone, file) => (page) => page.setInputFiles(`#${zone} input`, file);
    const type = (field, value) => (page) => page.fill(`#${field}`, value);
    const forms = [
      { view: "embed", result: "#embed-download", inputs: [type("embed-text", "for Ann")], change: choose("embed-cover", png) },
      { view: "extract", result: "#extracted-download", inputs: [choose("extract-image", { ...png, buffer: stego })], change: type("extract-pass", "x") },
      { view: "mark", result: "#mark-manifest", inputs: [choose("mark-image", png), type("mark-names", "ann")], change: type("mark-names", "bob") },
      { view: "trace", result: "#trace-report", inputs: [choose("trace-image", png)], change: (page) => page.click("#trace-image .remove") },
      { view: "load", name: "bench", result: "#charts-save", inputs: [type("bench-amount", "1")], change: type("bench-clients", "2") },
      { view: "records", result: "#records-table", inputs: [], change: type("records-search", "no such record") },
    ];
    await withPage(cluster.url("n1"), {}, async (page) => {
      for (const { view, name = view, result, inputs, change } of forms) {
        await show(page, view);
        for (const input of inputs) await input(page);
        await page.click(`#${name}-form button[type=submit]`);
        await page.waitForSelector(result);
        await change(page);
        assert.equal(await page.locator(result).count(), 0, `${view} after a change`);
      }
      await page.fill("#records-search", "");
      // Mark would not ask the node again for a copy that it has, and Load has a result even if all
      // requests fail.
      for (const { view, result, inputs } of forms.filter(({ view }) => !["mark", "load"].includes(view))) {
        await show(page, view);
        if (view === "extract") await page.fill("#extract-pass", "");
        for (const input of inputs) await input(page);
        await page.click(`#${view}-form button[type=submit]`);
        await page.waitForSelector(result);
        await page.route(`**/api/v1/${view}*`, (request) => request.fulfill({ status: 500, json: { error: "the test rejects" } }));
        await page.click(`#${view}-form button[type=submit]`);
        await textIs(page, `#${view}-outcome`, /^Could not [^.]*\. n1 reports: The test rejects\.$/);
      }
    });
  });

  test("a response to an earlier input is not shown", async () => {
    await withPage(`${cluster.url("n1")}/#/embed`, {}, async (page) => {
      // This `fetch` cannot be aborted, as if the response were already on its way.
      await page.evaluate(() => {
        const send = fetch;
        globalThis.fetch = async (url, init) => {
          const response = await send(url, { ...init, signal: null });
          if (url.endsWith("/embed") && !globalThis.release) await new Promise((resolve) => (globalThis.release = resolve));
          return response;
        };
      });
      await page.fill("#embed-text", "only for Ann");
      await page.click("#embed-form button[type=submit]");
      await page.waitForFunction(() => globalThis.release);
      await page.fill("#embed-text", "Bob");
      await page.click("#embed-form button[type=submit]");
      await page.waitForSelector("#shown-difference");
      // The first attempt goes on without the network, so it has ended before this round trip has.
      await page.evaluate(async () => {
        release();
        await fetch("healthz");
      });
      assert.match(await page.textContent("#embed-outcome dl"), /Secret3 bytes/);
      await assertAccessible(page, "an embedded message");
    });
  });

  test("the ledger is paged and searched", async () => {
    for (let i = 0; i < 30; i += 1) await fetchAsOwner(`${cluster.url("n1")}/api/commit`, { method: "POST" });
    const newest = await (await fetchAsOwner(`${cluster.url("n1")}/api/commit`, { method: "POST", headers: { "Idempotency-Key": "0-new" } })).json();
    const { time, replayed, ...record } = newest;
    await restore(cluster, { ...record, id: "0-old", time_ms: 1000 });
    await withPage(cluster.url("n2"), {}, async (page) => {
      await show(page, "records");
      await page.waitForFunction(() => document.querySelectorAll("#records-table tbody tr").length === 25);
      assert.equal(await page.getAttribute("#records-table tbody button", "aria-label"), "Details of record 0-new");
      await page.click("#records-next");
      await textIs(page, "#records-page", /^Page 2$/);
      const { records } = await (await fetchAsOwner(`${cluster.url("n1")}/api/v1/records?limit=1000`)).json();
      await page.waitForSelector('#records-table [aria-label="Details of record 0-new"]', { state: "detached" });
      await page.waitForFunction((count) => document.querySelectorAll("#records-table tbody tr").length === count, Math.min(25, records.length - 25));
      await page.click("#records-back");
      await textIs(page, "#records-page", /^Page 1$/);
      const adaptive = records.filter(({ method }) => method === "adaptive").length;
      await page.fill("#records-search", "adaptive");
      await page.waitForFunction((count) => document.querySelectorAll("#records-table tbody tr").length === count, adaptive);
      await page.click("#records-table tbody button");
      await textIs(page, "#record-details", /adaptive/);
      await page.click("#record-close");
      await page.fill("#records-search", "no-such-record");
      await textIs(page, "#records-outcome", /Nothing in the ledger matches/);
      // A search must not undo the time filter.
      await page.selectOption("#records-since", "1h");
      await page.fill("#records-search", "0-old");
      await textIs(page, "#records-outcome", /Nothing in the ledger matches/);
      await page.selectOption("#records-since", "");
      await page.waitForSelector('#records-table [aria-label="Details of record 0-old"]');
    });
  });

  test("a killed leader and its successor are shown", async () => {
    const { leader_id: leader } = await cluster.healthy("n1");
    const follower = ["n1", "n2", "n3"].find((id) => id !== leader);
    await withPage(cluster.url(follower), {}, async (page) => {
      await healthyLeader(page);
      await cluster.kill(leader);
      await textIs(page, "#banner", new RegExp(`^(?!${leader})n\\d leads\\. ${leader} is down\\. If one more node fails, the cluster cannot store new records\\.$`));
      await page.click("#replay-next");
      await textIs(page, "#replay-sentence", new RegExp(leader));
      assert.ok(await page.isHidden(`.ring-node[data-node=${leader}] .faults`), "a node that is down has no menu");
      assert.ok(await fitsWindow(page));
    });
    cluster.run(leader);
    await cluster.healthy(follower);
  });

  test("the page keeps working when its node dies, and returns to it later", async () => {
    await cluster.healthy("n1");
    await withPage(cluster.url("n1"), {}, async (page) => {
      await textIs(page, "#live", /^live from n1$/);
      await healthyLeader(page);
      // The first reconnect gets no response, as behind a firewall. The page must time out.
      await page.route(`${cluster.url("n1")}/cluster/events*`, () => {}, { times: 1 });
      await cluster.kill("n1");
      await textIs(page, "#live", /^live from n[23]$/);
      await textIs(page, "#banner", /^n[23] leads\. n1 is down/);
      // Embedding still works, through another node on the same machine.
      await show(page, "embed");
      await page.setInputFiles("#embed-secret input", text("letter.txt"));
      await page.click("#embed-form button[type=submit]");
      await page.waitForSelector("#embed-download");
      assert.match(await page.textContent("#embed-outcome dl"), /Created byn[23]/);
      cluster.run("n1");
      await textIs(page, "#live", /^live from n1$/);
      await healthyLeader(page);
    });
  });

  test("the page reports that all nodes are down, and reconnects", async () => {
    await withPage(cluster.url("n2"), {}, async (page) => {
      await healthyLeader(page);
      for (const id of ["n1", "n2", "n3"]) await cluster.kill(id);
      await textIs(page, "#banner", /^No node responds\. This page shows the state at \d\d:/);
      for (const id of ["n1", "n2", "n3"]) cluster.run(id);
      await healthyLeader(page);
      await textIs(page, "#live", /^live from n2$/);
    });
  });

  test("faults need a confirmation and the token of the page's node, and a button ends them", async () => {
    await cluster.healthy("n1");
    await withPage(cluster.url("n1"), { hasToken: false }, async (page) => {
      await healthyLeader(page);
      await show(page, "load");
      // If the user cancels, nothing may happen.
      await page.click('[aria-label="Crash n1"]');
      await page.click("#confirm-no");
      // Confirm, but with a wrong token.
      await press(page, "Isolate n1", UNTIL_RESTORED);
      await textIs(page, "#token-why", /n1 requires its admin token/);
      await page.fill("#token-input", "x".repeat(43));
      await page.keyboard.press("Enter");
      await textIs(page, "#token-why", /did not accept the token/);
      await page.fill("#token-input", await cluster.adminToken("n1"));
      await page.keyboard.press("Enter");
      await textIs(page, "#banner", /^n[23] leads\. n1 is isolated\. If one more node fails/);
      // The isolated n1 still forwards commands, although it does not know who leads.
      for (let round = 0; round < 2; round += 1) {
        const follower = (await page.textContent("#banner")).startsWith("n2") ? "n3" : "n2";
        await press(page, `Make leader ${follower}`);
        await textIs(page, "#banner", new RegExp(`^${follower} leads\\. n1 is isolated`));
      }
      assert.equal(await page.textContent("#fault-outcome"), "");
      await press(page, "Isolate n2", UNTIL_RESTORED);
      await textIs(page, "#banner", /^No quorum\. n1 and n2 are isolated\..* Writes fail/);
      // n3 has no quorum either, but it knows more than the isolated nodes.
      await textIs(page, "#live", /^live from n3$/);
      assert.ok(await page.isHidden('[aria-label="Restore n3"]'));
      await page.click('[aria-label="Restore n2"]');
      await page.click('[aria-label="Restore n1"]');
      await healthyLeader(page);

      // Transfer leadership. The page still has the token.
      const { leader_id: leader } = await cluster.status("n1");
      const next = ["n1", "n2", "n3"].find((id) => id !== leader);
      await press(page, `Make leader ${next}`);
      await textIs(page, "#banner", new RegExp(`^${next} leads`));
    });
  });

  test("a load is sent to all nodes and drawn as it runs", async () => {
    await cluster.healthy("n1");
    await withPage(cluster.url("n3"), {}, async (page) => {
      await healthyLeader(page);
      await show(page, "load");
      const total = async () => (await (await fetchAsOwner(`${cluster.url("n1")}/api/v1/records?limit=1`)).json()).total;
      const before = await total();
      const ended = page.waitForResponse("**/api/test-runs/*/end");
      await page.selectOption("#bench-mode", "commit");
      await page.fill("#bench-clients", "3");
      await page.fill("#bench-amount", "3");
      await page.click("#bench-start");
      await textIs(page, "#bench-outcome h2", /^Running$/);
      await textIs(page, "#bench-now", /[1-9]\d* ok, 0 failed/);
      await textIs(page, "#bench-outcome h2", /^Done$/);
      assert.match(await page.textContent("#bench-outcome dl"), /ok, 0 failed.*Latencyp50/);
      await textIs(page, "#bench-outcome .message.good", /^PASS: all [\d,]+ requests succeeded\.$/);
      assert.ok((await page.$$(".chart:last-child .u-series")).length >= 4, "a line for each node");
      assert.ok((await (await ended).json()).deleted > 0, "the test records are deleted");
      assert.equal(await total(), before);

      // Cancel a second load test, of which all requests fail.
      await page.route("**/api/commit", (route) => route.fulfill({ status: 400 }));
      await page.fill("#bench-amount", "60");
      await page.click("#bench-start");
      await textIs(page, "#bench-now", /^0 ok, \d{2,} failed/);
      // Neither a change nor a second start ends it.
      await page.fill("#bench-clients", "5");
      await page.keyboard.press("Enter");
      await page.click("#bench-cancel");
      await textIs(page, "#bench-outcome h2", /^Cancelled$/);
      assert.match(await page.textContent("#bench-outcome dl"), /Longest gap(\d{3} ms|[\d.]+ s) in which.*commit, from 3 clients$/);
    });
  });

  test("a load repeats a failed request on another node, with the same key", async () => {
    await withPage(`${cluster.url("n3")}/#/load`, {}, async (page) => {
      const leader = await healthyLeader(page);
      const nodesByKey = new Map();
      page.on("request", (request) => {
        const key = request.headers()["idempotency-key"];
        if (key) nodesByKey.set(key, (nodesByKey.get(key) ?? new Set()).add(new URL(request.url()).port));
      });
      await page.fill("#bench-amount", "60");
      await page.click("#bench-start");
      await textIs(page, "#bench-now", /^[1-9]\d* ok/);
      // A busy page may have no request under way when the leader dies, so hold one back.
      const held = await new Promise((resolve) => page.route(`${cluster.url(leader)}/api/v1/embed`, resolve, { times: 1 }));
      await cluster.kill(leader);
      await held.continue();
      await until("a request that went to two nodes", () => [...nodesByKey.values()].some((nodes) => nodes.size > 1));
      await textIs(page, "#banner", new RegExp(`^(?!${leader})n\\d leads`));
      cluster.run(leader);
      await healthyLeader(page);
      await page.click("#bench-cancel");
      await textIs(page, "#bench-outcome dl", /ok, 0 failed, [1-9]\d* retried/);
    });
  });

  test("all views are accessible, in light and dark", async () => {
    await cluster.healthy("n1");
    for (const [colorScheme, width, height] of [["light", 1440, 900], ["dark", 1440, 900], ["dark", 390, 844]]) {
      await withPage(cluster.url("n1"), { colorScheme, width, height }, async (page) => {
        await healthyLeader(page);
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
        await healthyLeader(page);
        for (const view of VIEWS) {
          await show(page, view);
          const over = await page.evaluate(() => document.documentElement.scrollWidth - document.documentElement.clientWidth);
          assert.equal(over, 0, `${view} at ${width}`);
        }
      });
    }
  });

  test("each form shows its button without scrolling", async () => {
    for (const [width, height] of [[1440, 900], [390, 844]]) {
      await withPage(cluster.url("n1"), { width, height }, async (page) => {
        await healthyLeader(page);
        for (const view of ["embed", "extract", "mark", "trace"]) {
          await show(page, view);
          const isOnTop = (button) => {
            const { left, width, bottom } = button.getBoundingClientRect();
            return document.elementFromPoint(left + width / 2, bottom - 1) === button;
          };
          assert.ok(await page.$eval(`#${view}-form [type=submit]`, isOnTop), `${view} at ${width}`);
        }
      });
    }
  });

  test("the keyboard reaches everything", async () => {
    await withPage(cluster.url("n1"), {}, async (page) => {
      await page.keyboard.press("Tab");
      assert.equal(await page.evaluate(() => document.activeElement.textContent), "Skip to the content");
      await page.keyboard.press("Enter");
      assert.equal(await page.evaluate(() => document.activeElement.id), "main");
      await page.focus('nav a[href="#/extract"]');
      await page.keyboard.press("Enter");
      await page.waitForSelector("#view-extract:not([hidden])");
      // The focus must move to the view's heading, where a screen reader continues.
      assert.match(await page.evaluate(() => document.activeElement.textContent), /^Extract/);

      await show(page, "cluster");
      await healthyLeader(page);
      const focused = () => page.evaluate(() => document.activeElement.ariaLabel);
      await page.focus('[aria-label="Crash n1"]');
      for (const key of ["Tab", "Enter", "Tab"]) await page.keyboard.press(key);
      assert.equal(await focused(), "Freeze n1");
      await page.keyboard.press("Enter");
      await textIs(page, "#confirm-title", /^Freeze n1\?$/);
      await page.keyboard.press("Escape");
      assert.equal(await focused(), "More faults for n1");
    });
  });

  test("browsers cache and revalidate the page, which has less than 360 kB", async () => {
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
      for (const view of VIEWS) await show(page, view);
    });
    for (const url of names) if (url.includes("/page/")) bytes += (await (await fetch(url)).arrayBuffer()).byteLength;
    console.log(`the page and all that it loads: ${bytes} bytes in ${[...names].filter((url) => url.includes("/page/")).length + 1} files`);
    assert.ok(bytes < 360_000);
  });
});

test("a lying device at a member's address gets no file, name or credential", async (context) => {
  const cluster = await Cluster.start(3, { hosts: ["127.0.0.1", "127.0.0.2", "127.0.0.3"] });
  context.after(() => cluster.stop());
  const status = await cluster.healthy("n1");
  await cluster.kill("n3");
  await until("a quorum without n3", async () => {
    const { quorum, leader_id, nodes } = await cluster.status("n1");
    return quorum && leader_id && leader_id !== "n3" && !nodes[2].responds;
  });

  // The device claims that every member has its address.
  const { host, port } = cluster.nodes.get("n3");
  const nodes = status.nodes.map((node) => ({ ...node, ip: host, http_port: port }));
  let claimedName;
  const received = [];
  const device = createServer((request, response) => {
    received.push(`${request.method} ${request.url} ${request.headers.authorization ?? "anonymous"}`);
    response.writeHead(200, { "Access-Control-Allow-Origin": "*", "Access-Control-Allow-Headers": "authorization, *" });
    if (request.method !== "GET" || !request.url.startsWith("/cluster/events")) return response.end("{}");
    const send = () => response.write(`event: status\ndata: ${JSON.stringify({ ...status, node: claimedName, nodes })}\n\n`);
    send();
    const timer = setInterval(send, 100);
    response.on("close", () => clearInterval(timer));
  }).listen(port, host);
  context.after(() => device.close().closeAllConnections());

  const link = `${cluster.url("n1")}/#token=${await cluster.adminToken("n1")}`;
  async function useEveryView(page) {
    const before = received.length;
    await page.goto(link);
    await until("the page to reach the device", () => received.length > before);
    await show(page, "embed");
    await page.setInputFiles("#embed-secret input", text("letter.txt"));
    await page.fill("#embed-pass", "correct horse");
    await page.click("#embed-form button[type=submit]");
    await textIs(page, "#embed-outcome dl", /Created byn1/);
    const stego = await download(page, "#embed-download");
    await show(page, "extract");
    await page.setInputFiles("#extract-image input", { ...png, buffer: stego.bytes });
    await page.fill("#extract-pass", "correct horse");
    await page.click("#extract-form button[type=submit]");
    await textIs(page, "#extracted-text", /größer als ein Satz/);
    await show(page, "mark");
    await page.setInputFiles("#mark-image input", jpeg);
    await page.fill("#mark-names", "anna");
    await page.click("#mark-form button[type=submit]");
    const copy = await download(page, "#mark-copies li > button");
    await show(page, "trace");
    await page.setInputFiles("#trace-image input", { ...jpeg, buffer: copy.bytes });
    await textIs(page, ".traced .verdict", /anna/);
    await show(page, "records");
    await textIs(page, "#view-records", /anna/);
    await show(page, "load");
    await page.selectOption("#bench-mode", "embed");
    await page.fill("#bench-clients", "3");
    await page.fill("#bench-amount", "1");
    await page.click("#bench-start");
    await textIs(page, "#bench-outcome h2", /^Done$/);
    assert.match(await page.textContent("#bench-outcome dl"), /ok, 0 failed/);
    await show(page, "cluster");
    const next = (await cluster.status("n1")).leader_id === "n1" ? "n2" : "n1";
    await press(page, `Make leader ${next}`);
    await textIs(page, "#banner", new RegExp(`^${next} leads`));
  }

  claimedName = "n1";
  await withPage("about:blank", {}, useEveryView);
  claimedName = "n3";
  Object.assign(nodes[2], { cut_links: "x", log_tail: null, role: 7 });
  await withPage("about:blank", {}, async (page) => {
    await useEveryView(page);
    // Nothing may be sent once the device is all that is left.
    for (const id of ["n2", "n1"]) await cluster.kill(id);
    await textIs(page, "#live", /^live from n3$/);
    await textIs(page, "#banner", /n1, which served this page, does not respond/);
    assert.equal(await page.locator(".faults:visible").count(), 0);
    await show(page, "extract");
    assert.ok(await page.isDisabled("#extract-form button[type=submit]"));
    // An attempt would say at once what it is doing.
    const textAfterSubmit = (form) => {
      form.requestSubmit();
      return form.nextElementSibling.textContent;
    };
    assert.match(await page.$eval("#extract-form", textAfterSubmit), /appears here/);
  });
  const isPublicRead = (request) => /^(GET|OPTIONS) \/cluster\/(events\S*|failover) anonymous$/.test(request);
  assert.deepEqual(received.filter((request) => !isPublicRead(request)), []);
});

describe("serve --local 3", () => {
  let local;

  before(async () => (local = await startLocalCluster()));

  after(() => local.stop());

  test("the link's token works while n1 is frozen", async () => {
    await withPage(local.link, {}, async (page) => {
      if ((await healthyLeader(page)) !== "n1") await press(page, "Make leader n1");
      await textIs(page, "#banner", /^n1 leads/);
      assert.equal(new URL(page.url()).hash, "#/cluster");
      await press(page, "Freeze n1", "10000");
      await textIs(page, "#banner", /^n[23] leads\. n1 is frozen\./);
      assert.ok(await page.isHidden(".ring-node[data-node=n1] .faults"), "a frozen node takes no command");
      const next = (await page.textContent("#banner")).startsWith("n2") ? "n3" : "n2";
      await press(page, `Make leader ${next}`);
      await textIs(page, "#banner", new RegExp(`^${next} leads`));
      await healthyLeader(page);
    });
  });

  test("an isolated leader's entry stays uncommitted, and is then replaced", async () => {
    await withPage(local.link, { width: 1280, height: 720 }, async (page) => {
      const old = await healthyLeader(page);
      await press(page, `Isolate ${old}`, UNTIL_RESTORED);
      await textIs(page, "#ring-cuts", new RegExp(`${old} to n\\d, n\\d to ${old}`));
      await textIs(page, "#banner", new RegExp(`^(?!${old})n\\d leads`));
      const [next] = (await page.textContent("#banner")).split(" ");
      const entries = (node) => page.$$eval(`#nodes [data-node=${node}] .entry`, (boxes) => boxes.map((box) => box.ariaLabel));
      await until("two entries with one index", async () => {
        const [lost, kept] = [await entries(old), await entries(next)];
        return lost.length === kept.length && /not committed/.test(lost.at(-1)) && /\d, committed/.test(kept.at(-1));
      });
      assert.ok(await fitsWindow(page));
      await assertAccessible(page, "an isolated leader");
      await page.getByRole("button", { name: `Restore ${old}` }).click();
      await until("equal logs", async () => String(await entries(old)) === String(await entries(next)));
    });
  });

  test("the last failover is replayed step by step, also on a projector", async () => {
    await withPage(local.link, { width: 1280, height: 720, colorScheme: "dark" }, async (page) => {
      const old = await healthyLeader(page);
      await press(page, `Crash ${old}`);
      await textIs(page, "#replay-picture", /Elected after [\d.]+ ms\. First commit after [\d.]+ ms.*crashes.*has caught up/s);
      assert.ok(await page.isHidden(".veil"));
      await page.click("#replay-next");
      await textIs(page, "#replay-time", /^Step 1 of \d+, at 0\.0 ms$/);
      await textIs(page, "#replay-sentence", new RegExp(`^${old} crashes`));
      assert.equal(await page.getAttribute(".veil", "y"), await page.getAttribute("g.step", "data-y"));
      await page.click("#projector");
      await page.waitForSelector("nav", { state: "hidden" });
      assert.ok(await page.evaluate(() => document.documentElement.scrollHeight <= innerHeight), "everything fits on the screen");
      await assertAccessible(page, "the projector");
      const steps = await page.locator("g.step").count();
      for (let step = 0; step < steps; step += 1) await page.keyboard.press("ArrowRight");
      await textIs(page, "#replay-sentence", new RegExp(`^${old} has caught up`));
      assert.ok(await page.isHidden(".veil"));
      await page.click("#replay-back");
      await textIs(page, "#replay-time", new RegExp(`^Step ${steps - 1} of`));

      // A later fault of that node is no part of this failover.
      await press(page, `Isolate ${old}`, UNTIL_RESTORED);
      await page.getByRole("button", { name: `Restore ${old}` }).click();
      await healthyLeader(page);
      const { failover } = await (await fetch(new URL("cluster/failover", local.link))).json();
      assert.equal(failover.timeline.steps.length, steps);
    });
  });

  test("the result of a write is in view in a low window", async () => {
    for (const height of [768, 600]) {
      await withPage(local.link, { width: 1366, height }, async (page) => {
        await healthyLeader(page);
        await page.getByRole("button", { name: "Write to n1" }).click();
        await textIs(page, "#writes li", /committed/);
        assert.ok(await page.$eval("#writes li", (item) => item.getBoundingClientRect().bottom <= innerHeight), `at ${height}`);
      });
    }
  });

  test("the Mark view of a temporary cluster says what to start instead", async () => {
    await withPage(local.link, {}, async (page) => {
      await show(page, "mark");
      await textIs(page, "#mark-temporary", /marks no copies.*stegcluster serve/s);
      assert.ok(await page.isHidden("#mark-form"));
      await show(page, "records");
      await textIs(page, "#records-total", /^0 records/);
    });
  });
});

test("the six exercises of the lesson keep their promises", async (context) => {
  const local = await startLocalCluster(["--solo-after", "never"]);
  context.after(() => local.stop());
  await withPage(local.link, {}, async (page) => {
    const entries = (node) => page.$$eval(`#nodes [data-node=${node}] .entry`, (boxes) => boxes.map((box) => box.ariaLabel));
    const lastIndex = async (node) => Number(/^index (\d+)/.exec((await entries(node)).at(-1))[1]);
    const cell = (node, label) => page.textContent(`#nodes [data-node=${node}] [data-label=${label}]`);
    const others = (node) => ["n1", "n2", "n3"].filter((other) => other !== node);
    const equalLogs = () => until("equal logs", async () => new Set([await entries("n1"), await entries("n2"), await entries("n3")].map(String)).size === 1);
    const write = async (node, outcome) => {
      await page.getByRole("button", { name: `Write to ${node}` }).click();
      await textIs(page, "#writes li", new RegExp(`to ${node}: ${outcome}`));
    };

    let leader = await healthyLeader(page);
    await page.locator("#ring-legend").getByText("Heartbeat").waitFor();
    await equalLogs();

    const before = await lastIndex(leader);
    const [follower] = others(leader);
    await write(follower, "committed");
    await until("one more committed entry", async () => (await entries(leader)).at(-1).match(`^index ${before + 1}, term \\d+, committed`));
    await equalLogs();

    await press(page, `Freeze ${follower}`, "10000");
    await textIs(page, "#banner", new RegExp(`${follower} is frozen`));
    await write(leader, "committed");
    await until("a shorter log", async () => (await lastIndex(leader)) === (await lastIndex(follower)) + 1);
    leader = await healthyLeader(page);
    await equalLogs();

    const term = Number(await cell(leader, "Term"));
    await press(page, `Crash ${leader}`);
    await textIs(page, "#replay-picture", /First commit after.*crashes.*has caught up/s);
    const crashed = leader;
    leader = await healthyLeader(page);
    assert.ok(leader !== crashed && Number(await cell(leader, "Term")) > term);
    assert.equal(await cell(crashed, "Role"), "Follower");
    const colour = (selector, property) => page.$eval(selector, (element, property) => getComputedStyle(element)[property], property);
    assert.equal(await colour(".diagram .span.leader", "fill"), await colour(".ring-node.leader", "backgroundColor"));

    await press(page, `Isolate ${leader}`, UNTIL_RESTORED);
    await until("two leaders", async () => (await page.locator("#nodes .pill.leader").count()) === 2);
    await until("an uncommitted entry", async () => /not committed/.test((await entries(leader)).at(-1)));
    await textIs(page, "#writes li", new RegExp(`to ${leader}: unknown.*no_quorum.*did not find the write`));
    await page.getByRole("button", { name: `Restore ${leader}` }).click();
    leader = await healthyLeader(page);
    await equalLogs();

    for (const node of others(leader)) {
      await press(page, `Isolate ${node}`, UNTIL_RESTORED);
      await textIs(page, `#nodes [data-node=${node}]`, /isolated/);
    }
    await textIs(page, "#banner", new RegExp(`^No quorum\\..*${leader} still has the role of leader, but cannot store records\\. Writes fail`));
    await write(leader, "unknown.*no_quorum");
    await assertAccessible(page, "a write without a quorum");
    await show(page, "records");
    await textIs(page, "#records-total", /possibly stale/);
    await show(page, "cluster");
    await page.getByRole("button", { name: `Restore ${others(leader)[0]}` }).click();
    await textIs(page, "#banner", /^n\d leads/);
    await write((await page.textContent("#banner")).slice(0, 2), "committed");
    await textIs(page, "#writes li:last-child", /unknown.*A later read/);
  });
});

test("a page that was opened before the invitations shows the next leader", async (context) => {
  const dir = await mkdtemp(path.join(tmpdir(), "stegcluster-browser-"));
  const ports = await freePorts(6);
  const nodes = [];
  context.after(async () => {
    for (const node of nodes) if (node.kill("SIGKILL")) await once(node, "exit");
    await rm(dir, { recursive: true, force: true });
  });
  const serve = (index, flags) => {
    const addresses = [`--listen=127.0.0.1:${ports[index]}`, `--raft-listen=127.0.0.1:${ports[index + 3]}`, `--data-dir=${dir}/${index}`];
    nodes.push(spawn(process.env.STEGCLUSTER, ["serve", ...flags, ...addresses], { stdio: "ignore" }));
  };
  serve(0, ["--init"]);
  await until("n1 to serve", async () => (await fetch(`http://127.0.0.1:${ports[0]}/readyz`)).ok);
  await withPage(`http://127.0.0.1:${ports[0]}/#/cluster`, { hasToken: false, hasJoiningNodes: true }, async (page) => {
    await textIs(page, "#banner", /^n1 is healthy/);
    for (const index of [1, 2]) {
      const line = execFileSync(process.env.STEGCLUSTER, ["members", "invite", `n${index + 1}`, `--servers=127.0.0.1:${ports[0]}`], { encoding: "utf8", stdio: "pipe" });
      serve(index, /stegcluster serve (.*)/.exec(line)[1].split(" "));
    }
    await textIs(page, "#banner", /All 3 nodes healthy\. The cluster survives/);
    await until("a stream to each node", async () => !(await page.textContent("#unreached")));
    nodes[0].kill("SIGKILL");
    await textIs(page, "#banner", /^n[23] leads\. n1 is down/);
  });
});

test("five nodes have their whole names, and the whole table", async (context) => {
  const cluster = await Cluster.start(5, { prefix: "node" });
  context.after(() => cluster.stop());
  await cluster.healthy("node1");
  await withPage(cluster.url("node1"), {}, async (page) => {
    await textIs(page, "#banner", /All 5 nodes healthy/);
    await press(page, "Isolate node2", UNTIL_RESTORED);
    await textIs(page, "#nodes [data-node=node2]", /isolated/);
    for (const width of [390, 1024, 1280, 1366, 1440, 1920]) {
      await page.setViewportSize({ width, height: 800 });
      const isCut = (part) => part.scrollWidth > part.clientWidth;
      for (const part of await page.locator("html, .nodes-card, .ring-node strong").all()) assert.ok(!(await part.evaluate(isCut)), `${part} at ${width}`);
    }
  });
});

test("the report of a drill has the whole diagram of a failover, on a phone and on paper", async (context) => {
  const dir = await mkdtemp(path.join(tmpdir(), "stegcluster-browser-"));
  context.after(() => rm(dir, { recursive: true, force: true }));
  execFileSync(process.env.STEGCLUSTER, ["failover-drill", "--local=3", "--iterations=1", "--report=drill.html"], { cwd: dir, stdio: "pipe" });
  await withPage(`file://${dir}/drill.html`, {}, async (page) => {
    await assertAccessible(page, "the report of a drill");
    await page.setViewportSize({ width: 360, height: 800 });
    assert.ok(await page.$eval("svg.diagram", (diagram) => diagram.getBoundingClientRect().right <= innerWidth));
    await page.emulateMedia({ media: "print" });
    assert.ok(await page.isVisible("svg.diagram"));
    assert.ok(await page.getByRole("heading", { name: "The slowest failover" }).isVisible());
  });
});

test("in solo mode no node is shown as the leader of the cluster, and the page looks for an unknown write", async (context) => {
  const local = await startLocalCluster([]);
  context.after(() => local.stop());
  await withPage(local.link, {}, async (page) => {
    const leader = await healthyLeader(page);
    const followers = ["n1", "n2", "n3"].filter((node) => node !== leader);
    for (const node of followers) {
      await press(page, `Isolate ${node}`, UNTIL_RESTORED);
      await textIs(page, `#nodes [data-node=${node}]`, /isolated/);
    }
    await page.getByRole("button", { name: `Write to ${leader}` }).click();
    await textIs(page, "#banner", /^No quorum\..*n1, n2 and n3 are in solo mode, and cannot store records\./);
    assert.equal(await page.locator("#nodes .pill.leader, .ring-node.leader").count(), 0);
    assert.doesNotMatch(await page.textContent("#nodes tbody"), /Leader/);
    await page.getByRole("button", { name: `Restore ${followers[0]}` }).click();
    await textIs(page, "#writes li", /unknown.*A later read/);
  });
});

test("the banner is true throughout a planned restart, a kill of a frozen node, and a second loss", async (context) => {
  const cluster = await Cluster.start(3);
  context.after(() => cluster.stop());
  const { leader_id: leader } = await cluster.healthy("n1");
  const [home, other] = ["n1", "n2", "n3"].filter((node) => node !== leader);
  await withPage(cluster.url(home), {}, async (page) => {
    await healthyLeader(page);
    await page.evaluate(() => {
      const banner = document.getElementById("banner");
      window.banners = [];
      new MutationObserver(() => window.banners.push(banner.textContent)).observe(banner, { childList: true });
    });
    const newBanners = () => page.evaluate(() => window.banners.splice(0).join("\n"));

    const { process: stopped } = cluster.nodes.get(leader);
    stopped.kill("SIGTERM");
    await once(stopped, "exit");
    await textIs(page, "#banner", new RegExp(`${leader} is down`));
    cluster.run(leader);
    await healthyLeader(page);
    assert.doesNotMatch(await newBanners(), /No quorum|Writes fail/);

    await press(page, `Freeze ${other}`, "10000");
    await textIs(page, "#banner", new RegExp(`${other} is frozen`));
    await cluster.kill(other);
    await textIs(page, "#banner", new RegExp(`${other} is down`));

    await cluster.kill(leader);
    await textIs(page, "#banner", /^No quorum\./);
    assert.doesNotMatch(await newBanners(), /are down.*If one more node fails/);
  });
});

test("a node in solo mode embeds and extracts without records, and does not mark", async (context) => {
  const cluster = await Cluster.start(3, { only: 1 });
  context.after(() => cluster.stop());
  await until("n1 to be in solo mode", async () => (await cluster.status("n1")).nodes.some((node) => node.mode === "solo"));
  await withPage(cluster.url("n1"), {}, async (page) => {
    await textIs(page, "#banner", /^No cluster yet\. n2 and n3 are down\. n1 is in solo mode, and cannot store records\. Embed and Extract work, but make no records\.$/);
    await textIs(page, "#nodes [data-node=n1]", /Leader, solohealthy/);
    assert.equal(await page.locator(".faults:visible").count(), 1, "a node that never started has no menu");
    assert.ok(await fitsWindow(page));
    await show(page, "embed");
    await page.setInputFiles("#embed-secret input", text("letter.txt"));
    await page.setInputFiles("#embed-cover input", png);
    await page.click("#embed-form button[type=submit]");
    await textIs(page, "#embed-outcome dl", /^RecordnoneCreated byn1/);
    await textIs(page, "#embed-outcome", /made no record of this embed/);
    const image = await download(page, "#embed-download");

    await show(page, "extract");
    await page.fill("#extract-pass", await page.textContent("#embed-passphrase strong"));
    await page.setInputFiles("#extract-image input", { name: image.name, mimeType: "image/png", buffer: image.bytes });
    await page.click("#extract-form button[type=submit]");
    await textIs(page, "#extracted-text", /größer als ein Satz/);

    await show(page, "mark");
    assert.ok((await page.isVisible("#mark-no-quorum")) && (await page.isDisabled("#mark-form button[type=submit]")));

    await show(page, "load");
    await page.selectOption("#bench-mode", "embed");
    await page.selectOption("#bench-form select[name=unit]", "requests");
    await page.fill("#bench-clients", "2");
    await page.fill("#bench-amount", "3");
    await page.click("#bench-start");
    await textIs(page, "#bench-outcome h2", /^Done$/);
    assert.match(await page.textContent("#bench-outcome dl"), /^Requests0 ok, 6 without a record, 0 failed/);
    await page.selectOption("#bench-mode", "roundtrip");
    await page.click("#bench-start");
    await textIs(page, "#bench-outcome .message.bad", /^FAIL: 6 of 6 requests stored nothing/);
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
    await textIs(page, "#trace-outcome h2", /^The ledger is empty$/);
    await show(page, "mark");
    await page.click("#mark-form summary");
    for (const [image, name, title] of [[png, "anna", ""], [png, "bob", "<b>Launch"], [jpeg, "anna", ""]]) {
      await page.setInputFiles("#mark-image input", image);
      await page.fill("#mark-names", name);
      await page.fill("#mark-image-title", title);
      await page.click("#mark-form button[type=submit]");
      await page.waitForSelector("#mark-summary");
    }
    const listed = (expected) =>
      page.waitForFunction((expected) => Array.from(document.querySelectorAll("#records-table .name"), (cell) => cell.textContent).join(" ") === expected, expected);
    await show(page, "records");
    await listed("anna photo.jpg bob <b>Launch anna photo.png");
    await page.setInputFiles("#records-image", png);
    await listed("bob <b>Launch anna photo.png");
    await page.fill("#records-for", "ANN");
    await listed("anna photo.png");
    await assertAccessible(page, "filtered records");
    await page.setInputFiles("#records-image", text("edited.png"));
    await textIs(page, "#records-outcome", /Nothing in the ledger matches.*use Trace/);
    await page.click("#records-image-clear");
    await listed("anna photo.jpg anna photo.png");
    // Only names count, although the search also finds this title.
    await page.fill("#records-for", "launch");
    await textIs(page, "#records-outcome", /Nothing in the ledger matches/);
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

  const total = async () => (await (await fetchAsOwner(`${cluster.url("n1")}/api/v1/records?limit=1`)).json()).total;

  async function mark(page, summary) {
    await page.click("#mark-form button[type=submit]");
    assert.match(await page.textContent("#mark-summary"), summary);
  }

  const texts = (page, selector) => page.locator(selector).allTextContents();
  const fakeImage = (name) => ({ name, mimeType: "image/jpeg", buffer: Buffer.from(name) });

  /**
   * Responds to `/api/v1/mark` without marking, and returns the requests as
   * `{id, recipient, name}`. A request for which `isHeld` returns true gets no response.
   */
  async function fakeMarking(page, isHeld = () => false) {
    const requests = [];
    await page.exposeFunction("onMark", (request) => {
      requests.push(request);
      return isHeld(requests);
    });
    await page.context().addInitScript(() => {
      const send = fetch;
      globalThis.fetch = async (url, init) => {
        if (url.includes("/api/v1/records/")) return Response.json({ mark: {} });
        if (url.endsWith("/api/delivery/image")) return Response.json({ sha256: init.body.get("file").name[0].repeat(64), media_type: "image/jpeg", is_copy: false });
        if (!url.endsWith("/api/v1/mark")) return send(url, init);
        const request = { id: init.headers["Idempotency-Key"], recipient: init.body.get("for"), name: init.body.get("file").name };
        if (await onMark(request)) await new Promise((_, reject) => init.signal.addEventListener("abort", () => reject(init.signal.reason)));
        const image_b64 = btoa(`${request.name} for ${request.recipient}`);
        return Response.json({ image_b64, media_type: "image/jpeg", record: { id: request.id, mark: {} }, robustness: "strong", warnings: [] });
      };
    });
    await page.reload();
    return requests;
  }

  test("the list is shown as the node reads it, and a rejected list marks nothing", async () => {
    await withPage(cluster.url("n1"), {}, async (page) => {
      const requests = await fakeMarking(page);
      await show(page, "mark");
      await page.setInputFiles("#mark-image input", fakeImage("a.jpg"));
      await page.fill("#mark-names", "Weber, Tom\nMeyer, Tom");
      await textIs(page, "#mark-list", /^2 recipients, read as one name on each line/);
      assert.deepEqual(await texts(page, "#mark-list li"), ["Weber, Tom", "Meyer, Tom"]);

      await page.fill("#mark-names", `anna\n${"x".repeat(1000)}`);
      await page.click("#mark-form button[type=submit]");
      await textIs(page, "#mark-outcome [role=alert]", /^Could not read the list of recipients.*[Ll]ine 2/);
      assert.deepEqual(requests, []);

      await page.setInputFiles("#mark-list-file", text("list.csv", Buffer.from('\ufeffname,email\r\n"Weber, Ida",ida@example.org\r\n=Ä1+1,sum@example.org\r\n')));
      await mark(page, /^Marked 2 of 2 copies/);
      await textIs(page, "#mark-list", /^2 recipients, read as a table, with the names from “name”, and the addresses from “email”/);
      assert.deepEqual(await texts(page, "#mark-list li"), ["Weber, Ida <ida@example.org>", "=Ä1+1 <sum@example.org>"]);
      await assertAccessible(page, "a parsed list");
      const rows = [`"Weber, Ida",ida@example.org,a.Weber__Ida.jpg,${requests[0].id}`, `'=Ä1+1,sum@example.org,a._Ä1+1.jpg,${requests[1].id}`];
      assert.equal((await download(page, "#mark-manifest")).bytes.toString(), `\ufeffrecipient,email,file,record\n${rows.join("\n")}\n`);
      assert.deepEqual(requests.map(({ recipient }) => recipient), ["Weber, Ida <ida@example.org>", "=Ä1+1 <sum@example.org>"]);
    });
  });

  test("a bad file is listed, and each recipient gets a ZIP with the other copies", async () => {
    await withPage(cluster.url("n1"), {}, async (page) => {
      page.setDefaultTimeout(90_000);
      await show(page, "mark");
      const before = await total();
      const images = [{ ...png, name: "Grün_1.png" }, { name: "..\\grün_2.dat", mimeType: "application/octet-stream", buffer: COVER }];
      await page.setInputFiles("#mark-image input", [images[0], fakeImage("notes.jpg"), images[1]]);
      await page.fill("#mark-names", "anna\n李");
      await mark(page, /^Marked 4 of 6 copies\. 2 failed\./);
      assert.equal(await page.locator("#mark-failures p").count(), 1);
      await textIs(page, "#mark-failures", /^Could not mark notes\.jpg for anna and 李\. n1 reports/);
      await assertAccessible(page, "a batch");
      const incomplete = await download(page, "#mark-zip");
      assert.equal(incomplete.name, "marked-copies.INCOMPLETE.zip");
      assert.deepEqual([...unzip(incomplete.bytes).keys()], ["anna.INCOMPLETE.zip", "李.INCOMPLETE.zip", "manifest.csv"]);

      await page.getByRole("button", { name: "Remove notes.jpg" }).click();
      await mark(page, /^Marked 4 of 4 copies/);
      assert.equal(await total(), before + 4, "a second press makes no records");
      assert.equal(await page.locator("#mark-copies li").count(), 2);
      const all = unzip((await download(page, "#mark-zip")).bytes);
      assert.deepEqual([...all.keys()], ["anna.zip", "李.zip", "manifest.csv"]);
      assert.deepEqual([...unzip(all.get("李.zip")).keys()], ["Grün_1.png", "grün_2.jpg"]);
      assert.deepEqual(unzip((await download(page, "#mark-copies li:nth-child(2) > button")).bytes), unzip(all.get("李.zip")));
      // The ledger must confirm each row of the manifest: this file is this recipient's copy.
      const rows = all.get("manifest.csv").toString().trim().split("\n").slice(1);
      assert.equal(rows.length, 4);
      for (const [recipient, , file, id] of rows.map((row) => row.split(","))) {
        const record = await (await fetchAsOwner(`${cluster.url("n1")}/api/v1/records/${id}`)).json();
        const copy = unzip(all.get(`${recipient}.zip`)).get(file.replace(`${recipient}/`, ""));
        assert.deepEqual([record.mark.for, record.stego_sha256], [recipient, createHash("sha256").update(copy).digest("hex")]);
      }
    });
  });

  test("a stopped, extended or reloaded batch makes only what is missing", async () => {
    await withPage(cluster.url("n1"), {}, async (page) => {
      const requests = await fakeMarking(page, (requests) => requests.length === 4);
      const fill = async (names, files) => {
        await show(page, "mark");
        await page.setInputFiles("#mark-image input", files.map(fakeImage));
        await page.fill("#mark-names", names);
      };
      assert.ok(!(await asksBeforeUnload(page)));
      await fill("anna\nbob", ["a.jpg", "b.jpg"]);
      await page.click("#mark-form button[type=submit]");
      await textIs(page, "#mark-progress-text", /^Marking copy 4 of 4/);
      await assertAccessible(page, "a running batch");
      await page.click("#mark-stop");
      await page.waitForSelector("#mark-summary");
      await textIs(page, "#mark-summary", /^Marked 3 of 4 copies\. Stopped with 1 left/);
      assert.deepEqual(await texts(page, "#mark-copies .pill"), ["strong watermarks", "incomplete"]);

      await fill("anna\nbob\ncarl", ["a.jpg", "b.jpg", "c.jpg"]);
      await mark(page, /^Marked 9 of 9 copies/);
      const made = requests.slice(4).map(({ name, recipient }) => `${name} ${recipient}`);
      assert.deepEqual(made, ["a.jpg carl", "b.jpg bob", "b.jpg carl", "c.jpg anna", "c.jpg bob", "c.jpg carl"]);
      await download(page, "#mark-copies li:first-child > button");
      // A stray key hides the copies, but does not lose them.
      await page.fill("#mark-names", "anna\nbob\ncarl");
      assert.ok(await asksBeforeUnload(page));
      await mark(page, /^Marked 9 of 9 copies/);
      assert.equal(requests.length, 10);

      // Another tab cleans up when it opens. It must leave this tab's copies alone.
      const other = await page.context().newPage();
      await other.goto(cluster.url("n1"));
      await textIs(other, "#banner", /^n1 is healthy/);
      const all = unzip((await download(page, "#mark-zip")).bytes);
      assert.equal(unzip(all.get("bob.zip")).get("b.jpg").toString(), "b.jpg for bob");
      assert.ok(!(await asksBeforeUnload(page)));

      await page.evaluate(() => localStorage.setItem("stegcluster.record.1", "an id of version 0.8.0"));
      await page.reload();
      await until("the old copies to be deleted", () => page.evaluate(async () => (await indexedDB.databases()).length === 0));
      assert.equal(new Set(requests.map(({ id }) => id)).size, 9, "the stopped request is repeated with its id");
      assert.deepEqual(await page.evaluate(() => Object.keys(localStorage).filter((name) => name.includes("record"))), []);
    });
  });

  test("a full storage stops the batch, and only downloaded batches give way", async () => {
    await withPage(cluster.url("n1"), {}, async (page) => {
      await fakeMarking(page);
      // This storage holds two copies.
      await page.evaluate(() => {
        const { put, delete: remove } = IDBObjectStore.prototype;
        const keys = new Set();
        IDBObjectStore.prototype.put = function (blob, key) {
          if (keys.size === 2) throw new DOMException("full", "QuotaExceededError");
          keys.add(key);
          return put.call(this, blob, key);
        };
        IDBObjectStore.prototype.delete = function (key) {
          keys.delete(key);
          return remove.call(this, key);
        };
      });
      await show(page, "mark");
      await page.setInputFiles("#mark-image input", fakeImage("a.jpg"));
      await page.fill("#mark-names", "anna\nbob\ncarl\ndora");
      await mark(page, /^Marked 2 of 4 copies\. Stopped with 2 left/);
      await textIs(page, "#mark-outcome [role=alert]", /no space for more copies.*fewer recipients at a time/);
      await page.fill("#mark-names", "carl\ndora");
      await mark(page, /^Marked 0 of 2 copies/);
      await page.fill("#mark-names", "anna\nbob");
      await mark(page, /^Marked 2 of 2 copies/);
      await download(page, "#mark-zip");
      await page.fill("#mark-names", "carl\ndora");
      await mark(page, /^Marked 2 of 2 copies/);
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
      await page.route("**/api/delivery/image", (route) => route.fulfill({ json: { sha256: "0".repeat(64), media_type: "image/png", is_copy: false } }));
      await page.route("**/api/v1/mark", (route) => {
        ids.push(route.request().headers()["idempotency-key"]);
        return ids.length === 1 ? route.abort() : route.fulfill({ status: 403, json: { error: "wrong role", code: "forbidden" } });
      });
      for (const reason of [/connection to n1 failed/, /Wrong role/]) {
        await mark(page, /^Marked 0 of 2 copies\. Stopped with 2 left/);
        await textIs(page, "#mark-outcome [role=alert]", reason);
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
          if (url.endsWith("/api/v1/mark")) globalThis.fields = [...init.body].filter(([name]) => name !== "file").join(" ");
          return send(url, init);
        };
      });
      const before = await total();
      await page.setInputFiles("#mark-image input", png);
      await page.fill("#mark-names", "olga");
      await mark(page, /^Marked 1 of 1 copy\./);
      assert.equal(await page.evaluate(() => fields), "for,olga title,photo.png");
      assert.ok(await page.isHidden("#mark-zip"));
      await page.click("#mark-form summary");
      await page.selectOption("#mark-format", "webp");
      await page.selectOption("#mark-background", "white");
      await page.selectOption("#mark-metadata", "all");
      await mark(page, /^Marked 1 of 1 copy\./);
      assert.equal(await page.evaluate(() => fields), "for,olga title,photo.png format,webp background,white metadata,all");
      assert.equal((await download(page, "#mark-copies li > button")).name, "photo.olga.webp");
      assert.equal(await total(), before + 2);
    });
  });

  const finding = (records, images, leads, headline) => ({ records, images, leads, headline });

  test("warnings are shown, also if the browser cannot show the original", async () => {
    const form = new FormData();
    form.set("file", new Blob([PNG_COVER]));
    form.set("for", "anna");
    form.set("path", "photo.png");
    const marked = await (await fetchAsOwner(`${cluster.url("n1")}/api/v1/mark`, { method: "POST", body: form, headers: { Accept: "application/json" } })).json();
    const { record } = marked;
    const traced = { match: "mark", sha256: "0".repeat(64), records: [record], leads: [], images: [], file_record: { ...record, mark: undefined, method: "lsb" }, findings: [finding([0], [], [])], warnings: [{ code: "frames_ignored", message: "only one frame was searched" }] };
    const heic = { name: "phone.heic", mimeType: "image/heic", buffer: SECRET };
    await withPage(cluster.url("n1"), {}, async (page) => {
      const responses = [
        { ...marked, robustness: "strong", warnings: [{ code: "wrong_clock", message: "set the clock" }] },
        { ...marked, robustness: "weak", warnings: [{ code: "weak_watermark", message: "the watermark is weak", remedy: "use_png" }] },
      ];
      await page.route("**/api/v1/mark", (route) => route.fulfill({ json: responses.shift() }));
      await page.route("**/api/v1/trace*", (route) => route.fulfill({ json: traced }));
      assert.equal(await page.locator("input[accept]").count(), 0);
      await show(page, "mark");
      await page.setInputFiles("#mark-image input", png);
      await page.fill("#mark-names", "anna");
      await mark(page, /^Marked 1 of 1 copy\.$/);
      await textIs(page, "#mark-warnings", /^Set the clock\.$/);
      await download(page, "#mark-copies li > button");
      await textIs(page, "#mark-photos .pill.good", /^marked$/);

      await page.route("**/api/delivery/image", (route) => route.fulfill({ json: { sha256: "0".repeat(64), media_type: "image/png", is_copy: false } }));
      await page.setInputFiles("#mark-image input", heic);
      await mark(page, /^Marked 1 of 1 copy\. 1 has a weak watermark\.$/);
      await textIs(page, "#mark-copies", /weak watermark/);
      await textIs(page, "#mark-warnings", /^phone\.heic: The watermark is weak; set Format to PNG\.$/);
      await textIs(page, "#mark-figure", /cannot show the original/);
      assert.ok((await page.isHidden("#mark-flip")) && (await page.isVisible("#mark-after")));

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
      { ...nothing, match: "mark", chance: 1e-12, records: [copy("anna"), copy("<b>bob", [{ id: "anna-mark" }])], images: [image], findings: [{ ...finding([0, 1], [0], [0], "has the watermark of the copy made for anna, marked again for <b>bob"), remedy: "add_original" }] },
      { ...nothing, match: "forgery", findings: [finding([], [], [0])] },
    ];
    await withPage(cluster.url("n1"), { width: 400 }, async (page) => {
      await page.route("**/api/v1/trace*", (route) => route.fulfill({ json: responses.shift() }));
      await show(page, "trace");
      await page.setInputFiles("#trace-image input", png);
      await textIs(page, ".traced .verdict", /^Has the watermark of the copy made for anna, marked again for <b>bob$/);
      await textIs(page, ".traced .copies", /The copy for anna, marked again for <b>bob/);
      assert.match(await page.innerText(".traced"), /check for forgeries was skipped\. Add the original before you accuse/);
      await textIs(page, ".traced .message:last-of-type", /evidence for <b>bob partly relies.*forged.*the name is less certain\. Add the original/);
      await textIs(page, ".traced tbody", /^annanamed21\.042\.0.*carlnot named0\.30\.6$/);
      await assertAccessible(page, "a chain with a lead");
      assert.ok(await page.evaluate(() => document.documentElement.scrollWidth <= innerWidth));

      // A screenshot is pasted while no drop zone has the focus.
      await page.evaluate(() => {
        const clipboardData = new DataTransfer();
        clipboardData.items.add(new File(["pixels"], "image.png", { type: "image/png" }));
        document.activeElement.dispatchEvent(new ClipboardEvent("paste", { clipboardData, bubbles: true }));
      });
      await textIs(page, "#trace-image .drop-name", /^image\.png/);
      await textIs(page, "#trace-outcome h2", /^Nobody is named$/);
      await textIs(page, "#trace-images", /^A watermark of photo\.pngA mismatch, not proof.*No evidence against the recipient/);
      assert.equal(await page.locator(".traced.proved").count(), 0);
    });
  });

  /** Returns a record of the image `title`, whose original has the content `title`. */
  const recordOf = (title, name) => ({ id: name, time_ms: 0, method: "mark", cover_sha256: createHash("sha256").update(title).digest("hex"), mark: { id: name, for: name, title } });

  /** Returns the located image of a record. */
  function located({ id, cover_sha256, mark }, named) {
    const view = { part: 1, scale: 1, degrees: 0, mirrored: false, aspect: 1 };
    const scores = [{ record: id, for: mark.for, fingerprint: 1, pattern: 1, named, chance: named ? 1e-12 : undefined }];
    return { original_sha256: cover_sha256, title: mark.title, detection: "informed", view, similarity: 1, copies: 1, threshold: 6, confirmation_threshold: 3, scores };
  }

  const ANNAS_COPY = "has the watermark of the copy made for anna";
  const NOT_FOUND = { match: "none", sha256: "0".repeat(64), records: [], leads: [], images: [], findings: [], warnings: [] };

  test("each image has its own card, and a lead stays with its image", async () => {
    const anna = recordOf("a.jpg", "anna");
    const bob = recordOf("b.jpg", "bob");
    const leads = [
      { kind: "unconfirmed", record: recordOf("c.jpg", "carl"), message: "too little matches" },
      { kind: "similar", record: bob, message: "this is one of your images, but no recipient's watermark could be read; add the original, or crop to the image" },
    ];
    const findings = [finding([0], [1], [], ANNAS_COPY), finding([], [0], [1]), finding([], [], [0])];
    await withPage(cluster.url("n1"), {}, async (page) => {
      await page.route("**/api/v1/trace*", (route) => route.fulfill({ json: { ...NOT_FOUND, match: "mark", records: [anna], images: [located(bob, false), located(anna, true)], leads, findings } }));
      await show(page, "trace");
      await page.setInputFiles("#trace-image input", png);
      await textIs(page, "#trace-outcome h2", /^1 image traced, 2 other findings$/);
      assert.deepEqual(await texts(page, ".traced h3"), ["a.jpg", "b.jpg", "A watermark of c.jpg"]);
      const [first, second, third] = await page.locator(".traced").allInnerTexts();
      assert.match(first, /Has the watermark of the copy made for anna\s/);
      assert.doesNotMatch(first, /proof|fingerprint/);
      assert.match(second, /no recipient's watermark could be read.*add the original, or crop/s);
      assert.equal(second.match(/one of your images/g).length, 1);
      assert.equal(third.match(/not proof/g).length, 1);
      assert.doesNotMatch(second, /bob/);
      assert.match(third, /A lead, not proof.*Unconfirmed: the copy for carl/s);
    });
  });

  test("a video is skipped, and a file that is too large is not sent", async () => {
    await withPage(cluster.url("n1"), {}, async (page) => {
      const uploads = [];
      page.on("request", (request) => request.method() === "POST" && uploads.push(request.url()));
      await show(page, "trace");
      await page.setInputFiles("#trace-original input", { name: "clip.mp4", mimeType: "video/mp4", buffer: SECRET });
      await textIs(page, "#trace-original", /Skipped clip\.mp4: not an image/);
      await page.$eval("#trace-image", (zone) => {
        const dataTransfer = new DataTransfer();
        dataTransfer.items.add(new File(Array(200).fill(new Blob([new Uint8Array(1 << 20)])), "panorama.tif"));
        zone.dispatchEvent(new DragEvent("drop", { dataTransfer }));
      });
      await textIs(page, "#trace-outcome .message.bad", /size of panorama\.tif is 2\d\d.*, and the limit is 1\d\d/);
      assert.deepEqual(uploads, [`${cluster.url("n1")}/api/delivery/files`]);
    });
  });

  test("each original becomes a reference, and up to three also go into the trace and the report", async () => {
    const anna = recordOf("2.jpg", "anna");
    const files = Array.from({ length: 4 }, (_, number) => fakeImage(`${number}.jpg`));
    await withPage(cluster.url("n1"), {}, async (page) => {
      const batches = [];
      const originalsIn = (route) => [...route.request().postData().matchAll(/name="original"; filename="(.*?)"/g)].map((match) => match[1]);
      const references = [];
      await page.route("**/api/references*", (route) => {
        references.push(route.request().postData().match(/filename="(.*?)"/)[1]);
        return route.fulfill({ json: {} });
      });
      await page.route("**/api/v1/trace*", (route) => {
        batches.push(originalsIn(route));
        return route.fulfill({ json: batches.at(-1).includes("2.jpg") ? { ...NOT_FOUND, match: "mark", records: [anna], images: [located(anna, true)], findings: [finding([0], [0], [], ANNAS_COPY)] } : NOT_FOUND });
      });
      await page.route("**/api/v1/report*", (route) => route.fulfill({ contentType: "text/html", body: originalsIn(route).join() }));
      await show(page, "trace");
      await page.setInputFiles("#trace-original input", files);
      await page.setInputFiles("#trace-image input", fakeImage("leak.jpg"));
      await textIs(page, "#trace-outcome h2", /^Not found$/);
      assert.deepEqual(references, ["0.jpg", "1.jpg", "2.jpg", "3.jpg"]);
      await page.click("#trace-original .remove");
      await textIs(page, "#trace-outcome h2", /^Not found$/);
      await page.setInputFiles("#trace-original input", files.slice(0, 3));
      await textIs(page, ".traced .verdict", /anna$/);
      // With four originals, after their removal, and with three.
      assert.deepEqual(batches, [[], [], ["0.jpg", "1.jpg", "2.jpg"]]);
      assert.equal((await download(page, "#trace-report")).bytes.toString(), batches.at(-1).join());
    });
  });

  test("no view shows a command-line flag, and each remedy has words", async () => {
    const { components } = await (await fetch(`${cluster.url("n1")}/openapi.json`)).json();
    // The Trace view has a field for the original, and its own sentences about it.
    const remedies = components.schemas.Remedy.enum.filter((remedy) => remedy !== "add_original");
    const flag = /(^|[\s(`])--[a-z]/;
    await withPage(cluster.url("n1"), {}, async (page) => {
      await textIs(page, "#banner", /^n1 is healthy/);
      const withoutCommands = (body) => ["drill-command", "init-command"].reduce((text, id) => text.replace(document.getElementById(id).textContent, ""), body.textContent);
      assert.doesNotMatch(await page.$eval("body", withoutCommands), flag);
      const texts = await page.evaluate(async (all) => all.map((remedy) => ({ message: "fact", remedy })).map((await import("./page/api.js")).warningText), remedies);
      for (const text of texts) assert.match(text, /^Fact; [^-]+$/);
    });
  });

  test("a finished copy is made again if the ledger no longer names its recipient", async () => {
    await withPage(`${cluster.url("n1")}/#/mark`, {}, async (page) => {
      await page.setInputFiles("#mark-image input", png);
      await page.fill("#mark-names", "erika");
      await mark(page, /^Marked 1 of 1 copy/);
      const assertTraceable = async () => {
        await mark(page, /^Marked 1 of 1 copy/);
        const { bytes } = await download(page, "#mark-copies li > button");
        const { records } = await (await fetchAsOwner(`${cluster.url("n1")}/api/v1/records?for=erika`)).json();
        assert.deepEqual(records.map((record) => record.stego_sha256), [createHash("sha256").update(bytes).digest("hex")]);
      };
      execFileSync(process.env.STEGCLUSTER, ["records", "forget", "--for", "erika", "--yes", "--servers", cluster.url("n1")], { stdio: "pipe", env: { HOME: cluster.dir } });
      await assertTraceable();

      // Another ledger begins at the same address.
      await cluster.kill("n1");
      execFileSync(process.env.STEGCLUSTER, ["start-over", "--data-dir", path.join(cluster.dir, "n1")], { stdio: "pipe" });
      cluster.run("n1");
      await cluster.healthy("n1");
      await textIs(page, "#banner", /^Another cluster now responds/);
      await page.reload();
      await page.setInputFiles("#mark-image input", png);
      await page.fill("#mark-names", "erika");
      await assertTraceable();
    });
  });

  test("a single node opens at Mark, and shows no banner, no faults and no Raft", async () => {
    await withPage(cluster.url("n1"), {}, async (page) => {
      await page.waitForSelector("#view-mark:not([hidden])");
      await textIs(page, "#banner", /^n1 is healthy/);
      assert.ok(await page.isHidden("#banner"));
      for (const view of ["cluster", "load"]) {
        await show(page, view);
        assert.doesNotMatch(await page.innerText("body"), /lead|term|\blog\b|quorum|failover|crash/i);
      }
    });
  });

  test("a dropped folder gives its images, also those of its subfolders", async () => {
    const folder = path.join(cluster.dir, "shoot");
    await mkdir(path.join(folder, "day 2"), { recursive: true });
    // A browser lists a folder in parts of 100 entries.
    const images = [...Array.from({ length: 101 }, (_, number) => `${number}.jpg`), "day 2/0.JPG"];
    for (const name of [...images, ".DS_Store", "._0.jpg", "0.xmp"]) await writeFile(path.join(folder, name), name);
    await withPage(`${cluster.url("n1")}/#/mark`, {}, async (page) => {
      await fakeMarking(page);
      await drop(page, "#mark-image", folder);
      await textIs(page, "#mark-image .drop-name", /^102 files, .*Skipped 0\.xmp: not an image$/);
      await page.fill("#mark-names", "anna");
      await mark(page, /^Marked 102 of 102 copies/);
      assert.equal(unzip((await download(page, "#mark-copies li > button")).bytes).size, 102);
    });
  });

  test("the page and the command give one folder the same paths, copies and manifest", async () => {
    const folder = path.join(cluster.dir, "wedding");
    const out = path.join(cluster.dir, "delivery");
    const list = path.join(cluster.dir, "list.csv");
    const stegcluster = (...args) => execFileSync(process.env.STEGCLUSTER, [...args, "--servers", new URL(cluster.url("n1")).host], { stdio: "pipe" });
    const files = { "Church/IMG_1.png": PNG_COVER, "Party: late/IMG_1.png": PNG_COVER, "no extension": PNG_COVER, "1.JPG": COVER, "1.NEF": "II*\0", "1.xmp": "<x/>", ".trashed-2.png": PNG_COVER };
    // With its extension, this name is too long for a file system.
    files["x".repeat(254)] = PNG_COVER;
    for (const [name, content] of Object.entries(files)) {
      await mkdir(path.dirname(path.join(folder, name)), { recursive: true });
      await writeFile(path.join(folder, name), content);
    }
    await writeFile(list, "name,email\nAnna Berg,anna@example.com\n");
    // This leaves a marked copy in the folder.
    stegcluster("mark", path.join(folder, "Church/IMG_1.png"), "--for", "tom");
    stegcluster("mark", "--recursive", folder, "--for-file", list, "--out", out);
    const rows = (manifest) => String(manifest).split("\n").sort();
    const expected = rows(await readFile(path.join(out, "manifest.csv")));
    assert.equal(expected.length, 7);

    await withPage(cluster.url("n1"), {}, async (page) => {
      await page.waitForSelector("#view-mark:not([hidden])");
      await drop(page, "#mark-image", folder);
      await textIs(page, "#mark-image .drop-name", /^6 files, .*Skipped \.trashed-2\.png: hidden.*Skipped 1\.NEF: a RAW file\. Skipped 1\.xmp: not an image$/);
      await page.waitForFunction(() => [...document.querySelectorAll("#mark-photos img")].filter((image) => image.naturalWidth).length === 6);
      await page.setInputFiles("#mark-list-file", list);
      await textIs(page, "#mark-list", /^1 recipient/);
      await mark(page, /^Marked 5 of 5 copies/);
      assert.deepEqual(rows((await download(page, "#mark-manifest")).bytes), expected);
      const copies = unzip((await download(page, "#mark-copies li > button")).bytes);
      assert.equal(copies.size, 5);
      for (const [name, bytes] of copies) assert.ok((await readFile(path.join(out, "Anna Berg", name))).equals(bytes), name);
      const states = await texts(page, "#mark-photos .pill");
      assert.deepEqual(states.filter((state) => !/^(marked|weak)/.test(state)), ["skipped: a marked copy"]);
      await assertAccessible(page, "the thumbnails");

      // These folders keep their names, because their copies would collide.
      const folders = ["Church", "Party: late"].map((name) => path.join(folder, name));
      stegcluster("mark", "--recursive", ...folders, "--for-file", list, "--out", `${out}-2`);
      await drop(page, "#mark-image", ...folders);
      await textIs(page, "#mark-image .drop-name", /^3 files/);
      await mark(page, /^Marked 2 of 2 copies/);
      assert.deepEqual([...unzip((await download(page, "#mark-copies li > button")).bytes).keys()], ["Church/IMG_1.png", "Party: late/IMG_1.png"]);
      assert.deepEqual(rows((await download(page, "#mark-manifest")).bytes), rows(await readFile(path.join(`${out}-2`, "manifest.csv"))));

      // The file dialog follows the same rule.
      await page.click("#mark-image .remove");
      await page.setInputFiles("#mark-image input", ["1.JPG", "1.NEF", "1.xmp", "no extension"].map((name) => path.join(folder, name)));
      await textIs(page, "#mark-image .drop-name", /^2 files, .*Skipped 1\.NEF: a RAW file\. Skipped 1\.xmp: not an image$/);
    });
  });

  test("of 500 photos, only those in view are decoded", async () => {
    await withPage(`${cluster.url("n1")}/#/mark`, {}, async (page) => {
      const buffer = bmp(64);
      await page.setInputFiles("#mark-image input", Array.from({ length: 500 }, (_, number) => ({ name: `${number}.bmp`, mimeType: "image/bmp", buffer })));
      await page.waitForSelector("#mark-photos li:first-child img[src]");
      await page.locator("#mark-photos li:last-child").scrollIntoViewIfNeeded();
      await page.waitForSelector("#mark-photos li:last-child img[src]");
      assert.equal(await page.locator("#mark-photos li").count(), 500);
      assert.ok((await page.locator("#mark-photos img[src]").count()) < 100);
    });
  });
});

test("a page without the node's token says how to get it, and keeps its form and its results", async () => {
  const cluster = await Cluster.start(1);
  try {
    await cluster.healthy("n1");
    await withPage(`${cluster.url("n1")}/#/mark`, { hasToken: false }, async (page) => {
      const notice = "#view-mark .if-needs-token";
      await textIs(page, notice, /run stegcluster status in a terminal/);
      await assertAccessible(page, "the notice about the token");
      await page.setInputFiles("#mark-image input", { name: "a.png", mimeType: "image/png", buffer: PNG_COVER });
      await page.fill("#mark-names", "anna");
      await page.click("#mark-form [type=submit]");
      await page.fill("#token-input", `${cluster.url("n1")}/#token=${await cluster.adminToken("n1")}`);
      await page.keyboard.press("Enter");
      await page.waitForSelector("#mark-figure");
      await page.waitForSelector(notice, { state: "hidden" });

      await cluster.kill("n1");
      cluster.nodes.get("n1").token = "the-token-of-the-next-start";
      cluster.run("n1");
      await page.waitForSelector(notice);
      assert.ok(await page.isVisible("#mark-figure"));
      await page.evaluate(() => (location.hash = "#token=the-token-of-the-next-start"));
      await page.waitForSelector(notice, { state: "hidden" });
      assert.ok(await page.isVisible("#mark-figure"));
      assert.equal(await page.inputValue("#mark-names"), "anna");
      await show(page, "records");
      await textIs(page, "#records-total", /^1 record/);
    });
  } finally {
    await cluster.stop();
  }
});

test("a page marks nothing on another cluster that takes its node's port", async (context) => {
  const cluster = await Cluster.start(1);
  context.after(() => cluster.stop());
  await cluster.healthy("n1");
  await withPage(`${cluster.url("n1")}/#/mark`, {}, async (page) => {
    await page.setInputFiles("#mark-image input", png);
    await page.fill("#mark-names", "anna");
    await page.click("#mark-form [type=submit]");
    await page.waitForSelector("#mark-figure");

    await cluster.kill("n1");
    await rm(path.join(cluster.dir, "n1"), { recursive: true });
    cluster.run("n1");
    await cluster.healthy("n1");
    await textIs(page, "#banner", /^Another cluster now responds at this address/);
    await page.waitForSelector("#mark-form [type=submit]:disabled");
    const listed = await fetchAsOwner(`${cluster.url("n1")}/api/v1/records`);
    assert.deepEqual((await listed.json()).records, []);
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
    assert.equal((await fetch(`${cluster.url("n1")}/api/v1/status`)).status, 401);
    await withPage(cluster.url("n1"), { hasToken: false }, async (page) => {
      await textIs(page, "#token-why", /requires an access token/);
      await page.click("#token-cancel");
      await page.click("#enter-token");
      await enterBadTokens(page);
      await page.fill("#token-input", monitor);
      await page.keyboard.press("Enter");
      await textIs(page, "#banner", /^n1 is healthy/);
      await show(page, "records");
      await textIs(page, "#records-outcome .message.bad", /has the role monitor/);
      await show(page, "embed");
      await page.setInputFiles("#embed-secret input", text("letter.txt"));
      await page.click("#embed-form button[type=submit]");
      await textIs(page, "#embed-outcome .message.bad", /Could not embed the file.*use a token with the role embed/);
      await Promise.all([page.waitForEvent("load"), page.click("#forget-token")]);
      await page.fill("#token-input", embedder);
      await page.keyboard.press("Enter");
      await page.setInputFiles("#embed-secret input", text("letter.txt"));
      await page.click("#embed-form button[type=submit]");
      await page.waitForSelector("#embed-download");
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

  /** The page uploads only over HTTPS. These proxies have no certificate, so it is told that they do. */
  const AS_IF_HTTPS = { isSecure: true };

  async function embed(page, cover) {
    await show(page, "embed");
    await page.setInputFiles("#embed-secret input", text("letter.txt"));
    await page.setInputFiles("#embed-cover input", cover);
    const [response] = await Promise.all([page.waitForResponse(/api\/v1\/embed/), page.click("#embed-form button[type=submit]")]);
    assert.equal(response.status(), 200);
    await textIs(page, "#embed-outcome dl", /^Record[0-9a-f-]{36}/);
  }

  test("a bare proxy_pass serves the dashboard, but no foreign page", async () => {
    const site = "server { listen 80; location /steg/ { proxy_pass http://10.0.0.1:8081/; } location / { default_type text/html; return 200 x; } }";
    const url = `http://other.example.com:${port}/steg/`;
    await withNginx(cluster, site, port, () =>
      withPage(url, AS_IF_HTTPS, async (page) => {
        await healthyLeader(page);
        await embed(page, png);
        const foreign = await page.context().newPage();
        await foreign.goto(`http://evil.example.com:${port}/`);
        const request = { method: "POST", headers: { "X-Requested-With": "stegcluster", "Idempotency-Key": "forged" } };
        await assert.rejects(foreign.evaluate((args) => fetch(...args), [`${url}api/commit`, request]));
        assert.equal((await fetchAsOwner(`${cluster.url("n1")}/api/v1/records/forged`)).status, 404);
      }),
    );
  });

  test("the documented configuration locks out admin requests and unknown names", async () => {
    await withNginx(cluster, DOCUMENTED, port, async () => {
      const post = async (path, headers) => (await fetch(`http://127.0.0.1:${port}/steg/${path}`, { method: "POST", headers })).status;
      const own = { Origin: `http://steg.example.com:${port}` };
      // A client behind a proxy may commit only test records.
      const run = { "X-Test-Run": "nginx" };
      assert.equal(await post("api/commit", { ...run, ...own }), 200);
      assert.equal(await post("api/commit", { ...run, Origin: "http://evil.example.com" }), 403);
      for (const headers of [{}, own]) assert.match(String(await post("admin/restore", headers)), /^40[13]$/);
      for (const id of cluster.nodes.keys()) {
        assert.equal(await post("admin/restore", { Authorization: `Bearer ${await cluster.adminToken(id)}` }), 403);
      }
      await withPage(`http://steg.example.com:${port}/steg/#/embed`, {}, async (page) => {
        await page.waitForSelector("#view-embed .if-unencrypted");
        assert.ok(await page.isHidden("#embed-form"), "the proxy's machine is not the browser's");
      });
      await withPage(`http://evil.example.com:${port}/steg/`, {}, (page) => textIs(page, "body", /set public_url/));
    });
  });

  test("the documented configuration serves the whole dashboard, also when its node dies", async () => {
    // Only an open node accepts its admin token through a proxy.
    await cluster.stop();
    cluster = await Cluster.start(3, { flags: [...cluster.flags, "--open"] });
    for (const id of cluster.nodes.keys()) await cluster.healthy(id);
    const url = `http://steg.example.com:${port}/steg`;
    await withNginx(cluster, DOCUMENTED, port, () =>
      withPage("about:blank", { ...AS_IF_HTTPS, hasToken: false }, async (page) => {
        const urls = [];
        page.on("request", (request) => urls.push(request.url()));
        await page.goto(url);
        await healthyLeader(page);
        await textIs(page, "#warnings", /--open/);
        await textIs(page, "#unreached", /does not get the messages of n\d and n\d/);
        const [home] = (await page.textContent("#live")).match(/n\d$/);
        // This cover is larger than nginx's default limit.
        await embed(page, { name: "large.bmp", mimeType: "image/bmp", buffer: bmp(800) });

        await show(page, "load");
        const { leader_id } = await cluster.status(home);
        const next = [...cluster.nodes.keys()].find((id) => id !== leader_id);
        await press(page, `Make leader ${next}`);
        await page.fill("#token-input", await cluster.adminToken(home));
        await page.keyboard.press("Enter");
        await textIs(page, "#banner", new RegExp(`^${next} leads`));

        await cluster.kill(home);
        await show(page, "cluster");
        await textIs(page, "#banner", new RegExp(`leads\\. ${home} is down`));
        await embed(page, png);
        urls.push(...(await page.$$eval("a[href]", (links) => links.map((link) => link.href))));
        assert.deepEqual(urls.filter((other) => other.startsWith("http") && !other.startsWith(url)), []);
      }),
    );
  });
});
