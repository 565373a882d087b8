// Extracts one secret, so that the page never freezes. wasm-bindgen's bindings precede this script.
// The page ends the worker afterwards, which frees its memory, and the key with it.

const NO_MEMORY = "this browser ran out of memory, or failed otherwise, while it read the image; try another device, or the command stegcluster";

const read = async (blob) => new Uint8Array(await blob.arrayBuffer());

onmessage = async ({ data: { module, image, key } }) => {
  try {
    wasm_bindgen.initSync({ module });
    const { bytes, name, mime, warning } = wasm_bindgen.extract(await read(image), image.name, key && (await read(key)));
    postMessage({ secret: { bytes, name, mime, warning } }, [bytes.buffer]);
  } catch (error) {
    postMessage({ error: describe(error) });
  }
};

function describe(error) {
  // The module throws its own errors as strings.
  if (typeof error === "string") return error;
  if (error instanceof DOMException) return "the file cannot be read; choose it again";
  return NO_MEMORY;
}
