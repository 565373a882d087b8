// Shows and saves images, and draws the differences between two of them.

import { h } from "./dom.js";

// Larger images need too much memory on a phone.
const PIXELS_MAX = 40_000_000;
// Largest width of the difference view, in pixels. A single changed pixel must stay visible when
// scaled down.
const VIEW_WIDTH = 720;
// If fewer than 3 % of the points have changed, they are enlarged to be visible.
const SPARSE_FRACTION = 0.03;
// A browser has this long to start a download. After the start, it no longer needs the URL.
const DOWNLOAD_START_MS = 60_000;

/** Image types that browsers show without running code. */
export const IMAGE_TYPES = ["image/png", "image/jpeg", "image/webp", "image/gif", "image/bmp"];

/** Returns the image's pixels, scaled to `width` if it is given. */
async function pixels(blob, width) {
  const bitmap = await createImageBitmap(blob, { colorSpaceConversion: "none" });
  if (bitmap.width * bitmap.height > PIXELS_MAX) throw new Error("the image is too large to be drawn here");
  const scale = width ? width / bitmap.width : 1;
  const canvas = new OffscreenCanvas(Math.round(bitmap.width * scale), Math.max(1, Math.round(bitmap.height * scale)));
  const context = canvas.getContext("2d", { willReadFrequently: true });
  context.drawImage(bitmap, 0, 0, canvas.width, canvas.height);
  bitmap.close();
  return context.getImageData(0, 0, canvas.width, canvas.height);
}

/**
 * Draws the changed pixels on `canvas`, over a faint `image`. Larger changes are brighter. Returns
 * the number of changed pixels.
 *
 * @param {Blob} map a grey image: each pixel's value is the size of its change.
 */
export async function drawChanges(canvas, map, image) {
  const { data, width, height } = await pixels(map);
  const step = Math.max(1, Math.ceil(width / VIEW_WIDTH));
  const [columns, rows] = [Math.ceil(width / step), Math.ceil(height / step)];
  const peak = new Uint8Array(columns * rows);
  let changed = 0;
  for (let y = 0; y < height; y += 1) {
    const row = Math.floor(y / step) * columns;
    for (let x = 0; x < width; x += 1) {
      const value = data[(y * width + x) * 4];
      if (!value) continue;
      changed += 1;
      const cell = row + Math.floor(x / step);
      if (value > peak[cell]) peak[cell] = value;
    }
  }
  const background = await pixels(image, columns);
  paint(canvas, { columns, rows, peak: changed < peak.length * SPARSE_FRACTION ? dilate(peak, columns, rows) : peak, background });
  return changed;
}

/** Dilates each changed point, so that it also covers its neighbours. */
function dilate(peak, columns, rows) {
  const wide = new Uint8Array(peak.length);
  for (let y = 0; y < rows; y += 1) {
    for (let x = 0; x < columns; x += 1) {
      const value = peak[y * columns + x];
      if (!value) continue;
      for (let v = Math.max(0, y - 1); v <= Math.min(rows - 1, y + 1); v += 1) {
        for (let u = Math.max(0, x - 1); u <= Math.min(columns - 1, x + 1); u += 1) {
          wide[v * columns + u] = Math.max(wide[v * columns + u], value);
        }
      }
    }
  }
  return wide;
}

function paint(canvas, { columns, rows, peak, background }) {
  canvas.width = columns;
  canvas.height = rows;
  const context = canvas.getContext("2d");
  const image = context.createImageData(columns, rows);
  for (let cell = 0; cell < peak.length; cell += 1) {
    const at = cell * 4;
    const grey = (background.data[at] * 77 + background.data[at + 1] * 151 + background.data[at + 2] * 28) >> 8;
    const faint = 12 + grey * 0.2;
    // Most changes are a single step, so even these must be bright.
    const glow = peak[cell] ? Math.min(255, 150 + peak[cell] * 35) : 0;
    image.data[at] = glow || faint;
    image.data[at + 1] = glow ? glow * 0.72 : faint;
    image.data[at + 2] = glow ? glow * 0.18 : faint * 1.25;
    image.data[at + 3] = 255;
  }
  context.putImageData(image, 0, 0);
}

/** Decodes base64 into a blob. */
export function fromBase64(text, type) {
  const binary = atob(text);
  const bytes = new Uint8Array(binary.length);
  for (let i = 0; i < binary.length; i += 1) bytes[i] = binary.charCodeAt(i);
  return new Blob([bytes], { type });
}

/** Lets the browser download `blob` as a file. */
export function saveBlob(blob, name) {
  const link = h("a", { href: URL.createObjectURL(blob), download: name });
  link.click();
  setTimeout(() => URL.revokeObjectURL(link.href), DOWNLOAD_START_MS);
}

/** Returns a link that looks like a button, and saves `blob` under `name`. */
export const downloadLink = (id, label, blob, name) => showBlob(h("a", { id, class: "button primary", download: name }, label), blob);

const urls = new WeakMap();

/**
 * Shows `blob` in an `img`, or links to it from an `a`. Frees the element's previous blob, and
 * returns the element.
 */
export function showBlob(element, blob) {
  const old = urls.get(element);
  if (old) URL.revokeObjectURL(old);
  const url = blob ? URL.createObjectURL(blob) : null;
  urls.set(element, url);
  const attribute = element instanceof HTMLImageElement ? "src" : "href";
  if (url) element.setAttribute(attribute, url);
  else element.removeAttribute(attribute);
  return element;
}

/**
 * Shows a user's file in an image element, and calls `loaded(false)` if the browser cannot decode
 * it.
 */
export function showImage(element, blob, loaded) {
  element.onload = () => loaded(true);
  element.onerror = () => loaded(false);
  // Browsers detect raster formats by content. Remove other types, because an SVG can contain code.
  showBlob(element, blob && !IMAGE_TYPES.includes(blob.type) ? new Blob([blob], { type: "application/octet-stream" }) : blob);
  if (!blob) loaded(false);
}
