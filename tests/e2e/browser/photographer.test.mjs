// A photographer's work with the dashboard of a single node: batches, records, erasures and backups.
// `make browser-test` runs it.

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { mkdir, readFile, writeFile } from "node:fs/promises";
import path from "node:path";
import { after, test } from "node:test";
import { Cluster, fetchAsOwner } from "./cluster.mjs";
import { asksBeforeUnload, assertAccessible, close, download, drop, show, textIs, withPage } from "./page.mjs";

const ASSETS = new URL("../../../assets/", import.meta.url);
const JPEG = await readFile(new URL("dandelions.jpg", ASSETS));
const PNG = await readFile(new URL("astronaut.png", ASSETS));
const png = (name) => ({ name, mimeType: "image/png", buffer: PNG });
/** Returns a photo with other pixels for each `number`. */
const photo = (number) => execFileSync("jpegtran", ["-crop", `640x512+${16 * number}+0`], { input: JPEG });
const jpeg = (name, buffer = JPEG) => ({ name, mimeType: "image/jpeg", buffer });

after(close);

async function startNode(context, flags = []) {
  const cluster = await Cluster.start(1, { flags });
  context.after(() => cluster.stop());
  await cluster.healthy("n1");
  return cluster;
}

/** Runs `work` with the Mark view of a new node. */
async function withNode(context, work) {
  const cluster = await startNode(context);
  await withPage(`${cluster.url("n1")}/#/mark`, {}, (page) => work(page, cluster));
}

/** Writes a file into the node's temporary directory, and returns its path. */
async function fileIn(cluster, name, content) {
  const file = path.join(cluster.dir, name);
  await mkdir(path.dirname(file), { recursive: true });
  await writeFile(file, content);
  return file;
}

const stegcluster = (cluster, ...args) => execFileSync(process.env.STEGCLUSTER, [...args, "--servers", cluster.url("n1")], { stdio: "pipe", encoding: "utf8" });
const records = async (cluster) => (await (await fetchAsOwner(`${cluster.url("n1")}/api/v1/records`)).json()).records;
const titles = async (cluster) => (await records(cluster)).map(({ mark }) => mark.title).sort();
const texts = (page, selector) => page.locator(selector).allTextContents();

const erase = (page, name) => page.locator("#records-table").getByRole("button", { name: `Erase the name ${name}`, exact: true }).first().click();
const confirm = (page) => page.click("#confirm-dialog[open] #confirm-yes");
const hasBackup = async (cluster) => (await (await fetchAsOwner(`${cluster.url("n1")}/api/last-backup`)).json()).exists;

async function mark(page, names) {
  if (names) await page.fill("#mark-names", names);
  await page.click("#mark-form button[type=submit]");
  await textIs(page, "#mark-summary", /^Marked (\d+) of \1 /);
}

