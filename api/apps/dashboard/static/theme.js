// The colour theme: that of the system, or one chosen here. This is a classic script in the head, so that it
// runs before the page is drawn.
"use strict";
(() => {
  const KEY = "dayfly.theme";
  const THEMES = ["auto", "light", "dark"];
  let theme = "auto";
  try {
    theme = THEMES.find((name) => name === localStorage.getItem(KEY)) ?? "auto";
  } catch {
    /* this browser stores nothing */
  }

  const apply = () => {
    document.documentElement.dataset.theme = theme;
    const button = document.getElementById("theme");
    if (button) button.textContent = `Theme: ${theme}`;
  };
  apply();
  document.addEventListener("DOMContentLoaded", () => {
    apply();
    document.getElementById("theme")?.addEventListener("click", () => {
      theme = THEMES[(THEMES.indexOf(theme) + 1) % THEMES.length];
      apply();
      try {
        localStorage.setItem(KEY, theme);
      } catch {
        /* then the choice is lost on reload */
      }
    });
  });
})();
