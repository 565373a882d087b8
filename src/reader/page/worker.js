// Runs one job, so that the page never freezes. `../main.rs` describes the program's fields.
// The page ends the worker afterwards, which frees its memory, and the key with it.

/** A larger canvas would take more than 256 MB. */
const CANVAS_PIXELS_MAX = 64_000_000;

/** The input is read in parts, so that a large photo is not in memory twice. */
const READ_BYTES_MAX = 2 << 20;
const LENGTH_BYTES = 4;
const ERRNO_NOSYS = 52;

/**
 * Runs a WASI command (preview 1) that only reads the blob `input`, and writes. Returns its
 * standard output.
 */
function run(module, input) {
  const output = [];
  let position = 0;
  const view = () => new DataView(instance.exports.memory.buffer);
  /** Serves the first buffer of a list with `transfer`. The program calls again for the rest. */
  const io = (transfer) => (descriptor, list, _count, result) => {
    const buffer = new Uint8Array(view().buffer, view().getUint32(list, true), view().getUint32(list + 4, true));
    view().setUint32(result >>> 0, transfer(buffer, descriptor), true);
    return 0;
  };
  const calls = {
    fd_read: io((buffer) => {
      const end = position + Math.min(buffer.length, READ_BYTES_MAX);
      const part = new Uint8Array(new FileReaderSync().readAsArrayBuffer(input.slice(position, end)));
      buffer.set(part);
      position += part.length;
      return part.length;
    }),
    fd_write: io((buffer, descriptor) => {
      if (descriptor === 1) output.push(buffer.slice());
      return buffer.length;
    }),
    // The environment is empty.
    environ_sizes_get: (count, size) => {
      for (const address of [count, size]) view().setUint32(address, 0, true);
      return 0;
    },
    random_get: (address, length) => {
      crypto.getRandomValues(new Uint8Array(view().buffer, address, length));
      return 0;
    },
  };
  const imports = WebAssembly.Module.imports(module).map(({ name }) => [name, calls[name] ?? (() => ERRNO_NOSYS)]);
  const instance = new WebAssembly.Instance(module, {
    wasi_snapshot_preview1: Object.fromEntries(imports),
    // The judge of passphrases counts the present year as easy to guess.
    zxcvbn: { unix_time_milliseconds_imported: () => BigInt(Date.now()) },
  });
  instance.exports._start();
  return new Blob(output);
}

/** Joins blobs, and puts the length in front of each. */
function joinFields(fields) {
  // Browsers are little-endian.
  return new Blob(fields.flatMap((field) => [Uint32Array.of(field.size), field]));
}

async function splitFields(blob) {
  const view = new DataView(await blob.arrayBuffer());
  const fields = [];
  for (let at = 0; at < view.byteLength; at += LENGTH_BYTES + fields.at(-1).length) {
    fields.push(new Uint8Array(view.buffer, at + LENGTH_BYTES, view.getUint32(at, true)));
  }
  return fields;
}

/** Returns the program's response. Its `content` is the secret or the stego image. */
async function respond(module, request, files) {
  try {
    const input = joinFields([new Blob([JSON.stringify(request)]), ...files]);
    const [response, content] = await splitFields(run(module, input));
    return { ...JSON.parse(new TextDecoder().decode(response)), content };
  } catch (error) {
    return { failure: error instanceof DOMException ? "fileGone" : "stopped" };
  }
}

/** Like `respond`, but lets the browser decode an image that the program cannot. */
async function respondToAnyImage(module, request, files) {
  const first = await respond(module, request, files);
  const embedOptions = request.embed ?? request.check;
  // A browser also shows what is left of a corrupt file. That may hold a secret, but is no cover.
  const mayDecode = first.failure === "unreadable" || (first.failure === "corrupt" && !embedOptions);
  // A secret is in the samples as they are stored. A cover must keep its look without its profile.
  const png = mayDecode && (await decodeToPng(files[0], embedOptions ? "default" : "none"));
  if (!png) return first;
  if (embedOptions) embedOptions.is_decoded = true;
  const second = await respond(module, request, [png, ...files.slice(1)]);
  return second.failure && first.failure === "corrupt" ? first : second;
}

self.onmessage = async ({ data: { module, packed, request, files } }) => {
  const response = packed ? { content: new Uint8Array(await run(module, new Blob([packed])).arrayBuffer()) } : await respondToAnyImage(module, request, files);
  postMessage(response, response.content ? [response.content.buffer] : []);
};

/**
 * Lets the browser decode a format that the module lacks, such as AVIF or HEIC. Returns null if it
 * cannot.
 */
async function decodeToPng(file, colorSpaceConversion) {
  try {
    const bitmap = await createImageBitmap(file, { colorSpaceConversion });
    if (bitmap.width * bitmap.height > CANVAS_PIXELS_MAX) return null;
    const canvas = new OffscreenCanvas(bitmap.width, bitmap.height);
    canvas.getContext("2d").drawImage(bitmap, 0, 0);
    return await canvas.convertToBlob({ type: "image/png" });
  } catch {
    return null;
  }
}
