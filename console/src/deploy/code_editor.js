// A text area with line numbers and error marks. The Tab key moves the focus, as in any other field.

import { h } from "../dom.js";
import { field } from "../ui/fields.js";

const NUMBERED_LINES_MAX = 9999;

export class CodeEditor {
  // `options` are passed to `field()`.
  constructor(options) {
    const { element, input } = field({ type: "textarea", wrap: "off", rows: 22, ...options });
    Object.assign(this, { element, input, _gutter: h("div", { class: "code-gutter", "aria-hidden": "true" }) });
    const frame = h("div", { class: "code-editor" }, this._gutter);
    input.replaceWith(frame);
    frame.append(input);
    input.addEventListener("input", () => this.markLines([]));
    input.addEventListener("scroll", () => { this._gutter.scrollTop = input.scrollTop; });
    this.markLines([]);
  }

  get text() { return this._mask?.restore(this.input.value) ?? this.input.value; }

  get hasDamagedPassword() { return Boolean(this._mask?.hasDamagedPlaceholder(this.input.value)); }

  // Editors that share a mask can exchange placeholders.
  showPasswords(isShown, mask) {
    this.input.value = isShown ? this.text : mask.hide(this.text);
    this._mask = mask;
  }

  markLines(lines) {
    const gutter = this._gutter;
    const total = Math.min(this.text.split("\n").length, NUMBERED_LINES_MAX);
    const shown = gutter.childElementCount;
    for (let line = shown + 1; line <= total; line += 1) gutter.append(h("div", {}, line));
    for (let line = shown; line > total; line -= 1) gutter.lastChild.remove();
    for (const marked of gutter.querySelectorAll(".invalid")) marked.classList.remove("invalid");
    for (const line of lines) gutter.children[line - 1]?.classList.add("invalid");
    this.input.setAttribute("aria-invalid", lines.length > 0);
  }

  selectLine(line) {
    const lines = this.input.value.split("\n");
    const start = lines.slice(0, line - 1).reduce((offset, text) => offset + text.length + 1, 0);
    this.input.focus();
    this.input.setSelectionRange(start, start + (lines[line - 1] ?? "").length);
    this.input.scrollTop = (this._gutter.children[line - 1]?.offsetTop ?? 0) - this.input.clientHeight / 2;
  }
}
