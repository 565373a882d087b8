// Compares the reader with `stegcluster extract`, in Chromium and in Firefox. `make release` runs
// this.

import assert from "node:assert/strict";
import { execFileSync, spawnSync } from "node:child_process";
import { randomBytes } from "node:crypto";
import { copyFileSync, mkdtempSync, readFileSync, readdirSync, rmSync, writeFileSync } from "node:fs";
import { createServer } from "node:http";
import { createRequire } from "node:module";
import { tmpdir } from "node:os";
import { basename, join, resolve } from "node:path";
import { after, before, describe, test } from "node:test";
import { pathToFileURL } from "node:url";
import { crc32, deflateRawSync, deflateSync } from "node:zlib";
import { LAUNCHERS } from "./browsers.mjs";

const { STEGCLUSTER, READER } = process.env;
const ROOT = resolve(import.meta.dirname, "../../..");
const PASSPHRASE = "five random w\u00f6rds are better";

const dir = mkdtempSync(join(tmpdir(), "reader-"));
after(() => rmSync(dir, { recursive: true }));

function write(name, content) {
  writeFileSync(join(dir, name), content);
  return join(dir, name);
}

function embed(name, secret, ...flags) {
  if (!flags.includes("--passphrase-file")) flags.push("--no-passphrase");
  execFileSync(STEGCLUSTER, ["embed", secret, "--out", join(dir, name), ...flags], { stdio: "pipe" });
  return join(dir, name);
}

/** Returns a grey PNG with this header. `rows` are its filtered rows. */
function png(width, height, rows) {
  const number = (value) => Buffer.from(value.toString(16).padStart(8, "0"), "hex");
  const chunk = (type, content) => {
    const checked = Buffer.concat([Buffer.from(type), content]);
    return [number(content.length), checked, number(crc32(checked))];
  };
  const header = Buffer.concat([number(width), number(height), Buffer.from([8, 0, 0, 0, 0])]);
  const chunks = [chunk("IHDR", header), chunk("IDAT", deflateSync(rows)), chunk("IEND", Buffer.alloc(0))];
  return Buffer.concat([Buffer.from("89504e470d0a1a0a", "hex"), ...chunks.flat()]);
}

/** Returns an image whose plain payload (format.md) expands to 65 MiB. */
function secretBomb() {
  const SIDE = 1000;
  const body = deflateRawSync(Buffer.alloc(65 << 20));
  const header = Buffer.from("d353679c010101010000000000000000", "hex");
  header.writeUInt32BE(body.length, 8);
  header.writeUInt32BE(crc32(body, crc32(header.subarray(0, 12))), 12);
  const payload = Buffer.concat([header, body]);
  const rows = Buffer.alloc((SIDE + 1) * SIDE);
  for (let bit = 0; bit < 8 * payload.length; bit += 1) rows[1 + bit + Math.floor(bit / SIDE)] = (payload[bit >> 3] >> (7 - (bit % 8))) & 1;
  return png(SIDE, SIDE, rows);
}

/** Scales and compresses an image with Chromium's encoder, as a messenger would. */
async function recompress(image, name, type) {
  const browser = await LAUNCHERS.Chromium();
  const page = await browser.newPage();
  const url = await page.evaluate(async ([base64, type]) => {
    const bitmap = await createImageBitmap(new Blob([Uint8Array.from(atob(base64), (it) => it.charCodeAt(0))]), { resizeWidth: 1080, resizeQuality: "high" });
    const canvas = Object.assign(document.createElement("canvas"), { width: bitmap.width, height: bitmap.height });
    canvas.getContext("2d").drawImage(bitmap, 0, 0);
    return canvas.toDataURL(type, 0.75);
  }, [readFileSync(image).toString("base64"), type]);
  await browser.close();
  return write(name, Buffer.from(url.split(",")[1], "base64"));
}

// ---- The cases. Each has an image, maybe a key, and the error that it must give, if any. ----

const key = write("key", PASSPHRASE);
const photo = join(ROOT, "assets/dandelions.jpg");
const note = write("note.txt", "<b>meet</b> at noon");
const keyed = embed("keyed.jpg", note, "--cover", photo, "--passphrase-file", key);
const plain = embed("plain.png", write("\u202e.data", randomBytes(5000)));
const robust = embed("robust.jpg", note, "--cover", photo, "--robust", "--passphrase-file", key);
const testdata = (name) => join(ROOT, "tests/it/testdata", name);
const binaryKey = write("binary-key", Buffer.from("808182", "hex"));

