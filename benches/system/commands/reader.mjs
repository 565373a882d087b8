// Gives one job to the reader's worker, as its page does, and prints the response as JSON.
//   node reader.mjs WORKER MODULE REQUEST RESULT FILE...
// src/reader/main.rs describes the request and its files. RESULT gets the secret or the stego image.

import { readFileSync, writeFileSync } from "node:fs";
import { runInThisContext } from "node:vm";

const LENGTH_BYTES = 4;
const [worker, program, request, result, ...files] = process.argv.slice(2);

globalThis.self = globalThis;
globalThis.postMessage = (parts) => {
  const output = Buffer.concat(parts.map((part) => Buffer.from(part)));
  const responseEnd = LENGTH_BYTES + output.readUInt32LE(0);
  console.log(output.toString("utf8", LENGTH_BYTES, responseEnd));
  writeFileSync(result, output.subarray(responseEnd + LENGTH_BYTES));
};
runInThisContext(readFileSync(worker, "utf8"));
const module = await WebAssembly.compile(readFileSync(program));
const fields = [Buffer.from(request), ...files.map((file) => readFileSync(file))];
const input = await new Blob(fields.flatMap((field) => [Uint32Array.of(field.length), field])).arrayBuffer();
self.onmessage({ data: { module, input } });
