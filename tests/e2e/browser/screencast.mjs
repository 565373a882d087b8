// Records the dashboard while the leader of three nodes is killed under load. `screencast.mjs DIR`
// writes a PNG for each frame, and packaging/screencast.py turns them into docs/failover.gif.

import { spawn } from "node:child_process";
import { writeFile } from "node:fs/promises";
import path from "node:path";
import { Cluster } from "./cluster.mjs";
import { close, withPage } from "./page.mjs";

const FRAMES_PER_S = 5;
const SECONDS = 12;
const KILL_AFTER_S = 3;
const RESTART_AFTER_S = 8;
// The part of the page without the menu.
const CLIP = { x: 210, y: 58, width: 1060, height: 640 };

const cluster = await Cluster.start(3);
const leader = (await cluster.healthy("n1")).leader_id;
const follower = leader === "n1" ? "n2" : "n1";
await cluster.healthy(follower);
const servers = [...cluster.nodes.values()].map(({ port }) => `127.0.0.1:${port}`).join(",");
const load = spawn(process.env.STEGCLUSTER, ["bench", "--servers", servers, "--rate", "20", "--duration", "5m"], { stdio: "ignore" });
try {
  await withPage(cluster.url(follower), { width: 1280, height: 760 }, async (page) => {
    await page.waitForTimeout(4000);
    const started = performance.now();
    let killed = false;
    let restarted = false;
    for (let frame = 0; frame < SECONDS * FRAMES_PER_S; frame++) {
      const due_s = frame / FRAMES_PER_S;
      await page.waitForTimeout(Math.max(0, due_s * 1000 - (performance.now() - started)));
      if (!killed && due_s >= KILL_AFTER_S) {
        killed = true;
        await cluster.kill(leader);
      }
      if (!restarted && due_s >= RESTART_AFTER_S) {
        restarted = true;
        cluster.run(leader);
      }
      const file = path.join(process.argv[2], `${String(frame).padStart(3, "0")}.png`);
      await writeFile(file, await page.screenshot({ clip: CLIP }));
    }
  });
} finally {
  load.kill();
  await close();
  await cluster.stop();
}
