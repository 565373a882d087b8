// Starts the browsers in which the reader is tested.

import { chromium, firefox } from "playwright-core";

export const LAUNCHERS = {
  Chromium: () => chromium.launch({ executablePath: process.env.CHROMIUM || "/usr/bin/chromium" }),
  // This channel drives an unpatched Firefox, over WebDriver BiDi.
  Firefox: () => firefox.launch({ executablePath: process.env.FIREFOX || "/usr/bin/firefox-esr", channel: "moz-firefox" }),
};
