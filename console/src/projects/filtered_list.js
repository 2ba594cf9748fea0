// A list with a filter field that renders a limited number of items, so that large clusters stay responsive.

import { h, say } from "../dom.js";
import { keep } from "../router.js";
import { button, buttonRow, emptyState } from "../ui/components.js";
import { redraw } from "../ui/live.js";

const PAGE_SIZE = 48;

export class FilteredList {
  // `textOf(item)` returns the text that the filter searches, and `render(items)` returns the list's content.
  constructor({ name, values, textOf, render }) {
    Object.assign(this, { _name: name, _textOf: textOf, _render: render, _items: null, _limit: PAGE_SIZE });
    const search = () => {
      keep({ q: this.filter.value.trim() });
      this.update();
    };
    this.filter = h("input", {
      type: "search", class: "filter", placeholder: `Filter ${name}`, "aria-label": `Filter ${name}`,
      spellcheck: "false", autocomplete: "off", on: { input: search },
    });
    this._more = button("", () => {
      this._limit += PAGE_SIZE;
      this.update();
    });
    this._more.hidden = true;
    this._content = h("div", {});
    this.element = h("div", { class: "stack" }, this._content, buttonRow(this._more));
    this.take(values);
  }

  take({ q = "" }) {
    this.filter.value = q;
    this.update();
  }

  update(items = this._items) {
    this._items = items;
    if (!items) return;
    const words = this.filter.value.toLowerCase().split(/\s+/).filter(Boolean);
    const matches = items.filter((item) => words.every((word) => this._textOf(item).toLowerCase().includes(word)));
    redraw(this._content, items.length && !matches.length
      ? emptyState(`No ${this._name} match “${this.filter.value}”.`)
      : this._render(matches.slice(0, this._limit)));
    this._more.hidden = matches.length <= this._limit;
    say(this._more, `Show more (${this._limit} of ${matches.length} shown)`);
  }
}