test("a name is erased, and a backup lets a new node trace an old copy", async (context) => {
  let backup, copies;
  await withNode(context, async (page, cluster) => {
    await page.setInputFiles("#mark-image input", png("photo.png"));
    await mark(page, "Ida Lind <ida@example.org>\nTom <tom@example.org>\nTom\nTom Weber");
    copies = [await download(page, "#mark-copies li:nth-child(1) > button"), await download(page, "#mark-copies li:nth-child(3) > button")];
    await textIs(page, "#mark-backup:not([hidden])", /^4 copies were made, and this node knows of no backup/);
    assert.doesNotMatch(await page.textContent("#mark-outcome"), /backup/);

    await page.click("#mark-backup a");
    await erase(page, "Ida Lind <ida@example.org>");
    await textIs(page, "#confirm-dialog[open]", /Erase Ida Lind <ida@example\.org>\?.*concerns 1 copy.*cannot be undone/s);
    await page.click("#confirm-no");
    await erase(page, "Tom");
    await textIs(page, "#confirm-dialog[open]", /Erase Tom\?.*concerns 1 copy/s);
    assert.equal((await records(cluster)).length, 4);
    await confirm(page);
    await textIs(page, "#erasure-outcome", /Erased Tom from 1 copy.*similar recipient.*Tom Weber.*Earlier backups/);
    await textIs(page, "#records-table", /\(erased\)/);
    assert.deepEqual((await records(cluster)).flatMap(({ mark }) => mark?.for ?? []).sort(), ["Ida Lind <ida@example.org>", "Tom <tom@example.org>", "Tom Weber"]);

    const saved = await download(page, "#backup-save");
    backup = saved.bytes;
    await page.waitForSelector("#backup-confirm");
    assert.equal(await hasBackup(cluster), false, "the download may have been cancelled");
    await page.click("#backup-confirm");
    await textIs(page, "#backup-state", /^No copy was made since the last backup/);
    await textIs(page, "#backup-outcome", /with 5 records, 1 reference.*whoever has it can read the names and forge copies.*unmarked images/);
    await assertAccessible(page, "an erasure and a backup");
    execFileSync(process.env.STEGCLUSTER, ["backup", "verify", saved.path, "--head", await page.textContent("#backup-outcome dd")], { stdio: "pipe" });
    await show(page, "mark");
    assert.ok(await page.isHidden("#mark-backup"));
    await mark(page, "Eva");
    await textIs(page, "#mark-backup:not([hidden])", /^1 copy was made since the last backup/);
    await show(page, "records");
    await textIs(page, "#records-table", /Eva/);
    stegcluster(cluster, "mark", await fileIn(cluster, "other.png", PNG), "--for", "Max");
    await textIs(page, "#backup-state", /^2 copies were made since the last backup/);
    await page.route("**/api/last-backup", (route) => route.abort());
    await show(page, "mark");
    await textIs(page, "#mark-backup:not([hidden])", /^The node did not say/);
  });

  await withNode(context, async (page, cluster) => {
    assert.match(stegcluster(cluster, "backup", "restore", await fileIn(cluster, "ledger.jsonl", backup)).toString(), /1 reference restored/);
    await show(page, "trace");
    for (const [{ bytes }, verdict] of [[copies[0], /watermark of the copy made for Ida Lind/], [copies[1], /watermark of the copy made for an erased/]]) {
      // With another digest, only the restored key can read the copy.
      await page.setInputFiles("#trace-image input", { ...png("leak.png"), buffer: Buffer.concat([bytes, Buffer.from("changed")]) });
      await textIs(page, ".traced .verdict", verdict);
    }
  });
});

test("a truncated backup is not saved, and a sealed one names its secret", async (context) => {
  const other = await startNode(context);
  const secret = path.join(other.dir, "secret");
  await writeFile(secret, "a-secret-that-the-user-keeps-elsewhere", { mode: 0o600 });
  const cluster = await startNode(context, ["--cluster-secret-file", secret]);
  stegcluster(cluster, "mark", await fileIn(cluster, "photo.png", PNG), "--for", "anna");
  const whole = await (await fetchAsOwner(`${cluster.url("n1")}/admin/backup?report=true`)).text();
  await withPage(`${cluster.url("n1")}/#/records`, {}, async (page) => {
    await textIs(page, "#backup-state", /knows of no backup/);
    for (const end of [whole.lastIndexOf('{"records":'), whole.lastIndexOf('{"references":'), whole.lastIndexOf('{"bytes":'), whole.length - 5]) {
      await page.route("**/admin/backup?*", (route) => route.fulfill({ body: whole.slice(0, end) }), { times: 1 });
      await page.click("#backup-save");
      await textIs(page, "#backup-outcome", /^Could not save a backup.*nothing was saved/);
    }
    assert.equal(await hasBackup(cluster), false);
    const { secret_fingerprint } = JSON.parse((await download(page, "#backup-save")).bytes.toString().split("\n")[0]);
    await textIs(page, "#backup-outcome", new RegExp(`needs the cluster’s secret file, with the fingerprint ${secret_fingerprint}`));
  });
});

