// The interactive terminal. session.js describes the members of a mode.

import { h } from "../dom.js";
import { field } from "../ui/fields.js";

const DEFAULT_SHELL = ["sh", "-c", "command -v bash >/dev/null && exec bash; exec sh"];

export function shellMode(getConnection) {
  let terminal = null;
  const shell = field({ label: "Shell", placeholder: "bash or sh", required: false });
  const screenReader = field({
    label: "Screen reader support", type: "checkbox",
    on: { change: () => { if (terminal) terminal.options.screenReaderMode = screenReader.read(); } },
  });
  const frame = h("iframe", { class: "terminal-frame", title: "Terminal", src: import.meta.resolve("./frame.html") });
  const getSize = () => ({ columns: terminal.cols, rows: terminal.rows });

  function attach() {
    terminal = frame.contentWindow.terminal;
    if (!terminal) throw new Error("The terminal could not be loaded. Reload the page to try again.");
    terminal.onData((text) => getConnection()?.write(new TextEncoder().encode(text)));
    terminal.onBinary((text) => getConnection()?.write(Uint8Array.from(text, (byte) => byte.charCodeAt(0))));
    terminal.onResize(() => getConnection()?.resize(getSize()));
  }

  return {
    labels: { start: "Connect", stop: "Disconnect", running: "Connected to", stopped: "Disconnected." },
    input: shell,
    // The terminal consumes the Tab key, so it must be the last control on the page.
    element: h("div", {}, h("div", { class: "terminal-help" },
      h("p", { class: "dim" }, "Press ", h("kbd", {}, "Shift+Tab"), " to move the focus out of the terminal."),
      screenReader.element), frame),
    ready: new Promise((resolve) => frame.addEventListener("load", resolve)).then(attach),
    prepare() {
      terminal.reset();
      terminal.options.disableStdin = false;
      terminal.focus();
      return { command: shell.read().match(/\S+/g) ?? DEFAULT_SHELL, stdin: true, terminal: getSize() };
    },
    write: (bytes) => new Promise((resolve) => terminal.write(bytes, resolve)),
    finish() { terminal.options.disableStdin = true; },
  };
}
