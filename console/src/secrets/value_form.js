// The form for the name and the value of a secret. The value is typed or read from a file.

import { InputError } from "../changes/change_dialog.js";
import { h } from "../dom.js";
import { field } from "../ui/fields.js";

const VALUE_BYTES_MAX = 64 * 1024;

// Return {element, read()}. `read` resolves to {name, value, endsWithWhitespace}, where `value` is encoded in Base64.
// The form asks for a name only if `existingName` is not set.
export function buildValueForm(existingName) {
  const name = field({
    label: "Name", value: existingName, maxlength: 63, pattern: "\\w[\\w.\\-]*",
    hint: "Use letters, digits, underscores, hyphens and dots.",
  });
  // A password field would remove the line breaks of a pasted key or certificate.
  const text = field({ label: "Value", type: "textarea", rows: 3, required: false });
  const file = field({ label: "Or upload a file", type: "file", required: false });

  async function read() {
    const [upload] = file.input.files;
    if (Boolean(upload) === Boolean(text.read())) throw new InputError("Either enter a value or select a file.");
    const value = await encodeValue(upload ?? new Blob([text.read()]));
    return { name: name.read(), value, endsWithWhitespace: /\s$/.test(text.read()) };
  }

  return { element: h("div", { class: "stack" }, !existingName && name.element, text.element, file.element), read };
}

async function encodeValue(blob) {
  if (!blob.size || blob.size > VALUE_BYTES_MAX) {
    throw new InputError(`The value has ${blob.size} bytes, but a secret must have 1 to ${VALUE_BYTES_MAX} bytes.`);
  }
  return btoa(Array.from(new Uint8Array(await blob.arrayBuffer()), (byte) => String.fromCharCode(byte)).join(""));
}
