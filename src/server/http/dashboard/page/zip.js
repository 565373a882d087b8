// Writes a ZIP archive without compression (PKWARE APPNOTE 6.3, section 4.3), with ZIP64 where a
// number needs it. The archive only refers to the blobs of its files, so it reads none of them and
// needs hardly any memory. Start at `zip`.

/** A field with all bits set means that a ZIP64 record has the real value. */
const U16_MAX = 0xffff;
const U32_MAX = 0xffffffff;
const VERSION_PLAIN = 20;
const VERSION_ZIP64 = 45;
// Info-ZIP's unzip garbles UTF-8 names unless the archive was made on Unix.
const MADE_ON_UNIX = 0x300;
const FILE_MODE = 0o100644;
const UTF8_NAMES = 0x800;
const ZIP64_FIELD_ID = 1;

/** @typedef {{blob: Blob, crc: number}} Content a file's bytes and their CRC-32. */

// ---- CRC-32 ----
//
// A CRC is a polynomial over GF(2), modulo the generator. Its highest bit is the coefficient of x^0.

const GENERATOR = 0xedb88320;
const X_POWER_8 = 1 << (31 - 8);

const timesX = (polynomial) => (polynomial >>> 1) ^ (polynomial & 1 ? GENERATOR : 0);

function multiply(a, b) {
  let product = 0;
  for (let bit = 0; bit < 32; bit += 1) product = timesX(product) ^ ((a >>> bit) & 1 ? b : 0);
  return product;
}

const CRC_TABLE = Int32Array.from({ length: 256 }, (_, byte) => multiply(byte, X_POWER_8));

/** Returns the CRC-32 of two files in a row, which is `first * x^(8 * secondBytes) + second`. */
function joinCrcs(first, second, secondBytes) {
  let shifted = first;
  let power = X_POWER_8;
  for (let rest = secondBytes; rest > 0; rest = Math.floor(rest / 2)) {
    if (rest % 2) shifted = multiply(shifted, power);
    power = multiply(power, power);
  }
  return shifted ^ second;
}

/** Returns the `Content` of a `Uint8Array`. */
export function contentOf(bytes, type = "") {
  let crc = -1;
  for (let i = 0; i < bytes.length; i += 1) crc = (crc >>> 8) ^ CRC_TABLE[(crc ^ bytes[i]) & 0xff];
  return { blob: new Blob([bytes], { type }), crc: ~crc };
}

/** Returns the `Content` of all `parts` in a row. */
export function concatenate(parts, type = "") {
  const crc = parts.reduce((sum, part) => joinCrcs(sum, part.crc, part.blob.size), 0);
  return { blob: new Blob(parts.map((part) => part.blob), { type }), crc };
}

// ---- The archive ----

// These return the bytes of a little-endian integer.
const u16 = (n) => [n & 0xff, (n >>> 8) & 0xff];
const u32 = (n) => [...u16(n), ...u16(n >>> 16)];
const u64 = (n) => [...u32(n % 2 ** 32), ...u32(Math.floor(n / 2 ** 32))];

/** Returns the time and the date in the MS-DOS format. */
const dosTime = (at) => [
  ...u16((at.getHours() << 11) | (at.getMinutes() << 5) | (at.getSeconds() >> 1)),
  ...u16(((at.getFullYear() - 1980) << 9) | ((at.getMonth() + 1) << 5) | at.getDate()),
];

/** Returns the extra field with these 64-bit `values` (section 4.5.3). */
const zip64Field = (...values) => [...u16(ZIP64_FIELD_ID), ...u16(8 * values.length), ...values.flatMap(u64)];

/** Returns the bytes of a file's local header, and of its header in the central directory. */
function headers(file, offset, time) {
  const name = [...new TextEncoder().encode(file.name)];
  const { size } = file.blob;
  const isZip64 = size >= U32_MAX || offset >= U32_MAX;
  const version = isZip64 ? VERSION_ZIP64 : VERSION_PLAIN;
  const narrow = (value) => u32(isZip64 ? U32_MAX : value);
  const localExtra = isZip64 ? zip64Field(size, size) : [];
  const centralExtra = isZip64 ? zip64Field(size, size, offset) : [];
  // The zero is the compression method.
  const shared = [u16(version), u16(UTF8_NAMES), u16(0), time, u32(file.crc), narrow(size), narrow(size), u16(name.length)];
  // The zeros are the length of the comment, the disk number and the internal attributes.
  const placement = [u16(0), u16(0), u16(0), u32(FILE_MODE << 16), narrow(offset)];
  return {
    local: [u32(0x04034b50), shared, u16(localExtra.length), name, localExtra].flat(2),
    central: [u32(0x02014b50), u16(MADE_ON_UNIX | version), shared, u16(centralExtra.length), placement, name, centralExtra].flat(2),
  };
}

/** Returns the bytes that follow the central directory (sections 4.3.14 to 4.3.16). */
function endRecords(count, directoryOffset, directoryBytes) {
  const narrowCount = u16(Math.min(count, U16_MAX));
  const narrow = (value) => u32(Math.min(value, U32_MAX));
  // The zeros are disk numbers, and the length of the comment.
  const end = [u32(0x06054b50), u16(0), u16(0), narrowCount, narrowCount, narrow(directoryBytes), narrow(directoryOffset), u16(0)].flat();
  const endOffset = directoryOffset + directoryBytes;
  if (count < U16_MAX && endOffset < U32_MAX) return end;
  const fields = [u16(MADE_ON_UNIX | VERSION_ZIP64), u16(VERSION_ZIP64), u32(0), u32(0), u64(count), u64(count), u64(directoryBytes), u64(directoryOffset)].flat();
  // The one is the number of disks.
  const locator = [u32(0x07064b50), u32(0), u64(endOffset), u32(1)];
  return [u32(0x06064b50), u64(fields.length), fields, locator, end].flat(2);
}

/**
 * Returns the archive as a `Content`, so it can be a file in another archive.
 *
 * @param {(Content & {name: string})[]} files with unique names.
 */
export function zip(files) {
  const time = dosTime(new Date());
  const parts = [];
  const directory = [];
  let offset = 0;
  for (const file of files) {
    const { local, central } = headers(file, offset, time);
    parts.push(contentOf(Uint8Array.from(local)), file);
    directory.push(...central);
    offset += local.length + file.blob.size;
  }
  const end = endRecords(files.length, offset, directory.length);
  parts.push(contentOf(Uint8Array.from(directory.concat(end))));
  return concatenate(parts, "application/zip");
}