test("a backup that lacks a key is called incomplete, and cannot count as saved", async (context) => {
  const other = await startNode(context);
  stegcluster(other, "mark", await fileIn(other, "photo.png", PNG), "--for", "anna");
  const [, record] = (await (await fetchAsOwner(`${other.url("n1")}/admin/backup`)).text()).split("\n");
  await withNode(context, async (page, cluster) => {
    assert.ok((await fetchAsOwner(`${cluster.url("n1")}/admin/backup/restore`, { method: "POST", headers: { "Content-Type": "application/jsonl" }, body: record })).ok);
    await show(page, "records");
    assert.match((await download(page, "#backup-save")).name, /\.incomplete$/);
    await textIs(page, "#backup-outcome", /^The backup is incomplete: it lacks the watermark key/);
    assert.equal(await page.locator("#backup-confirm").count(), 0);
    assert.equal(await hasBackup(cluster), false);
  });
});

test("an incomplete erasure keeps its warning, is retried for the same person, and leaves nothing in the page", async (context) => {
  await withNode(context, async (page, cluster) => {
    await page.setInputFiles("#mark-image input", png("photo.png"));
    await mark(page, "Kai\nIda");
    const { bytes } = await download(page, "#mark-copies li:nth-child(1) > button");
    await show(page, "trace");
    await page.setInputFiles("#trace-image input", { ...png("leak.png"), buffer: bytes });
    await textIs(page, "#trace-outcome", /Kai/);

    await show(page, "records");
    await erase(page, "Kai");
    await page.waitForSelector("#confirm-dialog[open]");
    const respond = async (route) => {
      await page.waitForFunction(() => [...document.querySelectorAll("button.erase")].every((button) => button.disabled));
      const json = await (await route.fetch()).json();
      await route.fulfill({ json: { ...json, complete: false, unconfirmed: { n2: "is unreachable" } } });
    };
    await page.route("**/admin/forget", respond, { times: 1 });
    await confirm(page);
    await textIs(page, "#erasure-outcome", /n2 may still have the name/);
    await page.waitForFunction(() => !/Kai/.test(["view-mark", "view-trace"].map((id) => document.getElementById(id).textContent) + document.getElementById("mark-names").value));
    await textIs(page, "#mark-copies", /^Ida/);

    await erase(page, "Ida");
    await page.click("#confirm-dialog[open] #confirm-no");
    stegcluster(cluster, "mark", await fileIn(cluster, "other.png", PNG), "--for", "Kai <kai.other@example.org>");
    await page.getByRole("button", { name: "Try again" }).click();
    await textIs(page, "#confirm-dialog[open]", /Erase Kai\?.*No record has this name/s);
    await confirm(page);
    await textIs(page, "#erasure-outcome", /similar recipient/);
    assert.deepEqual((await records(cluster)).flatMap(({ mark }) => mark?.for ?? []).sort(), ["Ida", "Kai <kai.other@example.org>"]);
    await show(page, "mark");
    assert.doesNotMatch(String((await download(page, "#mark-manifest")).bytes), /Kai/);
  });
});

test("a removed photo leaves its batch finished, with the other downloads", async (context) => {
  await withNode(context, async (page) => {
    await page.setInputFiles("#mark-image input", [png("a.png"), { ...png("bad.png"), buffer: Buffer.from("no image") }]);
    await page.fill("#mark-names", "anna");
    await page.click("#mark-form button[type=submit]");
    await textIs(page, "#mark-summary", /^Marked 1 of 2 copies\. 1 failed\./);
    assert.doesNotMatch(await page.textContent("#mark-summary"), /again/);
    await page.getByRole("button", { name: "Remove bad.png" }).click();
    await textIs(page, "#mark-summary", /^Marked 1 of 1 copy/);
    assert.equal((await download(page, "#mark-copies li > button")).name, "anna.zip");
    await page.setInputFiles("#mark-image input", png("b.png"));
    await textIs(page, "#mark-image .drop-name", /^b\.png/);
  });
});

