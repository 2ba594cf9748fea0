// The form that starts and stops a command, and the command's status.
//
// A mode provides the rest: `labels`, an `input` field, the `element` for the output, an optional promise `ready`,
// `prepare()`, which returns the command's settings, `write(bytes, stream)`, which shows output, and an optional
// `finish()`.

import { open } from "../api.js";
import { fill, h, say } from "../dom.js";
import { button, notice } from "../ui/components.js";
import { commandMode } from "./command_mode.js";
import { ExecConnection } from "./connection.js";
import { shellMode } from "./shell_mode.js";

async function hasBundle() {
  try {
    await open("HEAD", import.meta.resolve("../vendor/xterm.js"));
    return true;
  } catch (error) {
    if (error.status === 404) return false;
    throw error;
  }
}

export class TerminalSession {
  // `task` is a field whose value is a task ID.
  constructor(task) {
    this._task = task;
    this._connection = null;
    this._status = h("p", { class: "dim terminal-status", role: "status" }, "Loading…");
    this._failure = h("div", { class: "stack" });
    this.element = h("div", { class: "stack" }, this._status, this._failure);
    this._warnBeforeUnload = (event) => this._connection && event.preventDefault();
    addEventListener("beforeunload", this._warnBeforeUnload);
    this._load().catch((error) => this._showError(error));
  }

  get isRunning() { return Boolean(this._connection); }

  getLeaveWarning() {
    return this.isRunning ? "The terminal is still connected. If you leave, its commands stop." : "";
  }

  end() {
    removeEventListener("beforeunload", this._warnBeforeUnload);
    this._connection?.close();
  }

  async _load() {
    const mode = await hasBundle() ? shellMode(() => this._connection) : commandMode();
    this._mode = mode;
    this._startButton = h("button", { type: "submit", class: "primary", disabled: true }, mode.labels.start);
    this._stopButton = button(mode.labels.stop, () => this._connection?.close(), { disabled: true });
    const submit = (event) => {
      event.preventDefault();
      if (!this._connection) this._start();
    };
    this.element.prepend(h("form", { class: "terminal-form", on: { submit } },
      this._task.element, mode.input.element, h("div", { class: "button-row" }, this._startButton, this._stopButton)));
    this.element.append(mode.element);
    await mode.ready;
    this._update("Not connected.");
  }

  _start() {
    const { labels, prepare, write, finish } = this._mode;
    fill(this._failure);
    this._connection = new ExecConnection({ taskId: this._task.read(), ...prepare() }, {
      onStart: ({ taskId, nodeId }) => this._update(`${labels.running} container ${taskId} on node ${nodeId}.`),
      onOutput: write,
      onEnd: ({ exitCode, error }) => {
        this._connection = null;
        finish?.();
        this._update(exitCode === undefined ? labels.stopped : `The command exited with code ${exitCode}.`);
        if (error) this._showError(error);
      },
    });
    this._update("Connecting…");
  }

  _update(status) {
    const hadFocus = document.activeElement === this._stopButton;
    say(this._status, status);
    this._startButton.disabled = this.isRunning;
    this._stopButton.disabled = !this.isRunning;
    if (this._task.input) this._task.input.disabled = this.isRunning;
    if (hadFocus) this._startButton.focus();
  }

  _showError({ message, hint }) {
    say(this._status, "Not connected.");
    const isForCli = hint?.includes("`cloudless task ");
    fill(this._failure, notice("bad", h("p", {}, message), hint && !isForCli ? h("p", {}, hint) : null));
  }
}
