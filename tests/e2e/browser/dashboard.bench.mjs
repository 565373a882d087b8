// Times how soon the dashboard shows a new leader. Fails if the median is a second or more.
//
//     STEGCLUSTER=BINARY node tests/e2e/browser/dashboard.bench.mjs
//
// `make browser-test` installs the packages.

import assert from "node:assert/strict";
import { Cluster } from "./cluster.mjs";
import { close, textIs, withPage } from "./page.mjs";

const cluster = await Cluster.start(3);
try {
  const delays = [];
  for (let round = 0; round < 5; round += 1) {
    const { leader_id: leader } = await cluster.healthy("n1");
    const follower = ["n1", "n2", "n3"].find((id) => id !== leader);
    await withPage(cluster.url(follower), {}, async (page) => {
      await textIs(page, "#banner", /^All 3 nodes healthy/);
      await page.evaluate((old) => {
        const tile = document.getElementById("tile-leader");
        new MutationObserver(() => {
          if (tile.textContent !== old && tile.textContent !== "none") globalThis.shown ??= { leader: tile.textContent, at_ms: Date.now() };
        }).observe(tile, { childList: true, characterData: true, subtree: true });
      }, leader);
      await cluster.kill(leader);
      const shown = await (await page.waitForFunction(() => globalThis.shown)).jsonValue();
      await textIs(page, "#events [data-kind=leader_changed]", new RegExp(`${shown.leader} leads`));
      // The time that the page shows for the event.
      const event_ms = await page.$$eval(
        "#events [data-kind=leader_changed]",
        (lines, leader) => Date.parse(lines.find((line) => line.querySelector(".text").textContent === `${leader} leads`).querySelector("time").dateTime),
        shown.leader,
      );
      delays.push(shown.at_ms - event_ms);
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
