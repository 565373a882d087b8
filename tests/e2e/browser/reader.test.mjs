// Compares the reader with `stegcluster extract` and `embed`, in Chromium, Firefox and WebKit. `make
// release` runs all of this, and `make test-slow` the tests in WebKit that are not marked as slow.

import assert from "node:assert/strict";
import { execFileSync, spawnSync } from "node:child_process";
import { createHash, randomBytes } from "node:crypto";
import { copyFileSync, mkdtempSync, readFileSync, readdirSync, rmSync, writeFileSync } from "node:fs";
import { createServer } from "node:http";
import { createRequire } from "node:module";
import { tmpdir } from "node:os";
import { basename, join, resolve } from "node:path";
import { after, before, describe, test } from "node:test";
import { pathToFileURL } from "node:url";
import { crc32, deflateRawSync, deflateSync } from "node:zlib";
import { LAUNCHERS } from "./browsers.mjs";
import { Cluster } from "./cluster.mjs";
import { asksBeforeUnload, close, cutAsAdvised, download, letter, textIs, withPage } from "./page.mjs";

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

/** Returns bytes that do not compress, and depend only on `seed`. */
const noise = (seed, length) => createHash("shake256", { outputLength: length }).update(String(seed)).digest();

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

const converter = await LAUNCHERS.Chromium();
after(() => converter.close());

/** Scales and compresses an image with Chromium's encoder, by default as a messenger would. */
async function recompress(image, name, type, size = { resizeWidth: 1080 }, quality = 0.75) {
  const page = await converter.newPage();
  const url = await page.evaluate(async ([base64, type, size, quality]) => {
    const bitmap = await createImageBitmap(new Blob([Uint8Array.from(atob(base64), (it) => it.charCodeAt(0))]), { ...size, resizeQuality: "high" });
    const canvas = Object.assign(document.createElement("canvas"), { width: bitmap.width, height: bitmap.height });
    canvas.getContext("2d").drawImage(bitmap, 0, 0);
    return canvas.toDataURL(type, quality);
  }, [readFileSync(image).toString("base64"), type, size, quality]);
  await page.close();
  return write(name, Buffer.from(url.split(",")[1], "base64"));
}

/** Returns a screenshot of black text on white. */
async function screenshot() {
  const page = await converter.newPage({ viewport: { width: 1400, height: 1000 } });
  await page.setContent(`<p style="font: 20px sans-serif">${noise("text", 3000).toString("base64").replaceAll(/[+/\d]/g, " ")}`);
  const image = write("screenshot.png", await page.screenshot());
  await page.close();
  return image;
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

const mainCases = [
  { image: keyed, key },
  { image: plain },
  { image: robust, key },
  // The module has no decoder for this format. The file is docs/vectors/robust.jpg, saved by
  // Pillow.
  { image: join(import.meta.dirname, "robust.avif"), key: write("horse", "correct horse") },
  { image: note, error: /not an image/ },
];
const otherCases = [
  { image: robust, key: write("pasted", ` F${PASSPHRASE.slice(1)}`) },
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
  { image: write("layers.psd", "8BPS\0\x01"), error: /cannot open this PSD file.*ZIP/ },
  { image: write("holiday.zip", Buffer.from("PK\x03\x04 and so on")), error: /Unpack it/ },
  { image: write("holiday.pdf", "%PDF-1.7\n"), error: /This is a PDF.*Ask the sender/ },
  { image: write("pixel-bomb.png", png(100_000, 100_000, Buffer.alloc(1000))), error: /too large to open/ },
  { image: write("secret-bomb.png", secretBomb()), error: /Do not trust/ },
];
for (const release of ["0.1.0", "0.2.0", "0.3.0", "0.4.0"].map((version) => join(ROOT, "tests/releases", version))) {
  for (const name of readdirSync(join(release, "stego"))) {
    otherCases.push({ image: join(release, "stego", name), key: name.startsWith("keyed") ? join(release, "passphrase.txt") : undefined });
  }
}

/**
 * Returns a case for every method at a seeded size and at its capacity, in covers of several shapes.
 * A name would take some of the capacity, so `embed` leaves it out of the largest secrets.
 */
async function makeSizedCases() {
  const images = [embed("largest.jpg", write("largest", noise("largest", 4096)), "--cover", photo, "--robust", "--passphrase-file", key)];
  for (const [resizeWidth, resizeHeight] of [[1920, 1080], [1080, 1920], [1500, 1500], [2401, 803]]) {
    const shape = `${resizeWidth}x${resizeHeight}`;
    const cover = await recompress(photo, `${shape}.jpg`, "image/jpeg", { resizeWidth, resizeHeight }, 0.92);
    const capacity = JSON.parse(execFileSync(STEGCLUSTER, ["capacity", cover, "--robust", "--encrypted", "--json"]));
    const plans = [
      { flags: ["--robust"], capacity_bytes: capacity.robust.capacity_bytes },
      // The shape matters less to the other methods, so they get only the odd one.
      ...(resizeWidth % 2 ? capacity.methods : []).map(({ method, bits, capacity_bytes }) => ({ flags: ["--method", method, "--bits", `${bits}`], capacity_bytes })),
    ];
    for (const { flags, capacity_bytes } of plans) {
      const label = shape + flags.join("");
      for (const size of [noise(label, 4).readUInt32LE() % capacity_bytes, capacity_bytes]) {
        images.push(embed(`${label}-${size}`, write("sized", noise(size, size)), "--cover", cover, "--passphrase-file", key, ...flags));
      }
    }
  }
  return images.map((image) => ({ image, key }));
}
let sizedCases = null;

/** Returns what the command gives: the file's name and its bytes in base64, or an error. */
function withCommand({ image, key, keyFile }) {
  const out = mkdtempSync(join(dir, "out-"));
  const flags = key || keyFile ? ["--passphrase-file", key ?? keyFile] : [];
  const { status, stderr } = spawnSync(STEGCLUSTER, ["extract", image, "--out", out, ...flags], { encoding: "utf8" });
  if (status !== 0) return { error: stderr.replace(`error: ${image}: `, "").replace("\nhint: ", "; ").trim() };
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
    return globalThis.linkedFile("save");
  });
}

