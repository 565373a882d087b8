// Writes a ZIP archive without compression (PKWARE APPNOTE 6.3, section 4.3). Start at `zip`.

// The next higher values mean ZIP64, which this module does not write.
const ENTRIES_MAX = 0xfffe;
const BYTES_MAX = 0xfffffffe;
const [LOCAL_BYTES, CENTRAL_BYTES, END_BYTES] = [30, 46, 22];
const VERSION = 20;
// Info-ZIP's unzip garbles UTF-8 names unless the archive was made on Unix.
const MADE_ON_UNIX = 0x300;
const FILE_MODE = 0o100644;
const UTF8_NAMES = 0x800;
const CHUNK_BYTES = 1 << 22;

const CRC_TABLE = Int32Array.from({ length: 256 }, (_, crc) => {
  for (let bit = 0; bit < 8; bit += 1) crc = (crc >>> 1) ^ (crc & 1 ? 0xedb88320 : 0);
  return crc;
});

async function crc32(blob) {
  let crc = -1;
  for (let at = 0; at < blob.size; at += CHUNK_BYTES) {
    const chunk = new Uint8Array(await blob.slice(at, at + CHUNK_BYTES).arrayBuffer());
    for (let i = 0; i < chunk.length; i += 1) crc = (crc >>> 8) ^ CRC_TABLE[(crc ^ chunk[i]) & 0xff];
  }
  return ~crc;
}

// These return the bytes of a little-endian integer.
const u16 = (n) => [n & 0xff, (n >>> 8) & 0xff];
const u32 = (n) => [...u16(n), ...u16(n >>> 16)];
const pack = (...fields) => Uint8Array.from(fields.flat(2));

/** Returns the time and the date in the MS-DOS format. */
const dosTime = (at) => [
  ...u16((at.getHours() << 11) | (at.getMinutes() << 5) | (at.getSeconds() >> 1)),
  ...u16(((at.getFullYear() - 1980) << 9) | ((at.getMonth() + 1) << 5) | at.getDate()),
];

/**
 * Returns the archive as a blob. Throws a `RangeError` if the files exceed the format's limits.
 *
 * @param {{name: string, blob: Blob}[]} files with unique names.
 */
export async function zip(files) {
  if (files.length > ENTRIES_MAX) throw new RangeError("a ZIP file holds fewer than 65,535 files");
  const entries = files.map(({ name, blob }) => ({ name: new TextEncoder().encode(name), blob }));
  const directoryBytes = entries.reduce((sum, { name }) => sum + CENTRAL_BYTES + name.length, 0);
  const dataBytes = entries.reduce((sum, { name, blob }) => sum + LOCAL_BYTES + name.length + blob.size, 0);
  if (dataBytes + directoryBytes + END_BYTES > BYTES_MAX) throw new RangeError("a ZIP file holds less than 4 GiB");

  const time = dosTime(new Date());
  const [data, directory] = [[], []];
  let offset = 0;
  for (const { name, blob } of entries) {
    const size = u32(blob.size);
    // The zeros are the compression method and the length of the extra field.
    const header = [u16(VERSION), u16(UTF8_NAMES), u16(0), time, u32(await crc32(blob)), size, size, u16(name.length), u16(0)];
    data.push(pack(u32(0x04034b50), header), name, blob);
    // The zeros are the length of the comment, the disk number and the internal attributes.
    directory.push(pack(u32(0x02014b50), u16(MADE_ON_UNIX | VERSION), header, u16(0), u16(0), u16(0), u32(FILE_MODE << 16), u32(offset)), name);
    offset += LOCAL_BYTES + name.length + blob.size;
  }
  const count = u16(entries.length);
  // The zeros are two disk numbers and the length of the comment.
  const end = pack(u32(0x06054b50), u16(0), u16(0), count, count, u32(directoryBytes), u32(dataBytes), u16(0));
  return new Blob([...data, ...directory, end], { type: "application/zip" });
}
