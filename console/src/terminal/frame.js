// Draw a terminal with xterm.js. The library needs inline styles, so it runs in a frame with its own Content Security
// Policy. The parent page uses `window.terminal`.

import { FitAddon } from "../vendor/addon-fit.js";
import { Terminal } from "../vendor/xterm.js";

const terminal = new Terminal({
  fontFamily: getComputedStyle(frameElement ?? document.body).fontFamily,
  disableStdin: true,
  fontSize: 13,
  scrollback: 5000,
  minimumContrastRatio: 4.5,
  linkHandler: { activate() {} }, // A task's output must not open web pages.
});

// The browser handles the keys that leave the terminal, paste, and copy a selection.
function isBrowserKey({ key, shiftKey, ctrlKey, altKey }) {
  if (key === "Tab") return shiftKey || terminal.options.disableStdin;
  return ctrlKey && !altKey && (key === "v" || (key === "c" && terminal.hasSelection()));
}

const container = document.getElementById("screen");
const fitAddon = new FitAddon();
terminal.loadAddon(fitAddon);
terminal.attachCustomKeyEventHandler((event) => !isBrowserKey(event));
terminal.open(container);
addEventListener("copy", () => terminal.clearSelection()); // The next Ctrl+C interrupts the command.
fitAddon.fit();
new ResizeObserver(() => fitAddon.fit()).observe(container);
window.terminal = terminal;
