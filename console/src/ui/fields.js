// Labeled form fields for dialogs and pages.

import { h } from "../dom.js";

let fieldCount = 0;

// Return {name, element, input, read()}. `type` is "select", "textarea" or the type of an input element. The `options`
// of a select are strings or [value, label] pairs. Other properties, such as `min` or `rows`, become attributes.
export function field({ label, hint, type = "text", value, options = [], required = type !== "checkbox", ...rest }) {
  const id = `field-${++fieldCount}`;
  const input = buildInput(type, options, { id, required, "aria-describedby": hint ? `${id}-hint` : null, ...rest });
  const property = type === "checkbox" ? "checked" : "value";
  if (value !== undefined) input[property] = value;
  const caption = h("label", { for: id }, label);
  const element = h("div", { class: `field ${type}` },
    type === "checkbox" ? [input, caption] : [caption, input],
    hint ? h("p", { class: "hint", id: `${id}-hint` }, hint) : null);
  return { name: rest.name, element, input, read: () => input[property] };
}

// Return the values of fields by name. The value of a checkbox is a boolean, and every other value is a string.
export function readFields(fields) {
  return Object.fromEntries(fields.map(({ name, read }) => [name, read()]));
}

function buildInput(type, options, attributes) {
  if (type === "select") {
    const pairs = options.map((option) => (Array.isArray(option) ? option : [option, option]));
    return h("select", attributes, pairs.map(([value, label]) => h("option", { value }, label)));
  }
  const autocomplete = type === "password" ? "new-password" : "off";
  const defaults = { autocomplete, spellcheck: "false", autocapitalize: "off" };
  if (type === "textarea") return h("textarea", { rows: 6, ...defaults, ...attributes });
  return h("input", { type, ...defaults, ...attributes });
}
