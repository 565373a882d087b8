// Runs the reader's program in workers. `../main.rs` describes its requests and responses. Start at
// `run`.

/** A larger canvas would take more than 256 MB. */
const CANVAS_PIXELS_MAX = 64_000_000;
const LENGTH_BYTES = 4;

const textIn = (id) => document.getElementById(id).textContent;
const workerUrl = URL.createObjectURL(new Blob([textIn("worker")], { type: "text/javascript" }));

/**
 * Runs `module` in a new worker, with the buffer `input`. Returns its standard output, and throws
 * if the worker fails. If `signal` aborts, the promise never settles.
 */
function inWorker(module, input, signal) {
  return new Promise((resolve, reject) => {
    if (signal?.aborted) return;
    const worker = new Worker(workerUrl);
    signal?.addEventListener("abort", () => worker.terminate());
    worker.onmessage = worker.onmessageerror = worker.onerror = (event) => {
      event.preventDefault();
      worker.terminate();
      if (event.type === "message") resolve(new Blob(event.data).arrayBuffer());
      else reject(new Error(event.message));
    };
    worker.postMessage({ module, input }, [input]);
  });
}

/** Returns the bytes that an element holds as base64. */
function bytesIn(id) {
  const binary = atob(textIn(id));
  const decoded = new Uint8Array(binary.length);
  for (let i = 0; i < binary.length; i += 1) decoded[i] = binary.charCodeAt(i);
  return decoded.buffer;
}

/** Compiles the program. The page holds it as LZMA, and `../unpack.rs` as gzip. */
async function compile() {
  const inflated = new Blob([bytesIn("unpacker")]).stream().pipeThrough(new DecompressionStream("gzip"));
  const unpacker = await WebAssembly.compile(await new Response(inflated).arrayBuffer());
  return WebAssembly.compile(await inWorker(unpacker, bytesIn("module")));
}

export const program = compile();

/** Joins blobs, and puts the length in front of each. */
function joinFields(fields) {
  // Browsers are little-endian.
  return new Blob(fields.flatMap((field) => [Uint32Array.of(field.size), field]));
}

function splitFields(buffer) {
  const view = new DataView(buffer);
  const fields = [];
  for (let at = 0; at < view.byteLength; at += LENGTH_BYTES + fields.at(-1).length) {
    fields.push(new Uint8Array(buffer, at + LENGTH_BYTES, view.getUint32(at, true)));
  }
  return fields;
}

async function respond(request, files, signal) {
  try {
    const input = await joinFields([new Blob([JSON.stringify(request)]), ...files]).arrayBuffer();
    const [response, content] = splitFields(await inWorker(await program, input, signal));
    return { ...JSON.parse(new TextDecoder().decode(response)), content };
  } catch (error) {
    return { failure: ["NotReadableError", "NotFoundError"].includes(error.name) ? "fileGone" : "stopped" };
  }
}

/**
 * Lets the browser decode a format that the program lacks, such as AVIF or HEIC. Returns null if it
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

/** Like `respond`, but lets the browser decode an image that the program cannot. */
async function respondToAnyImage(request, files, signal) {
  const first = await respond(request, files, signal);
  const coverOptions = request.embed ?? request.capacity;
  // A browser also shows what is left of a corrupt file. That may hold a secret, but is no cover.
  const mayDecode = ["unreadable", "unsupported"].includes(first.failure) || (first.failure === "corrupt" && !coverOptions);
  // A secret is in the samples as they are stored. A cover must keep its look without its profile.
  const png = mayDecode && (await decodeToPng(files[0], coverOptions ? "default" : "none"));
  if (!png) return first;
  if (coverOptions) coverOptions.is_decoded = true;
  const second = await respond(request, [png, ...files.slice(1)], signal);
  return second.failure && first.failure === "corrupt" ? first : second;
}

/**
 * Returns the program's response, which names a `failure` instead of throwing. Its `content` is the
 * secret or the stego image. If `signal` aborts, the promise never settles.
 */
export async function run(request, files = [], signal = null) {
  const response = await respondToAnyImage(request, files, signal);
  return signal?.aborted ? new Promise(() => {}) : response;
}
