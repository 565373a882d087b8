// Gives one job to the reader's worker, as its page does, and prints the response as JSON.
//   node reader.mjs WORKER MODULE REQUEST RESULT FILE...
// src/reader/main.rs describes the request and its files. RESULT gets the secret or the stego image.

import { readFileSync, writeFileSync } from "node:fs";
import { runInThisContext } from "node:vm";

const [worker, program, request, result, ...files] = process.argv.slice(2);

/** Replaces Node's `Blob`, which cannot be read synchronously. */
class SyncBlob {
  constructor(parts) {
    const buffers = parts.map((part) => (typeof part === "string" ? Buffer.from(part) : (part.bytes ?? new Uint8Array(part.buffer, part.byteOffset, part.byteLength))));
    this.bytes = new Uint8Array(buffers.reduce((size, buffer) => size + buffer.length, 0));
    this.size = 0;
    for (const buffer of buffers) {
      this.bytes.set(buffer, this.size);
      this.size += buffer.length;
    }
  }

  slice = (start, end) => new SyncBlob([this.bytes.subarray(start, end)]);
  arrayBuffer = () => this.bytes.buffer;
}

Object.assign(globalThis, {
  self: globalThis,
  Blob: SyncBlob,
  FileReaderSync: class {
    readAsArrayBuffer = (blob) => blob.arrayBuffer();
  },
  postMessage({ content, ...response }) {
    if (content) writeFileSync(result, content);
    console.log(JSON.stringify(response));
  },
});
runInThisContext(readFileSync(worker, "utf8"));
const module = await WebAssembly.compile(readFileSync(program));
await self.onmessage({ data: { module, request: JSON.parse(request), files: files.map((file) => new SyncBlob([readFileSync(file)])) } });