test("a recipient gets the same copy in a new browser, on another node", async (context) => {
  const cluster = await Cluster.start(3);
  context.after(() => cluster.stop());
  await cluster.healthy("n1");
  const copies = [];
  for (const [node, names, image] of [["n1", "Tom\nIda", png("a.png")], ["n3", "Tom", png("renamed.png")]]) {
    await withPage(`${cluster.url(node)}/#/mark`, {}, async (page) => {
      await page.setInputFiles("#mark-image input", image);
      await mark(page, names);
      assert.equal((await page.textContent("#mark-summary")).includes("no new record"), node === "n3");
      copies.push((await download(page, "#mark-copies li:first-child > button")).bytes);
    });
  }
  assert.ok(copies[0].equals(copies[1]));
  assert.equal((await records(cluster)).length, 2);
});

test("a new folder brings its list, and finished copies outlast the node", async (context) => {
  await withNode(context, async (page, cluster) => {
    await page.setInputFiles("#mark-image input", png("a.png"));
    await mark(page, "Ida");
    for (const [folder, list, name] of [["first", "list.csv", "Tom"], ["second", "second/list.csv", "Eva"]]) {
      await fileIn(cluster, `${folder}/a.jpg`, photo(1));
      await fileIn(cluster, `${folder}/b.jpg`, photo(2));
      const beside = [await fileIn(cluster, list, `name,email\n${name},${name}@example.org\n`)].filter(() => folder === "first");
      await drop(page, "#mark-image", path.join(cluster.dir, folder), ...beside);
      await textIs(page, "#mark-list", new RegExp(`^1 recipient.*${name} <`));
      if (folder === "first") await mark(page);
    }
    let requests = 0;
    await page.route("**/api/v1/mark", async (route) => {
      requests += 1;
      if (requests > 1) await cluster.kill("n1");
      await route.continue();
    });
    await page.click("#mark-form button[type=submit]");
    await textIs(page, "#mark-summary", /^Marked 1 of 2 copies/);
    await textIs(page, "#banner", /does not respond/);
    await page.getByRole("button", { name: "Remove b.jpg" }).click();
    assert.equal((await download(page, "#mark-copies li > button")).name, "Eva.zip");
    await page.fill("#mark-names", "a stray key");
    assert.match(String((await download(page, "#mark-manifest")).bytes), /Eva\/a\.jpg/);
  });
});

test("a search ignores accents, and an erasure concerns nobody else", async (context) => {
  await withNode(context, async (page, cluster) => {
    stegcluster(cluster, "mark", await fileIn(cluster, "Café Zürich.jpg", photo(1)), "--for", "Zoë");
    stegcluster(cluster, "mark", await fileIn(cluster, "Robertson tulips.jpg", photo(2)), "--for", "Zoë", "--for", "Robert");
    await page.setInputFiles("#mark-image input", png("Florida.png"));
    await mark(page, "Paul\nIda\nEva");
    stegcluster(cluster, "backup", "create", "--out", path.join(cluster.dir, "backup.jsonl"));
    await show(page, "records");
    for (const [search, row] of [["cafe zurich", /ZoëCafé Zürich/], ["zoe tulips", /ZoëRobertson tulips/]]) {
      await page.fill("#records-search", search);
      await textIs(page, "#records-table tbody", row);
      await textIs(page, "#records-total", /^1 of 6/);
    }
    await page.fill("#records-search", "");
    await erase(page, "Ida");
    await confirm(page);
    await textIs(page, "#erasure-outcome", /^The name is erased/);
    await textIs(page, "#backup", /A new backup is due.*stegcluster backup restore/s);
    await page.waitForFunction(() => document.getElementById("mark-names").value === "Paul\nEva");
    await erase(page, "Robert");
    await confirm(page);
    await textIs(page, "#erasure-outcome", /similar.*Robertson/);
    assert.equal(await page.locator("#erasure-outcome button.erase").count(), 0);
  });
});