const cases = [
  { image: keyed, key },
  { image: plain },
  { image: robust, key },
  { image: robust, key: write("pasted", ` F${PASSPHRASE.slice(1)}`) },
  // The module has no decoder for this format. The file is docs/vectors/robust.jpg, saved by
  // Pillow.
  { image: join(import.meta.dirname, "robust.avif"), key: write("horse", "correct horse") },
  { image: await recompress(robust, "received.jpg", "image/jpeg"), key },
  { image: await recompress(robust, "received.webp", "image/webp"), key },
  { image: join(ROOT, "docs/vectors/robust.jpg"), key: write("horse", "correct horse") },
  { image: testdata("decomposed.png"), key: write("cafe", "caf\u00e9") },
  { image: testdata("binary-key.png"), keyFile: binaryKey },
  { image: testdata("binary-key-robust.jpg"), keyFile: binaryKey },
  { image: testdata("directory.png") },
  { image: keyed, key: write("wrong", "wrong"), error: /This passphrase opens nothing/ },
  { image: plain, key, error: /leave it empty/ },
  { image: keyed, error: /^Enter the passphrase/ },
  { image: write("cut.jpg", readFileSync(keyed).subarray(0, 50_000)), key, error: /incomplete or damaged/ },
  { image: write("cut.png", readFileSync(plain).subarray(0, 500)), error: /incomplete or damaged/ },
  { image: note, error: /not an image/ },
  { image: write("pixel-bomb.png", png(100_000, 100_000, Buffer.alloc(1000))), error: /too large to open/ },
  { image: write("secret-bomb.png", secretBomb()), error: /Do not trust/ },
];
for (const release of ["0.1.0", "0.2.0", "0.3.0", "0.4.0"].map((version) => join(ROOT, "tests/releases", version))) {
  for (const name of readdirSync(join(release, "stego"))) {
    cases.push({ image: join(release, "stego", name), key: name.startsWith("keyed") ? join(release, "passphrase.txt") : undefined });
  }
}

/** Returns what the command gives: the file's name and its bytes in base64, or an error. */
function withCommand({ image, key, keyFile }) {
  const out = mkdtempSync(join(dir, "out-"));
  const flags = key || keyFile ? ["--passphrase-file", key ?? keyFile] : [];
  const { status, stderr } = spawnSync(STEGCLUSTER, ["extract", image, "--out", out, ...flags], { encoding: "utf8" });
  if (status !== 0) return { error: stderr.replace(`stegcluster: ${image}: `, "").trim() };
  const [name] = readdirSync(out);
  return { name, base64: readFileSync(join(out, name)).toString("base64") };
}

/** Like `withCommand`, through the page's controls. */
async function withReader(page, { image, key, keyFile }) {
  if (image) await page.setInputFiles("#image", image);
  await page.fill("#passphrase", "x");
  await page.fill("#passphrase", key ? readFileSync(key, "utf8").trimEnd() : "");
  if (keyFile) await page.setInputFiles("#key-file", keyFile);
  await page.click("#extract");
  await page.waitForSelector("#result:not([hidden]), #error:not([hidden])");
  return page.evaluate(async () => {
    const error = document.getElementById("error");
    if (!error.hidden) return { error: error.textContent };
    const link = document.getElementById("save");
    const bytes = new Uint8Array(await blobs.get(link.href).arrayBuffer());
    return { name: link.download, base64: btoa(String.fromCharCode(...bytes)) };
  });
}

test("the command writes this page", () => {
  execFileSync(STEGCLUSTER, ["reader"], { cwd: dir });
  assert.ok(readFileSync(join(dir, "stegcluster-reader.html")).equals(readFileSync(READER)));
  assert.equal(spawnSync("sh", ["-c", '"$0" reader --force > /dev/full', STEGCLUSTER], { cwd: dir }).status, 1);
});

