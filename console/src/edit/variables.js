// The dialog that edits the environment variables of a workload. Only the variables that the user changed are sent.

import { InputError } from "../changes/change_dialog.js";
import { h } from "../dom.js";
import { button, buttonRow } from "../ui/components.js";
import { useStyles } from "../ui/lazy.js";
import { isPassword, passwordToggle } from "../ui/passwords.js";
import { openEditDialog } from "./edit_dialog.js";

useStyles(import.meta.resolve("./variables.css"));

const PLAIN_INPUT = { autocomplete: "off", spellcheck: "false", autocapitalize: "off" };
const LINES_MAX = 6;

export function openVariables(context, target) {
  return openEditDialog(context, target, "Variables of", buildForm);
}

function buildForm({ spec, envNames = [] }) {
  const stored = new Map(Object.entries(spec.env ?? {}));
  const rows = new Set();
  const list = h("div", { class: "variables" });
  const addButton = button("Add variable", () => addRow("", "").focus());

  function addRow(name, value) {
    const row = new VariableRow(name, value, () => {
      rows.delete(row);
      row.element.remove();
      addButton.focus({ preventScroll: true });
    });
    rows.add(row);
    list.append(row.element);
    return row;
  }

  for (const name of new Set([...envNames, ...[...stored.keys()].sort()])) {
    if (stored.has(name)) addRow(name, stored.get(name));
  }
  if (!rows.size) addRow("", "");
  const fromSecrets = (spec.secrets ?? []).map((secret) => secret.env).filter(Boolean);
  const element = h("div", { class: "stack" },
    h("p", { class: "dim" }, "Values are used exactly as you enter them, so do not add quotes. They are stored in ",
      "plaintext, so use secrets for passwords."),
    list, buttonRow(addButton), passwordToggle((isShown) => list.classList.toggle("revealed", isShown)),
    fromSecrets.length > 0 && h("p", { class: "dim" }, `Variables from secrets: ${fromSecrets.join(", ")}.`));
  return { element, read: () => ({ ...diffVariables(stored, readRows(rows)), updateSource: true }) };
}

class VariableRow {
  constructor(name, value, onRemove) {
    const rows = Math.min(value.split("\n").length, LINES_MAX);
    const nameAttributes = { placeholder: "NAME", "aria-label": "Name", on: { input: () => this._updateLabels() } };
    this._name = h("input", { type: "text", value: name, ...nameAttributes, ...PLAIN_INPUT });
    this._value = h("textarea", { rows, on: { input: () => this._updateLabels() }, ...PLAIN_INPUT }, value);
    this._remove = button("Remove", onRemove, { kind: "plain" });
    // A textarea normalizes line breaks, which must not count as an edit.
    this._initial = { stored: value, displayed: this._value.value };
    this.element = h("div", { class: "variable" }, this._name, this._value, this._remove);
    this._updateLabels();
  }

  get name() { return this._name.value.trim(); }

  get value() { return this._value.value === this._initial.displayed ? this._initial.stored : this._value.value; }

  focus() { this._name.focus(); }

  _updateLabels() {
    const name = this.name || "the new variable";
    this._value.setAttribute("aria-label", `Value of ${name}`);
    this._value.classList.toggle("password", isPassword(this.name, this.value));
    this._remove.setAttribute("aria-label", `Remove ${name}`);
  }
}

function readRows(rows) {
  const variables = new Map();
  for (const { name, value } of rows) {
    if (!name && value) throw new InputError("A variable has no name. Enter a name, or remove the variable.");
    if (variables.has(name)) throw new InputError(`The variable ${name} appears twice. Remove one of the entries.`);
    if (name) variables.set(name, value);
  }
  return variables;
}

function diffVariables(stored, entered) {
  return {
    setEnv: Object.fromEntries([...entered].filter(([name, value]) => stored.get(name) !== value)),
    removeEnv: [...stored.keys()].filter((name) => !entered.has(name)),
  };
}