test("a name is found without its accents, and its copies are counted", async (context) => {
  await withNode(context, async (page) => {
    await page.setInputFiles("#mark-image input", png("Jose Alvarez.png"));
    await mark(page, ["Ida <ida@example.org>", ...Array.from({ length: 26 }, (_, number) => `José Álvarez <${number}@example.org>`)].join("\n"));
    await show(page, "records");
    await page.fill("#records-for", "Jose Alvarez");
    await textIs(page, "#records-total", /^26 of 27 records/);
    await page.click("#records-next");
    await textIs(page, "#records-page", /^Page 2$/);
    assert.deepEqual(await texts(page, "#records-table tbody th"), ["José Álvarez <0@example.org>"]);
    await page.fill("#records-search", "25@");
    await textIs(page, "#records-total", /^1 of 27 records/);
  });
});

test("images with one name are told apart", async (context) => {
  await withNode(context, async (page, cluster) => {
    for (const [name, count, number] of [["day1/IMG_1.jpg", /^IMG_1/, 1], ["day2/IMG_1.jpg", /^2 files/, 2], ["day3/IMG_2.jpg", /^3 files/, 3]]) {
      await drop(page, "#mark-image", path.dirname(await fileIn(cluster, name, photo(number))));
      await textIs(page, "#mark-image .drop-name", count);
    }
    await mark(page, "anna");
    assert.deepEqual(await titles(cluster), ["IMG_2.jpg", "day1/IMG_1.jpg", "day2/IMG_1.jpg"]);
    assert.match(String((await download(page, "#mark-manifest")).bytes), /anna\/day1\/IMG_1\.jpg.*anna\/day2\/IMG_1\.jpg.*anna\/day3\/IMG_2\.jpg/s);
    // A browser does not reveal the folder of a single file.
    for (const image of [png("same"), jpeg("same")]) {
      await page.setInputFiles("#mark-image input", image);
      await textIs(page, "#mark-image .drop-name", /^same, [^.]*(\.\d+ \w+)?$/);
      await mark(page);
    }
    await show(page, "records");
    await page.waitForSelector("#records-table");
    assert.equal(new Set(await texts(page, "#records-table td.name")).size, 5);
  });
});

test("a second batch gets neither the title nor the images of the first, whose copies are not forgotten", async (context) => {
  await withNode(context, async (page, cluster) => {
    await page.setInputFiles("#mark-image input", png("a.png"));
    await page.click("#mark-form summary");
    await page.fill("#mark-image-title", "Wedding");
    await page.selectOption("#mark-metadata", "all");
    await page.click("#mark-form summary");
    await textIs(page, "#mark-form summary", /: Wedding; Metadata: All$/);
    await mark(page, "anna");
    await page.setInputFiles("#mark-image input", png("b.png"));
    await textIs(page, "#mark-form summary", /^More options Metadata: All$/);
    await mark(page, "bob");
    assert.deepEqual(await titles(cluster), ["Wedding", "b.png"]);
    await download(page, "#mark-copies li > button");
    await textIs(page, "#mark-warnings", /not downloaded 1 earlier copy of a\.png/);
    assert.ok(await asksBeforeUnload(page));
  });
});

test("drops add up, a list may land anywhere, and one photo can be removed", async (context) => {
  await withNode(context, async (page, cluster) => {
    const chosen = (names) => page.waitForFunction((names) => Array.from(document.querySelectorAll("#mark-photos .name"), (name) => name.textContent).join() === names, names);
    const [a, b, c] = [await fileIn(cluster, "a.png", PNG), await fileIn(cluster, "b.png", PNG), await fileIn(cluster, "c.png", PNG)];
    for (const [place, file, names] of [["#mark-image", a, "a.png"], ["#mark-image", b, "a.png,b.png"], ["#mark-list", c, "a.png,b.png,c.png"], ["#mark-photos", a, "b.png,c.png,a.png"]]) {
      await drop(page, place, file);
      await chosen(names);
    }
    await page.getByRole("button", { name: "Remove c.png" }).click();
    await drop(page, "#mark-image", await fileIn(cluster, "contract.pdf", "%PDF-1.7"));
    await textIs(page, "#mark-image .drop-name", /^2 files.*Skipped contract\.pdf/);

    const rows = ["Anna Berg", "Tom Weber", "José Álvarez", "Ida Lind", "Eva Maria Hofmann"].map((name, index) => `${name},recipient.number.${index}@photo-agency.example.org`);
    for (const [place, count] of [["#mark-image", 2], ["#mark-names", 3], ["#mark-list", 5]]) {
      // The repeated row gets a warning.
      await drop(page, place, await fileIn(cluster, `${count}.csv`, ["name,email", ...rows.slice(0, count), rows[0]].join("\n")));
      await textIs(page, "#mark-list", new RegExp(`^${count} recipients`));
      await chosen("b.png,a.png");
    }
    assert.ok(await page.isVisible("#mark-list .message.warn"));
    for (const [width, height] of [[1366, 768], [390, 844]]) {
      await page.setViewportSize({ width, height });
      assert.ok(await page.$eval("#mark-list", (list) => list.scrollHeight <= list.clientHeight), `the preview is cut off at ${width}`);
    }
    await assertAccessible(page, "photos and a list");
  });
});

