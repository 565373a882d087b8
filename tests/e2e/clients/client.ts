// Uses the client that @hey-api/openapi-ts generated, with its defaults: client.ts URL PHOTO
// `run.sh` copies this file next to the generated code, and checks the types of both.

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";

import { embed, extract, mark, trace } from "./generated";
import { client } from "./generated/client.gen";

const [baseUrl, photoPath] = process.argv.slice(2);
client.setConfig({ baseUrl });

const blob = (bytes: Uint8Array) => new Blob([new Uint8Array(bytes)]);
const decode = (base64: string | undefined) => Buffer.from(base64 ?? "", "base64");

function succeeded<T>({ data, error }: { data?: T; error?: unknown }): T {
  assert.ok(data, JSON.stringify(error));
  return data;
}

async function embedAndExtract() {
  const secret = Buffer.from([0, 255, 1, 254]);
  const embedded = succeeded(await embed({ body: { file: blob(secret) } }));
  const stego = blob(decode(embedded.stego_image_b64));
  const extracted = succeeded(await extract({ body: { file: stego } }));
  assert.deepEqual(decode(extracted.recovered_b64), secret);
}

async function markAndTrace() {
  const photo = blob(readFileSync(photoPath));
  const marked = succeeded(await mark({ body: { file: photo, for: "Weber, Tom" } }));
  // The leak has another digest than the copy, so only its watermark identifies it.
  const leak = new Blob([blob(decode(marked.image_b64)), "changed"]);
  for (const body of [{ file: leak }, { file: leak, original: [photo] }]) {
    const traced = succeeded(await trace({ body }));
    assert.deepEqual(traced.records.map((record) => record.mark?.for), ["Weber, Tom"]);
    assert.deepEqual(traced.findings.map((finding) => finding.records), [[0]]);
  }
}

async function errorsAreTyped() {
  const { error } = await extract({ body: { file: new Blob(["not an image"]) } });
  assert.equal(error?.code, "not_an_image");
}

await embedAndExtract();
await markAndTrace();
await errorsAreTyped();
console.log("the TypeScript client works");
