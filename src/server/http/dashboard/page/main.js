// Starts the dashboard: first the views, then the event streams, so that the views miss no event.

import { startAccess } from "./access.js";
import { startCluster } from "./cluster.js";
import { startConfirm } from "./confirm.js";
import { byId } from "./dom.js";
import { startDrill } from "./drill.js";
import { guardDrops, revealButtons } from "./drop.js";
import { startExtract } from "./extract.js";
import { startEmbed } from "./embed.js";
import { startLoad } from "./load.js";
import { startMark } from "./mark.js";
import { startRecords } from "./records.js";
import { startRing } from "./ring.js";
import { startRouter } from "./router.js";
import { startStreams } from "./streams.js";
import { startTimeline } from "./timeline.js";
import { startTrace } from "./trace.js";

function startThemeSwitch() {
  const { choices, get, set } = globalThis.stegclusterTheme;
  const select = byId("theme");
  select.value = get();
  select.addEventListener("change", () => set(choices.includes(select.value) ? select.value : "system"));
}

startThemeSwitch();
startAccess();
startConfirm();
guardDrops();
revealButtons();
startCluster();
startRing();
startTimeline();
startEmbed();
startExtract();
startMark();
startTrace();
startLoad();
startDrill();
startRecords();
startRouter();
startStreams();
