// Decides which of a user's files are images, and remembers where they were in a dropped folder. One
// rule holds, however the files were chosen. It selects the files that `stegcluster mark` can mark.
// The command reports a PDF or a lone RAW file as a failure, and the page lists it as skipped.

const IMAGE_NAME = /\.(avif|bmp|gif|hei[cf]|hif|jfif|jpe?g?|jxl|png|tiff?|webp)$/i;
/** `RAW_EXTENSIONS` in `cli/image/batch.rs`. Most of these files begin like a TIFF. */
const RAW_NAME = /\.(3fr|arw|cr[23w]|dng|fff|gpr|iiq|nef|nrw|orf|pef|ra[fw]|rw[2l]|srw)$/i;
/** macOS stores the attributes of `a.jpg` in `._a.jpg`. */
const ATTRIBUTES_NAME = /^\._/;
const HEAD_BYTES = 32;
/**
 * The first bytes, in hexadecimal, of JPEG, PNG, GIF, BMP, TIFF, WebP, JPEG XL, and HEIC or AVIF. A
 * node reads these formats.
 */
const SIGNATURES = [
  /^ffd8ff/,
  /^89504e47/,
  /^47494638/,
  /^424d.{26}000000/,
  /^(49492[ab]00|4d4d002[ab])/,
  /^52494646.{8}57454250/,
  /^(ff0a|0000000c4a584c20)/,
  /^.{8}66747970(.{8})*?(68656963|68656978|6d696631|61766966)/,
];

/** Returns true if the name of `file` says that it is an image. A node checks its content. */
const hasImageName = (file) => IMAGE_NAME.test(file.name) && !ATTRIBUTES_NAME.test(file.name);

/** Returns true if `file` is an image by its name or by its content. */
export async function isImage(file) {
  if (hasImageName(file)) return true;
  if (RAW_NAME.test(file.name)) return false;
  const head = await file.slice(0, HEAD_BYTES).arrayBuffer().catch(() => new ArrayBuffer());
  const hex = Array.from(new Uint8Array(head), (byte) => byte.toString(16).padStart(2, "0")).join("");
  return SIGNATURES.some((signature) => signature.test(hex));
}

/** Says why a file that is no image is skipped. */
export function skipReason(file) {
  if (RAW_NAME.test(file.name)) return "a RAW file";
  return /\.pdf$/i.test(file.name) ? "convert a PDF to images first" : "not an image";
}

/** `{path, fullPath}` for each file of a dropped folder. Only `fullPath` has that folder's name. */
const locations = new WeakMap();

/** Returns the path of `file` below the folder that was dropped, or else its name. */
export const pathOf = (file) => locations.get(file)?.path ?? file.name;

/** Like `pathOf`, but with the name of that folder. */
export const fullPathOf = (file) => locations.get(file)?.fullPath ?? file.name;

/** Returns a function that gives the path of each file's copy. Of several folders, it keeps the names. */
export function copyPaths(files) {
  const folders = new Set(files.filter(isFromFolder).map((file) => fullPathOf(file).split("/")[0]));
  return folders.size > 1 ? fullPathOf : pathOf;
}

/**
 * Returns the default title of one of `files`. As with the command, it has the name of its folder
 * only if another image would share it.
 */
export const titleOf = (file, files) => (files.some((other) => other !== file && pathOf(other) === pathOf(file)) ? fullPathOf(file) : pathOf(file));

/** Returns true if the user has chosen one file twice. */
export const isSameFile = (a, b) => a.size === b.size && a.lastModified === b.lastModified && fullPathOf(a) === fullPathOf(b);

/** Returns true if `file` was found in a folder, so that the user may not have meant it. */
export const isFromFolder = (file) => locations.has(file);

/** Returns a sentence on the first two `files` whose copies have the same path, or null. */
export function collision(files) {
  const byPath = new Map();
  const copyPathOf = copyPaths(files);
  for (const file of files) {
    const path = copyPathOf(file);
    const other = byPath.get(path);
    if (other) return `The copies of ${fullPathOf(other)} and of ${fullPathOf(file)} would both be ${path}. Remove or rename one of the images, or drop one folder that has both.`;
    byPath.set(path, file);
  }
  return null;
}

/** Returns the files in a dropped `FileSystemDirectoryEntry`, and in its subfolders. */
export async function filesBelow(folder, prefix = "") {
  const reader = folder.createReader();
  const children = [];
  // Each call returns only a part of the entries.
  for (;;) {
    const part = await new Promise((resolve, reject) => reader.readEntries(resolve, reject));
    if (!part.length) break;
    children.push(...part);
  }
  children.sort((a, b) => a.name.localeCompare(b.name));
  const read = async (entry) => {
    if (entry.isDirectory) return filesBelow(entry, `${prefix}${entry.name}/`);
    const file = await new Promise((resolve, reject) => entry.file(resolve, reject));
    locations.set(file, { path: prefix + entry.name, fullPath: entry.fullPath.slice(1) });
    return [file];
  };
  return (await Promise.all(children.map(read))).flat();
}
