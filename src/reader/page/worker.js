// Extracts one secret, so that the page never freezes. wasm-bindgen's bindings precede this script.
// The page ends the worker afterwards, which frees its memory, and the key with it.

/** The failures after which the browser may still decode the image. */
const UNDECODED = ["unreadable", "corrupt"];
/** A larger canvas would take more than 256 MB. */
const CANVAS_PIXELS_MAX = 64_000_000;

const read = async (blob) => new Uint8Array(await blob.arrayBuffer());

self.onmessage = async ({ data: { module, image, key } }) => {
  const extract = async (file) => {
    try {
      wasm_bindgen.initSync({ module });
      const { bytes, name, mime, has_weak_key } = wasm_bindgen.extract(await read(file), image.name, key && (await read(key)));
      return { secret: { bytes, name, mime, hasWeakKey: has_weak_key } };
    } catch (error) {
      return { failure: failureName(error) };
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

/** Lets the browser decode a format that the module lacks, such as AVIF or HEIC. Returns null if it cannot. */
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

function failureName(error) {
  // The module throws the names of its own failures.
  if (typeof error === "string") return error;
  return error instanceof DOMException ? "fileGone" : "stopped";
}
