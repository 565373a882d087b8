// Runs one WASI command (preview 1) that only reads and writes, so that the page never freezes. The
// page ends the worker afterwards, which frees its memory, and the key with it.
//
// The worker gets and returns plain bytes, because in WebKit the worker of a saved page cannot read
// a blob. It uses no promise, so each failure reaches the page as an `error` event.

const ERRNO_NOSYS = 52;

self.onmessage = ({ data: { module, input } }) => {
  const output = [];
  let unread = new Uint8Array(input);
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
      if (descriptor === 1) output.push(buffer.slice().buffer);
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
  postMessage(output, output);
};

self.onmessageerror = () => {
  throw new Error("the job did not arrive");
};
