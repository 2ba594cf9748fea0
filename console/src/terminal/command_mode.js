// Run single commands, for installations without xterm.js. session.js describes the members of a mode.

import { h } from "../dom.js";
import { stripControls } from "../logs/lines.js";
import { notice } from "../ui/components.js";
import { field } from "../ui/fields.js";

const OUTPUT_LENGTH_MAX = 200_000;
const DRAW_DELAY_MS = 30;

export function commandMode() {
  const command = field({ label: "Command", placeholder: "ls -l /", pattern: ".*\\S.*" });
  const useShell = field({ label: "Run the command with sh -c", type: "checkbox", value: true });
  const output = h("pre", { class: "terminal-output", role: "log", "aria-label": "Output", tabindex: "0" });
  let text = "";
  let decoders = {};
  let timer = 0;

  function append(addition) {
    text += addition;
    if (text.length > OUTPUT_LENGTH_MAX) text = `[Earlier output was removed.]\n${text.slice(-OUTPUT_LENGTH_MAX / 2)}`;
    timer ||= setTimeout(() => {
      timer = 0;
      output.textContent = stripControls(text);
      output.scrollTop = output.scrollHeight;
    }, DRAW_DELAY_MS);
  }

  return {
    labels: { start: "Run", stop: "Stop", running: "Running in", stopped: "The command was stopped." },
    input: command,
    element: h("div", {}, output, useShell.element, notice("idle",
      "This installation runs only single commands without input, because it was built without xterm.js. To get the ",
      "full terminal, install npm and then reinstall cloudless on the machine that serves this console.")),
    prepare() {
      decoders = {};
      append(`${text ? "\n" : ""}$ ${command.read()}\n`);
      command.input.select();
      return { command: useShell.read() ? ["sh", "-c", command.read()] : command.read().match(/\S+/g) };
    },
    write(bytes, stream) {
      decoders[stream] ??= new TextDecoder();
      append(decoders[stream].decode(bytes, { stream: true }));
    },
  };
}
