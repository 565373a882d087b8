// Replaces the page with a message if the browser lacks one of the newest features that the page
// uses. This is a classic script, because an old browser cannot parse the modules.

if (!(window.AbortSignal && AbortSignal.any && CSS.supports("color", "light-dark(red, red)") && CSS.supports("selector(:has(a))"))) {
  document.getElementById("too-old").hidden = false;
}