test("a photo in portrait orientation has an upright thumbnail", async (context) => {
  await withNode(context, async (page) => {
    // The camera has stored a wide image whose left half is white. Orientation 6 makes that the top.
    const stored = await page.evaluate(() => {
      const canvas = Object.assign(document.createElement("canvas"), { width: 600, height: 400 });
      Object.assign(canvas.getContext("2d"), { fillStyle: "white" }).fillRect(0, 0, 300, 400);
      return canvas.toDataURL("image/jpeg").split(",")[1];
    });
    const exif = Buffer.from("ffd8ffe100224578696600004d4d002a00000008000101120003000000010006000000000000", "hex");
    await page.setInputFiles("#mark-image input", jpeg("portrait.jpg", Buffer.concat([exif, Buffer.from(stored, "base64").subarray(2)])));
    await page.waitForFunction(() => document.querySelector("#mark-photos img")?.naturalWidth);
    const shown = await page.$eval("#mark-photos img", (image) => {
      const context = new OffscreenCanvas(8, 8).getContext("2d");
      context.drawImage(image, 0, 0, 8, 8);
      const isWhite = (x, y) => context.getImageData(x, y, 1, 1).data[0] > 128;
      return { aspect: image.naturalHeight / image.naturalWidth, corners: [isWhite(1, 1), isWhite(6, 1), isWhite(1, 6), isWhite(6, 6)] };
    });
    assert.deepEqual(shown, { aspect: 1.5, corners: [true, true, false, false] });
  });
});

test("a second leak is traced without the original of the first, and no sentence appears twice", async (context) => {
  await withNode(context, async (page) => {
    const leaks = [];
    for (const [image, name] of [[png("a.png"), "anna"], [jpeg("b.jpg"), "bob"]]) {
      await page.setInputFiles("#mark-image input", image);
      await mark(page, name);
      leaks.push({ ...image, buffer: Buffer.concat([(await download(page, "#mark-copies li > button")).bytes, Buffer.from("changed")]) });
    }
    await show(page, "trace");
    await page.setInputFiles("#trace-original input", png("a.png"));
    await page.setInputFiles("#trace-image input", leaks[0]);
    await textIs(page, ".traced", /made for anna.*Detectionwith the original/);
    await page.setInputFiles("#trace-image input", leaks[1]);
    await textIs(page, ".traced .verdict", /made for bob/);
    assert.equal(await page.locator("#trace-original.filled").count(), 0);
    const result = await page.innerText("#trace-outcome");
    assert.equal(result.match(/who leaked it/g).length, 1);
  });
});

test("a secret of a newer version asks for an upgrade, in whatever words", async (context) => {
  await withNode(context, async (page) => {
    await page.route("**/api/v1/extract", (route) => route.fulfill({ status: 422, json: { error: "this node is too old", code: "no_payload", payload_version: 9 } }));
    await show(page, "extract");
    await page.setInputFiles("#extract-image input", png("image.png"));
    await page.click("#extract-form button[type=submit]");
    await textIs(page, "#extract-outcome", /This node is too old\.$/);
  });
});