async function showView(page, view) {
  await page.click(`nav a[href="#/${view}"]`);
  await page.waitForSelector(view === "embed" ? "#embed-form" : "#form");
}

/** Fills in what is given of the form that hides a file. */
async function fillIn(page, { cover, secret, message, isRobust, passphrase }) {
  if (await page.isHidden("#embed-form")) await showView(page, "embed");
  if (cover) await page.setInputFiles("#cover", cover);
  if (isRobust !== undefined) await page.check(isRobust ? "#as-photo" : "#as-file");
  if (secret) await page.setInputFiles("#secret-file", secret);
  if (message) await page.fill("#message", message);
  if (passphrase !== undefined) await page.fill("#new-passphrase", passphrase);
}

/** Presses `button`. Returns the stego image's path and its key's, or the error. */
async function hide(page, button = "#embed") {
  await page.click(button);
  await page.waitForSelector("#embedded:not([hidden]), #error:not([hidden])", { timeout: 120_000 });
  if (await page.isVisible("#error")) return { error: await page.textContent("#error") };
  return shownImage(page);
}

async function shownImage(page) {
  const { name, base64 } = await page.evaluate(() => globalThis.linkedFile("save-image"));
  return { image: write(`hidden-${name}`, Buffer.from(base64, "base64")), key: write("shown-key", await page.textContent("#used-passphrase")) };
}

const asExtracted = (file) => ({ name: basename(file), base64: readFileSync(file).toString("base64") });

test("the command writes this page", () => {
  execFileSync(STEGCLUSTER, ["reader"], { cwd: dir });
  assert.ok(readFileSync(join(dir, "stegcluster-reader.html")).equals(readFileSync(READER)));
  assert.equal(spawnSync("sh", ["-c", '"$0" reader --force > /dev/full', STEGCLUSTER], { cwd: dir }).status, 1);
});

