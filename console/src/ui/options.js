// Update a select element whose options come from live data.

import { fill, h } from "../dom.js";

// `options` are [value, label] pairs. Unchanged options are left alone, so that an open list stays open.
export function setOptions(select, options, selected) {
  const current = [...select.options].map((option) => [option.value, option.textContent]);
  if (JSON.stringify(current) !== JSON.stringify(options)) {
    fill(select, options.map(([value, label]) => h("option", { value }, label)));
  }
  if (select.value !== selected) select.value = selected;
}
