// Extracts one secret, so that the page never freezes. `../main.rs` describes the program's fields.
// The page ends the worker afterwards, which frees its memory, and the key with it.

/** The failures after which the browser may still decode the image. */
const UNDECODED = ["unreadable", "corrupt"];
/** A larger canvas would take more than 256 MB. */
const CANVAS_PIXELS_MAX = 64_000_000;

const LENGTH_BYTES = 4;
const ERRNO_NOSYS = 52;

/**
 * Runs a WASI command (preview 1) that only reads `input` and writes. Returns its standard output.
 */
function run(module, input) {
  const output = [];
  let unread = input;
  const view = () => new DataView(instance.exports.memory.buffer);
  /** Serves the first buffer of a list with `transfer`. The program calls again for the rest. */
  const io = (transfer) => (descriptor, list, _count, result) => {
    const buffer = new Uint8Array(view().buffer, view().getUint32(list, true), view().getUint32(list + 4, true));
    view().setUint32(result >>> 0, transfer(buffer, descriptor), true);
    return 0;
  };
  const calls = {
    fd_read: io((buffer) => {
      const part = unread.subarray(0, buffer.length);
      buffer.set(part);
      unread = unread.subarray(part.length);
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
  const instance = new WebAssembly.Instance(module, { wasi_snapshot_preview1: Object.fromEntries(imports) });
  instance.exports._start();
  return new Blob(output);
}

/** Returns the bytes of the fields, each of which is a blob. */
async function joinFields(fields) {
  // Browsers are little-endian.
  const parts = fields.flatMap((field) => [Uint32Array.of(field.size), field]);
  return new Uint8Array(await new Blob(parts).arrayBuffer());
}

async function splitFields(blob) {
  const view = new DataView(await blob.arrayBuffer());
  const fields = [];
  for (let at = 0; at < view.byteLength; at += LENGTH_BYTES + fields.at(-1).length) {
    fields.push(new Uint8Array(view.buffer, at + LENGTH_BYTES, view.getUint32(at, true)));
  }
  return fields;
}

self.onmessage = async ({ data: { module, image, key } }) => {
  const text = (bytes) => new TextDecoder().decode(bytes);
  const extract = async (file) => {
    try {
      const input = await joinFields([new Blob([image.name]), file, ...(key ? [key] : [])]);
      const [first, mime, isWeak, bytes] = await splitFields(run(module, input));
      if (!bytes) return { failure: text(first) };
      return { secret: { bytes, name: text(first), mime: text(mime), hasWeakKey: isWeak[0] === 1 } };
    } catch (error) {
      return { failure: error instanceof DOMException ? "fileGone" : "stopped" };
    }
  };
  let result = await extract(image);
  const png = UNDECODED.includes(result.failure) && (await decodeToPng(image));
  if (png) {
    const second = await extract(png);
    // A browser also shows what is left of a corrupt file.
    if (second.secret || result.failure !== "corrupt") result = second;
  }
  postMessage(result, result.secret ? [result.secret.bytes.buffer] : []);
};

/**
 * Lets the browser decode a format that the module lacks, such as AVIF or HEIC. Returns null if it
 * cannot.
 */
async function decodeToPng(file) {
  try {
    const bitmap = await createImageBitmap(file, { colorSpaceConversion: "none" });
    if (bitmap.width * bitmap.height > CANVAS_PIXELS_MAX) return null;
    const canvas = new OffscreenCanvas(bitmap.width, bitmap.height);
    canvas.getContext("2d").drawImage(bitmap, 0, 0);
    return await canvas.convertToBlob({ type: "image/png" });
  } catch {
    return null;
  }
}
