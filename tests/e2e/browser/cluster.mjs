// Starts real nodes for the tests: the binary that was just built, on free ports, with temporary
// directories. Stops only the processes that it started.

import { spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtemp, readFile, rm, writeFile } from "node:fs/promises";
import { createServer } from "node:net";
import { tmpdir } from "node:os";
import path from "node:path";

const BINARY = process.env.STEGCLUSTER;
const WAIT_MS = 30_000;

/** The nodes of all tests share this token, like those of `serve --local`, unless a test says otherwise. */
export const TOKEN = "the-token-of-the-browser-tests";

/** Like `fetch`, with the nodes' token. */
export const fetchAsOwner = (url, init = {}) => fetch(url, { ...init, headers: { ...init.headers, Authorization: `Bearer ${TOKEN}` } });

/** @returns {Promise<number[]>} free local ports. */
export async function freePorts(count) {
  const servers = Array.from({ length: count }, () => createServer());
  for (const server of servers) {
    server.listen(0, "127.0.0.1");
    await once(server, "listening");
  }
  const ports = servers.map((server) => server.address().port);
  for (const server of servers) {
    server.close();
    await once(server, "close");
  }
  return ports;
}

/** Waits until `condition` returns a true value, and returns it. */
export async function until(what, condition, wait_ms = WAIT_MS) {
  const end = Date.now() + wait_ms;
  let last;
  for (;;) {
    try {
      const value = await condition();
      if (value) return value;
      last = value;
    } catch (error) {
      last = error;
    }
    if (Date.now() > end) throw new Error(`waited ${wait_ms} ms for ${what}; last: ${last}`);
    await new Promise((done) => setTimeout(done, 25));
  }
}

/**
 * Runs `serve --local 3`. Returns the dashboard's link with its token, and a function that stops
 * it.
 */
export async function startLocalCluster(flags = []) {
  const child = spawn(BINARY, ["serve", "--local", "3", ...flags], { stdio: ["ignore", "pipe", "inherit"] });
  const exited = once(child, "exit");
  const stop = () => {
    child.kill("SIGINT");
    return exited;
  };
  let output = "";
  child.stdout.on("data", (text) => (output += text));
  try {
    const [, page, file] = await until("the dashboard's link", () => output.match(/(http:\S+)\n.* token in (.+)\n/));
    return { link: `${page}#token=${(await readFile(file, "utf8")).trim()}`, stop };
  } catch (error) {
    await stop();
    throw error;
  }
}

export class Cluster {
  static async start(count, { only = count, flags = [], hosts = [], prefix = "n" } = {}) {
    if (!BINARY) throw new Error("STEGCLUSTER names the binary to test");
    const cluster = new Cluster();
    cluster.dir = await mkdtemp(path.join(tmpdir(), "stegcluster-browser-"));
    cluster.flags = flags;
    const ports = await freePorts(count * 2);
    cluster.nodes = new Map(
      Array.from({ length: count }, (_, i) => [`${prefix}${i + 1}`, { host: hosts[i] ?? "127.0.0.1", port: ports[2 * i], raft: ports[2 * i + 1], process: null }]),
    );
    const lines = [...cluster.nodes].map(([id, { host, port, raft }]) => `  ${id}: {address: "${host}:${port}", raft: "${host}:${raft}"}`);
    await writeFile(path.join(cluster.dir, "cluster.yaml"), `cluster: browser-test\nnodes:\n${lines.join("\n")}\ndata_dir: ${cluster.dir}/{id}\n`);
    for (const id of [...cluster.nodes.keys()].slice(0, only)) cluster.run(id);
    return cluster;
  }

  run(id) {
    const node = this.nodes.get(id);
    node.log = "";
    node.process = spawn(BINARY, ["serve", "--config", path.join(this.dir, "cluster.yaml"), "--id", id, ...this.flags], {
      stdio: ["ignore", "pipe", "pipe"],
      env: { ...process.env, STEGCLUSTER_INHERITED_TOKEN: node.token ?? TOKEN },
    });
    for (const stream of [node.process.stdout, node.process.stderr]) stream.on("data", (text) => (node.log += text));
  }

  url(id) {
    const { host, port } = this.nodes.get(id);
    return `http://${host}:${port}`;
  }

  async status(id) {
    const response = await fetch(`${this.url(id)}/api/v1/status`, { signal: AbortSignal.timeout(WAIT_MS) });
    return response.json();
  }

  /** Waits until `id` sees a leader and all of `ids` healthy. */
  healthy(id, ids = [...this.nodes.keys()]) {
    return until(`${id} to see ${ids} healthy`, async () => {
      const status = await this.status(id);
      const up = status.nodes.filter((node) => node.healthy).map((node) => node.id);
      return status.leader_id && ids.every((name) => up.includes(name)) && status;
    });
  }

  async kill(id) {
    const { process } = this.nodes.get(id);
    if (!process || process.exitCode !== null || process.signalCode !== null) return;
    process.kill("SIGKILL");
    await once(process, "exit");
  }

  async adminToken(id) {
    return (await readFile(path.join(this.dir, id, "admin.token"), "utf8")).trim();
  }

  async stop() {
    for (const id of this.nodes.keys()) await this.kill(id);
    await rm(this.dir, { recursive: true, force: true });
  }
}
