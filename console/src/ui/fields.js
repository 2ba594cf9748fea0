// Labeled form fields for dialogs and pages.

import { h } from "../dom.js";
import { adaptMessage } from "../messages.js";

let fieldCount = 0;

// Return {name, element, input, read()}. `type` is "select", "textarea" or the type of an input element. The `options`
// of a select are strings or [value, label] pairs. `paths` lists the fields of the request or the manifest that the
// input sets, if they differ from its name. Other properties, such as `min` or `rows`, become attributes.
export function field({
  label, hint, type = "text", value, options = [], required = type !== "checkbox", paths = [], ...rest
}) {
  const id = `field-${++fieldCount}`;
  const input = buildInput(type, options, { id, required, "aria-describedby": hint ? `${id}-hint` : null, ...rest });
  const property = type === "checkbox" ? "checked" : "value";
  if (value !== undefined) input[property] = value;
  const caption = h("label", { for: id }, label);
  const element = h("div", { class: `field ${type}`, "data-paths": [rest.name, ...paths].join(" ").trim() },
    type === "checkbox" ? [input, caption] : [caption, input],
    hint ? h("p", { class: "hint", id: `${id}-hint` }, hint) : null);
  return { name: rest.name, element, input, read: () => input[property] };
}

// Return the values of fields by name. The value of a checkbox is a boolean, and every other value is a string.
export function readFields(fields) {
  return Object.fromEntries(fields.map(({ name, read }) => [name, read()]));
}

// Show each violation of an API error below its field in `form`, and return the violations that have no such field.
export function showViolations(form, violations) {
  const others = [];
  for (const violation of violations) {
    const element = findField(form, violation.field ?? "");
    if (element) markInvalid(element, violation.message);
    else others.push(violation);
  }
  form.querySelector("[aria-invalid]")?.focus();
  return others;
}

export function clearViolations(form) {
  for (const element of form.querySelectorAll(".violation")) element.remove();
  for (const input of form.querySelectorAll("[aria-invalid]")) input.removeAttribute("aria-invalid");
}

// A field also receives the violations of the entries and fields below its path.
function findField(form, path) {
  const camelCase = path.replace(/_([a-z\d])/g, (match, letter) => letter.toUpperCase());
  const wanted = `${camelCase.replace(/^spec\./, "").replace(/\[\d*\]/g, "")}.`;
  const fields = [...form.querySelectorAll(".field")].filter((element) => !element.closest("[hidden]"));
  const findWith = (matches) => fields.find(({ dataset }) => dataset.paths && dataset.paths.split(" ").some(matches));
  return findWith((own) => wanted === `${own}.`) ?? findWith((own) => wanted.startsWith(`${own}.`));
}

function markInvalid(element, message) {
  const label = element.querySelector("label");
  label.control.setAttribute("aria-invalid", "true");
  const text = `${label.textContent}: ${adaptMessage(message).replaceAll("`", "")}`;
  element.append(h("p", { class: "problem violation", role: "alert" }, text));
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
