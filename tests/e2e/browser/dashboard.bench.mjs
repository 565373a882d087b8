// Times how soon the dashboard shows a new leader. Fails if the median is a second or more.
//
//     STEGCLUSTER=BINARY node tests/e2e/browser/dashboard.bench.mjs
//
// `make browser-test` installs the packages.

import assert from "node:assert/strict";
import { Cluster } from "./cluster.mjs";
import { close, healthyLeader, withPage } from "./page.mjs";

const cluster = await Cluster.start(3);
try {
  const delays = [];
  for (let round = 0; round < 5; round += 1) {
    const { leader_id: leader } = await cluster.healthy("n1");
    const follower = ["n1", "n2", "n3"].find((id) => id !== leader);
    await withPage(cluster.url(follower), {}, async (page) => {
      await healthyLeader(page);
      await page.evaluate((old) => {
        const banner = document.getElementById("banner");
        new MutationObserver(() => {
          if (new RegExp(`^(?!${old})n\\d leads`).test(banner.textContent)) globalThis.shown_ms ??= Date.now();
        }).observe(banner, { childList: true });
      }, leader);
      await cluster.kill(leader);
      const shown_ms = await (await page.waitForFunction(() => globalThis.shown_ms)).jsonValue();
      delays.push(shown_ms - (await cluster.status(follower)).leader_since_ms);
    });
    cluster.run(leader);
    await cluster.healthy(follower);
  }
  delays.sort((a, b) => a - b);
  console.log(`from a new leader's event to the page: median ${delays[2]} ms, of ${delays.join(", ")} ms`);
  assert.ok(delays[2] < 1000, `${delays}`);
} finally {
  await close();
  await cluster.stop();
}