for (const [name, launch] of Object.entries(LAUNCHERS)) {
  describe(name, () => {
    let browser;
    before(async () => (browser = await launch()));
    after(() => browser.close());

    async function open(options = {}, url = pathToFileURL(READER).href) {
      const page = await browser.newPage(options);
      await page.goto(url);
      await page.waitForSelector("#form:not([hidden])");
      // The policy forbids fetching even a blob, so keep each one that gets a URL.
      await page.evaluate(() => {
        const create = URL.createObjectURL;
        globalThis.blobs = new Map();
        URL.createObjectURL = (blob) => {
          const url = create(blob);
          blobs.set(url, blob);
          return url;
        };
      });
      return page;
    }

    test("gives the same file as the command, or fails too and advises no command", async () => {
      const page = await open();
      for (const one of cases) {
        const actual = await withReader(page, one);
        const expected = withCommand(one);
        if (one.error) {
          assert.ok(expected.error, one.image);
          assert.match(actual.error, one.error);
          assert.doesNotMatch(actual.error, /`|stegcluster|command|payload/);
        } else {
          assert.equal(actual.error, undefined, one.image);
          assert.deepEqual(actual, expected, one.image);
        }
      }
    });

    test("shows text as text, and says if no passphrase protected it", async () => {
      const page = await open();
      await withReader(page, { image: keyed, key });
      assert.equal(await page.textContent("#text"), "<b>meet</b> at noon");
      assert.ok(await page.isHidden("#warning"));
      await withReader(page, { image: plain });
      assert.ok(await page.isHidden("#text"));
      assert.match(await page.textContent("#warning"), /No passphrase protected/);
    });

    test("takes a dropped and a pasted image", async () => {
      const page = await open();
      for (const [type, property] of [["drop", "dataTransfer"], ["paste", "clipboardData"]]) {
        await page.evaluate(([type, property, base64]) => {
          const files = [new File([Uint8Array.from(atob(base64), (it) => it.charCodeAt(0))], `${type}.jpg`)];
          document.body.dispatchEvent(Object.assign(new Event(type, { bubbles: true }), { [property]: { files } }));
        }, [type, property, readFileSync(keyed).toString("base64")]);
        assert.equal(await page.textContent("#image-name"), `${type}.jpg`);
        assert.equal((await withReader(page, { key })).name, "note.txt");
      }
    });

    test("stays responsive while it works", async () => {
      const page = await open();
      await page.evaluate(() => {
        globalThis.ticksWhileBusy = 0;
        setInterval(() => {
          if (!document.getElementById("busy").hidden) globalThis.ticksWhileBusy += 1;
        });
      });
      await withReader(page, { image: robust, key });
      assert.ok((await page.evaluate(() => globalThis.ticksWhileBusy)) > 5);
    });

    test("makes no request from a web server, and may make none", async () => {
      const paths = [];
      const server = createServer((request, response) => {
        paths.push(request.url);
        response.setHeader("Content-Type", "text/html").end(readFileSync(READER));
      });
      await new Promise((listening) => server.listen(0, "127.0.0.1", listening));
      try {
        const page = await open({}, `http://127.0.0.1:${server.address().port}/reader.html`);
        assert.equal((await withReader(page, { image: keyed, key })).name, "note.txt");
        const attempts = await page.evaluate(() => {
          const attempt = `fetch("${location.origin}/leak").then(() => "sent", () => "refused").then(postMessage)`;
          const worker = new Worker(URL.createObjectURL(new Blob([attempt])));
          const inWorker = new Promise((done) => (worker.onmessage = ({ data }) => done(data)));
          return Promise.all([fetch("/leak").then(() => "sent", () => "refused"), inWorker]);
        });
        assert.deepEqual([attempts, paths], [["refused", "refused"], ["/reader.html"]]);
      } finally {
        server.close();
        server.closeAllConnections();
      }
    });

    if (name !== "Chromium") return;

    test("saves the file", async () => {
      const page = await open();
      await withReader(page, { image: keyed, key });
      const [download] = await Promise.all([page.waitForEvent("download"), page.click("#save")]);
      assert.equal(download.suggestedFilename(), basename(note));
      assert.deepEqual(readFileSync(await download.path()), readFileSync(note));
    });

    for (const colorScheme of ["light", "dark"]) {
      test(`fits 360 pixels and is accessible in the ${colorScheme} theme`, async () => {
        const page = await open({ viewport: { width: 360, height: 740 }, colorScheme });
        await page.evaluate(readFileSync(createRequire(import.meta.url).resolve("axe-core"), "utf8"));
        const image = join(dir, `${"long".repeat(30)}.png`);
        copyFileSync(testdata("directory.png"), image);
        for (const one of [{ image }, { image: keyed, key }, { image: keyed }]) {
          await withReader(page, one);
          assert.equal(await page.evaluate(() => document.documentElement.scrollWidth), 360);
          assert.deepEqual(await page.evaluate(async () => (await axe.run()).violations.map((it) => it.id)), []);
        }
      });
    }
  });
}
