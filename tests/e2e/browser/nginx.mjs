// Runs nginx in front of a cluster, with the configuration in docs/operate.md.

import { spawn } from "node:child_process";
import { once } from "node:events";
import { readFile, writeFile } from "node:fs/promises";
import { until } from "./cluster.mjs";

const MANUAL = await readFile(new URL("../../../docs/operate.md", import.meta.url), "utf8");

/** The documented configuration. */
export const DOCUMENTED = MANUAL.match(/```nginx\n(.*?)```/s)[1];

/** Runs `work` while nginx serves `site` on `port`. Replaces only the addresses in `site`. */
export async function withNginx(cluster, site, port, work) {
  const { dir } = cluster;
  const local = site
    .replace("listen 80;", `listen 127.0.0.1:${port};`)
    .replace(/10\.0\.0\.(\d):8081/g, (_, number) => new URL(cluster.url(`n${number}`)).host);
  const temporary = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"].map((kind) => `${kind}_temp_path ${dir}/nginx;`);
  const main = `daemon off; master_process off; pid ${dir}/nginx.pid; error_log stderr crit; events {}`;
  await writeFile(`${dir}/nginx.conf`, `${main} http { access_log off; ${temporary.join(" ")} ${local} }`);
  const nginx = spawn("nginx", ["-c", `${dir}/nginx.conf`], { stdio: "inherit" });
  const exited = once(nginx, "exit");
  try {
    await until("nginx to listen", async () => (await fetch(`http://127.0.0.1:${port}/steg/healthz`)).ok);
    await work();
  } finally {
    nginx.kill("SIGKILL");
    await exited;
  }
}