test("a dashboard behind plain HTTP leads to this page, which uploads nothing", async (context) => {
  // This name leads to the node, but a request for it counts as one through a proxy.
  const cluster = await Cluster.start(1, { flags: ["--set", "public_url=http://steg.example.com/"] });
  context.after(() => Promise.all([cluster.stop(), close()]));
  await cluster.healthy("n1");
  await withPage(`${cluster.url("n1").replace("127.0.0.1", "steg.example.com")}/#/embed`, {}, async (page) => {
    const uploads = [];
    page.on("request", (request) => request.method() === "GET" || uploads.push(request.url()));
    await page.getByRole("link", { name: "Hide a file on this device" }).click();
    await page.fill("#message", "meet at noon");
    await page.setInputFiles("#cover", photo);
    await page.click("#embed");
    const image = await download(page, "#save-image");
    const shownKey = write("shown-key", await page.textContent("#used-passphrase"));
    assert.equal(withCommand({ image: image.path, key: shownKey }).base64, btoa("meet at noon"));
    assert.deepEqual(uploads, []);
  });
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
        globalThis.linkedFile = async (id) => {
          const { download, href } = document.getElementById(id);
          const reader = new FileReader();
          reader.readAsDataURL(blobs.get(href));
          await new Promise((done) => (reader.onload = done));
          return { name: download, base64: reader.result.split(",")[1] };
        };
      });
      return page;
    }

    async function compareWithCommand(cases) {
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
    }

    test("gives the same file as the command, or fails too and advises no command", () => compareWithCommand(mainCases));

    test("slow: gives the same file as the command for old and odd images, and at every capacity", async () => {
      sizedCases ??= await makeSizedCases();
      await compareWithCommand([...otherCases, ...sizedCases]);
    });

    test("slow: hides a file for the command, with a generated passphrase and without metadata", async () => {
      const page = await open();
      const jpeg = readFileSync(photo);
      const comment = Buffer.from("\xff\xfe\x00\x0ftaken at home", "latin1");
      const cover = write("commented.jpg", Buffer.concat([jpeg.subarray(0, 2), comment, jpeg.subarray(2)]));
      const secret = write('a "quoted" name.pdf', noise("quoted", 20_000));
      await fillIn(page, { cover, secret });
      const hidden = await hide(page);
      assert.match(readFileSync(hidden.key, "utf8"), /^[a-z]{6}( [a-z]{6}){3}$/);
      assert.deepEqual(withCommand(hidden), asExtracted(secret));
      assert.ok(withCommand({ image: hidden.image }).error);
      assert.ok(!readFileSync(hidden.image).includes("taken at home"));
      assert.doesNotMatch(await page.innerText("#embedded"), /\d{4} bytes|payload|robust/);
      assert.match(await page.textContent("#how-to-send"), /ZIP file/);

      // The module cannot decode an AVIF.
      for (const [cover, extension] of [[join(ROOT, "assets/astronaut.png"), /\.png$/], [join(import.meta.dirname, "robust.avif"), /\.jpg$/]]) {
        await fillIn(page, { cover, message: "meet at noon" });
        const hidden = await hide(page);
        assert.match(hidden.image, extension);
        assert.deepEqual(withCommand(hidden), { name: "message.txt", base64: btoa("meet at noon") });
      }
    });

    test("slow: hides a secret that survives a messenger", async () => {
      const page = await open();
      for (const [cover, secret] of [[photo, write("letter", noise("letter", 3000))], [await screenshot(), note]]) {
        await fillIn(page, { cover, secret, isRobust: true, passphrase: PASSPHRASE });
        const { image, error } = await hide(page);
        assert.equal(error, undefined);
        for (const type of ["jpeg", "webp"]) assert.deepEqual(withCommand({ image: await recompress(image, `sent.${type}`, `image/${type}`), key }), asExtracted(secret));
      }
    });

    test("refuses a passphrase that is missing, hard to pass on, or too weak for a messenger", async () => {
      const page = await open();
      await fillIn(page, { cover: photo, message: "noon", isRobust: true });
      for (const [passphrase, error] of [["", /anybody could open/], [`${PASSPHRASE} `, /Remove that space/], [`\u00a0${PASSPHRASE}`, /Remove that space/], ["P@ssw0rd2024!", /too easy to guess/]]) {
        await fillIn(page, { passphrase });
        assert.match((await hide(page)).error, error);
      }
    });

    test("refuses a reply in the received photo, and warns of a weak passphrase", async () => {
      const page = await open();
      await fillIn(page, { cover: robust, message: "my reply", passphrase: PASSPHRASE });
      assert.match((await hide(page)).error, /already hides a message.*Choose another photo/);
      await fillIn(page, { cover: photo, passphrase: "1234" });
      assert.equal((await hide(page)).error, undefined);
      assert.match(await page.innerText("#embed-warning"), /This passphrase is easy to guess/);
    });

    test("checks the size at once, and offers what would fit", async () => {
      const page = await open();
      await fillIn(page, { cover: photo, secret: write("18k", noise(18, 18_000)), isRobust: true });
      await textIs(page, "#fit", /too large.*No, I send it in a ZIP file/);
      await fillIn(page, { secret: write("huge", noise("huge", 4_000_000)), isRobust: false });
      assert.match((await hide(page)).error, /holds 38\.8 KiB\. Even with the strongest changes, a PNG of it holds only 2\.97 MiB/);
      // This needs two bits of each sample.
      const secret = write("large.pdf", noise("large", 1_000_000));
      await fillIn(page, { secret });
      assert.match((await hide(page)).error, /holds 38\.8 KiB\. With stronger changes, a PNG of it holds the secret, or up to 1\.48 MiB/);
      assert.deepEqual(withCommand(await hide(page, "#use-png")), asExtracted(secret));
    });

    test("a letter that is too long for a messenger fits after one cut", async () => {
      const page = await open();
      const text = letter(20_000, "оеаинтсрвлкмдпуя");
      await fillIn(page, { cover: photo, message: text, isRobust: true });
      await textIs(page, "#fit", /too long/);
      const advice = await page.textContent("#fit");
      assert.equal((await hide(page)).error, advice);
      const message = cutAsAdvised(text, advice);
      await fillIn(page, { message });
      assert.equal(withCommand(await hide(page)).base64, Buffer.from(message).toString("base64"));
    });

    test("slow: any secret that is too long fits after one cut, also in a plain photo", async () => {
      const page = await open();
      const blurred = await recompress(await recompress(photo, "tiny.png", "image/png", { resizeWidth: 120 }), "blurred.jpg", "image/jpeg", { resizeWidth: 1280 }, 0.92);
      for (const [cover, isRobust, text] of [[blurred, true, letter(15_000)], [photo, true, letter(15_000, "的一是不了人我在有他😀🌷")], [photo, false, letter(150_000)]]) {
        await fillIn(page, { cover, message: text, isRobust });
        await fillIn(page, { message: cutAsAdvised(text, (await hide(page)).error) });
        assert.equal((await hide(page)).error, undefined);
      }
    });

    test("keeps a typed message and an unsaved image, or asks", async () => {
      const page = await open();
      await fillIn(page, { cover: photo });
      assert.ok(!(await asksBeforeUnload(page)));
      await fillIn(page, { message: "Dear Ann" });
      await page.$eval("#message", (message) => {
        const clipboardData = { files: [new File([], "picture.png")], getData: () => "text from a word processor" };
        message.dispatchEvent(Object.assign(new Event("paste", { bubbles: true }), { clipboardData }));
      });
      assert.ok(await page.isHidden("#only-file"));
      await fillIn(page, { secret: note });
      assert.equal(await page.inputValue("#message"), "Dear Ann");
      assert.ok(await page.isVisible("#only-file"));
      assert.ok(await asksBeforeUnload(page));
      await page.click("#remove-secret");

      // The embed goes on in the other view, and its image outlives an extraction.
      await page.click("#embed");
      await showView(page, "extract");
      await page.waitForFunction(() => !document.getElementById("embedded").hidden);
      assert.ok(await page.isHidden("#embedded"));
      await withReader(page, { image: plain });
      await showView(page, "embed");
      assert.deepEqual([await page.isVisible("#embedded"), await page.isVisible("#result")], [true, false]);
      assert.equal(withCommand(await shownImage(page)).base64, btoa("Dear Ann"));
      assert.ok(await asksBeforeUnload(page));
      await page.$eval("#save-image", (link) => link.addEventListener("click", (event) => event.preventDefault()));
      await page.click("#save-image");
      assert.ok(!(await asksBeforeUnload(page)));
    });

    test("names a format that it cannot open, and a step for a phone", async () => {
      const page = await open();
      for (const [format, start] of [["HEIC", "\0\0\0\x14ftypheic\0\0\0\0mif1"], ["AVIF", "\0\0\0\x14ftypavif\0\0\0\0mif1"], ["TIFF", "II*\0\x08\0\0\0"], ["camera RAW", "FUJIFILMCCD-RAW"]]) {
        await fillIn(page, { cover: write(format, start), message: "noon" });
        assert.match((await hide(page)).error, new RegExp(`cannot open this ${format} file.*On a phone`));
      }
    });

    test("reports each failure of a worker", async () => {
      const page = await open();
      await showView(page, "embed");
      await showView(page, "extract");
      for (const fault of ["start", "send", "job"]) {
        await page.evaluate((fault) => {
          globalThis.RealWorker ??= Worker;
          globalThis.Worker = class extends globalThis.RealWorker {
            constructor(url) {
              if (fault === "start") throw new DOMException("blocked", "SecurityError");
              super(url);
            }

            postMessage = () => super.postMessage(fault === "send" ? () => "cannot be cloned" : {});
          };
        }, fault);
        assert.match((await withReader(page, { image: plain })).error, /This browser stopped/, fault);
      }
    });

    test("shows the progress of an embed, and cancels it", async () => {
      const page = await open();
      await fillIn(page, { cover: photo, message: "noon" });
      await textIs(page, "#fit", /This photo holds/);
      const states = await page.evaluate(async () => {
        const { postMessage, terminate } = Worker.prototype;
        let endedWorkers = 0;
        document.getElementById("embed").click();
        await new Promise((started) => {
          Worker.prototype.postMessage = function (...job) {
            postMessage.apply(this, job);
            started();
          };
        });
        const wasBusy = document.querySelector("progress").checkVisibility();
        Worker.prototype.terminate = function () {
          endedWorkers += 1;
          terminate.call(this);
        };
        document.getElementById("cancel").click();
        return [wasBusy, document.querySelector("progress").checkVisibility(), endedWorkers];
      });
      assert.deepEqual(states, [true, false, 1]);
      await fillIn(page, { message: "dusk" });
      assert.equal(withCommand(await hide(page)).base64, btoa("dusk"));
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

    test("works from a web server, makes no request, and may make none", async (context) => {
      const paths = [];
      const server = createServer((request, response) => {
        paths.push(request.url);
        response.setHeader("Content-Type", "text/html").end(readFileSync(READER));
      });
      await new Promise((listening) => server.listen(0, "127.0.0.1", listening));
      context.after(() => server.close().closeAllConnections());
      const page = await open({}, `http://127.0.0.1:${server.address().port}/reader.html`);
      assert.equal((await withReader(page, { image: keyed, key })).name, "note.txt");
      await fillIn(page, { cover: photo, secret: note });
      assert.deepEqual(withCommand(await hide(page)), asExtracted(note));
      const attempts = await page.evaluate(() => {
        const attempt = `fetch("${location.origin}/leak").then(() => "sent", () => "refused").then(postMessage)`;
        const worker = new Worker(URL.createObjectURL(new Blob([attempt], { type: "text/javascript" })));
        const inWorker = new Promise((done) => (worker.onmessage = ({ data }) => done(data)));
        return Promise.all([fetch("/leak").then(() => "sent", () => "refused"), inWorker]);
      });
      assert.deepEqual([attempts, paths], [["refused", "refused"], ["/reader.html"]]);
    });

    if (name !== "Chromium") return;

    test("tells an old browser which version it needs, and reports a worker that fails at the start", async () => {
      const faults = [
        ["delete globalThis.DecompressionStream", /too old.*Safari 16\.4/],
        ["delete globalThis.WebAssembly", /too old.*Safari 16\.4/],
        ["WebAssembly.compile = () => Promise.reject(new WebAssembly.CompileError())", /too old.*Safari 16\.4/],
        ["Worker.prototype.postMessage = () => null.fail", /This browser stopped/],
      ];
      for (const [fault, text] of faults) {
        const page = await browser.newPage();
        await page.addInitScript(fault);
        await page.goto(pathToFileURL(READER).href);
        await textIs(page, "#no-script:not([hidden])", text);
        assert.ok(await page.isHidden("#form"));
      }
    });

    test("saves the file", async () => {
      const page = await open();
      await withReader(page, { image: keyed, key });
      const saved = await download(page, "#save");
      assert.deepEqual([saved.name, saved.bytes], [basename(note), readFileSync(note)]);
    });

    for (const colorScheme of ["light", "dark"]) {
      test(`fits 360 pixels and is accessible in the ${colorScheme} theme`, async () => {
        const page = await open({ viewport: { width: 360, height: 740 }, colorScheme });
        await page.evaluate(readFileSync(createRequire(import.meta.url).resolve("axe-core"), "utf8"));
        const image = join(dir, `${"long".repeat(30)}.png`);
        copyFileSync(testdata("directory.png"), image);
        const assertFits = async () => {
          assert.equal(await page.evaluate(() => document.documentElement.scrollWidth), 360);
          assert.deepEqual(await page.evaluate(async () => (await axe.run()).violations.map((it) => it.id)), []);
        };
        for (const one of [{ image }, { image: keyed, key }, { image: keyed }]) {
          await withReader(page, one);
          await assertFits();
        }
        await fillIn(page, { cover: photo, secret: image });
        assert.equal((await hide(page)).error, undefined);
        await assertFits();
        assert.ok(await page.$eval("#new-passphrase", (input) => input.scrollWidth <= input.clientWidth), "the passphrase is cut off");
      });
    }
  });
}
