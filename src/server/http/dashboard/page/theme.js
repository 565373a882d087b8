// Sets the theme: light, dark, or the system's choice. This is a classic script in the head, not a
// module: it must run before the first paint, or a dark page would first flash white.
"use strict";

(() => {
  const KEY = "stegcluster.theme";
  const CHOICES = ["system", "light", "dark"];

  const stored = () => {
    try {
      const choice = localStorage.getItem(KEY);
      return CHOICES.includes(choice) ? choice : "system";
    } catch {
      return "system"; // Storage is unavailable, so use the system's theme.
    }
  };

  const apply = (choice) => {
    const root = document.documentElement;
    if (choice === "system") delete root.dataset.theme;
    else root.dataset.theme = choice;
    root.dispatchEvent(new CustomEvent("themechange", { detail: choice }));
  };

  globalThis.stegclusterTheme = {
    choices: CHOICES,
    get: stored,
    set(choice) {
      try {
        localStorage.setItem(KEY, choice);
      } catch {
        // Storage is unavailable, so the choice only lasts until the page is closed.
      }
      apply(choice);
    },
  };
  apply(stored());
})();
