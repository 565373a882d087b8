// Kills the leader of three nodes, and steps through the dashboard's replay. `screencast.mjs DIR`
// writes a PNG for each step, and packaging/scripts/screencast.py turns them into
// docs/failover.gif.

import { execFile } from "node:child_process";
import path from "node:path";
import { promisify } from "node:util";
import { startLocalCluster } from "./cluster.mjs";
import { close, textIs, withPage } from "./page.mjs";

const { link, stop } = await startLocalCluster();
try {
  await promisify(execFile)(process.env.STEGCLUSTER, ["kill-leader", "--wait", "--servers", new URL(link).host]);
  await withPage(link, { width: 1440, height: 800, reducedMotion: "reduce" }, async (page) => {
    await textIs(page, "#replay-picture", /has caught up/);
    const steps = await page.locator("#replay-picture g.step").count();
    // Step 0 is the whole diagram.
    for (let step = 0; step <= steps; step++) {
      if (step > 0) await page.keyboard.press("ArrowRight");
      const file = path.join(process.argv[2], `${String(step).padStart(3, "0")}.png`);
      await page.locator("main").screenshot({ path: file });
    }
  });
} finally {
  await close();
  await stop();
}
