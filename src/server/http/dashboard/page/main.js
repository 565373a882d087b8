// Starts the dashboard: first the views, then the event streams, so that the views miss no event.

import { startAccess } from "./access.js";
import { startCluster } from "./cluster.js";
import { startConfirm } from "./confirm.js";
import { byId } from "./dom.js";
import { guardDrops, revealButtons } from "./drop.js";
import { startExtract } from "./extract.js";
import { startEmbed } from "./embed.js";
import { startEvents } from "./events.js";
import { startLoad } from "./load.js";
import { startLog } from "./log.js";
import { startMark } from "./mark.js";
import { startRecords } from "./records.js";
import { startReplay } from "./replay.js";
import { startRing } from "./ring.js";
import { startRouter } from "./router.js";
import { startStreams } from "./streams.js";
import { startTrace } from "./trace.js";

/** The style sheet lays out a page in full screen for a projector. */
function startProjector() {
  const button = byId("projector");
  const leave = () => document.fullscreenElement && document.exitFullscreen();
  button.hidden = !document.fullscreenEnabled;
  button.addEventListener("click", () => leave() || document.documentElement.requestFullscreen());
  document.addEventListener("fullscreenchange", () => button.setAttribute("aria-pressed", document.fullscreenElement !== null));
  addEventListener("hashchange", leave);
}

startProjector();
startAccess();
startConfirm();
guardDrops();
revealButtons();
startCluster();
startRing();
startLog();
startReplay();
startEvents();
startEmbed();
startExtract();
startMark();
startTrace();
startLoad();
startRecords();
startRouter();
startStreams();
