// The console's table. A column is {title, cell(item), kind}, where the optional `kind` is a CSS class such as "number"
// or "controls". `keyOf(item)` identifies a row, and defaults to the text of the row's first cell.
//
// If `rows` is an array, the table is drawn once. Its cells and `empty` can be elements, and its rows become cards on
// narrow screens.
//
// If `rows` is a function, the table is virtualized: it creates only the visible rows, and updates them in place to
// preserve the focus. The filter and sort order are stored in the URL. `/` focuses the filter, the arrow keys move
// between rows, and Enter opens a row. Such a table requires `keyOf`, `isLoaded` and a call to `end`. Its cells are
// text, and each column has a `key` for the URL. Three more column fields are optional: `sort(item)` returns a sort key
// to use instead of the text, `tone(item)` the state for a status indicator, and `href(item)` a link target.

import { fill, h, say } from "./dom.js";
import { tone as toneOf } from "./format.js";
import { keep } from "./router.js";
import { button, emptyState } from "./ui/components.js";

const ROW_PX = 29;
const SPARE = 8;
const REST = 3;
const AGES_MS = 5000;
const EMPTY = "There is nothing to show yet.";

export class Table {
  constructor({ name, columns, rows, keyOf, empty = EMPTY, isLoaded, values = {}, sort = columns[0].key }) {
    Object.assign(this, { _columns: columns, _items: rows, _keyOf: keyOf, _empty: empty, _standard: sort });
    this._virtual = typeof rows === "function";
    this._isLoaded = isLoaded;
    this._shown = [];
    this._rows = new Map();
    this._active = null;
    this._timer = 0;
    this._build(name);
    if (this._virtual) {
      this._addControls(name);
      this.take(values);
      this._ages = setInterval(() => this._draw(), AGES_MS);
      this._size = new ResizeObserver(() => this._draw());
      this._size.observe(this._box);
    } else if (rows.length) {
      place(this._body, this._renderRows(rows));
      this.element = this._box;
    } else {
      this.element = empty instanceof Node ? empty : emptyState(empty);
    }
  }

  end() {
    clearInterval(this._ages);
    clearTimeout(this._timer);
    this._size?.disconnect();
  }

  // Apply the filter and sort order from the URL.
  take({ q = "", sort = "" }) {
    this._query = q;
    this._sort = sort || this._standard;
    if (this._filter.value !== q) this._filter.value = q;
    this._compute();
  }

  // Schedule a recomputation of the rows after a data change. The delay is proportional to the duration of the previous
  // recomputation, which keeps the page responsive.
  update() {
    if (this._timer) return;
    this._timer = setTimeout(() => { this._timer = 0; this._compute(); }, this._wait ?? 0);
  }

  _build(name) {
    const headers = this._columns.map(({ key, title, kind }) => h("th", { scope: "col", class: kind }, this._virtual
      ? button(title, () => this._turn(key))
      : h("span", { class: kind === "controls" ? "unseen" : null }, title)));
    this._body = h("tbody");
    this._table = h("table", { class: this._virtual ? "list" : "data", "aria-label": name },
      h("thead", {}, h("tr", {}, headers)), this._body);
    this._box = h("div", { class: "databox" }, this._table);
  }

  _addControls(name) {
    const search = () => { this._query = this._filter.value.trim(); this._remember(); this._compute(); };
    this._filter = h("input", {
      type: "search", class: "filter", placeholder: "Filter", "aria-label": `Filter ${name}`, spellcheck: "false",
      autocomplete: "off", on: { input: search },
    });
    this._count = h("span", { class: "dim count" });
    this._box.classList.add("listbox");
    this._box.addEventListener("scroll", () => this._draw());
    this._body.addEventListener("keydown", (event) => this._key(event));
    this._body.addEventListener("focusin", (event) => this._focused(event));
    this._none = h("p", { class: "none", hidden: true });
    this._above = this._spacer();
    this._below = this._spacer();
    this._overflow = h("span", { class: "dim overflow-hint", hidden: true }, "Scroll sideways for more columns →");
    this._bar = h("div", { class: "tablebar" }, this._filter, this._count, this._overflow);
    this.element = h("div", {}, this._bar, this._box, this._none);
  }

  _spacer() {
    return h("tr", { class: "spacer", "aria-hidden": "true" }, h("td", { colspan: this._columns.length }));
  }

  _turn(key) {
    this._sort = this._sort === key ? `-${key}` : key;
    this._remember();
    this._compute();
  }

  _remember() {
    keep({ q: this._query, sort: this._sort === this._standard ? "" : this._sort });
  }

  // Add a control next to the filter field.
  addTool(element) {
    this._always = true;
    this._bar.hidden = false;
    this._count.before(element);
  }

  _compute() {
    const startedAt = performance.now();
    const all = this._items();
    const fits = matcher(this._query, this._columns);
    const found = fits ? all.filter(fits) : all;
    this._shown = sorted(found, this._columns, this._sort, this._keyOf);
    say(this._count, found.length === all.length ? `${all.length}` : `${found.length} of ${all.length}`);
    for (const [index, column] of this._columns.entries()) {
      const by = this._sort.replace(/^-/, "") === column.key;
      const order = this._sort.startsWith("-") ? "descending" : "ascending";
      this._table.rows[0].cells[index].setAttribute("aria-sort", by ? order : "none");
    }
    this._bar.hidden = !all.length && !this._query && !this._always;
    this._none.hidden = found.length > 0;
    this._box.hidden = found.length === 0;
    const empty = this._isLoaded() ? this._empty : "The list has not been loaded yet.";
    say(this._none, all.length ? `No rows match “${this._query}”.` : empty);
    this._draw();
    this._wait = Math.max(100, REST * (performance.now() - startedAt));
  }

  _draw() {
    const first = Math.max(0, Math.floor(this._box.scrollTop / ROW_PX) - SPARE);
    const last = Math.min(this._shown.length, first + Math.ceil((this._box.clientHeight || 800) / ROW_PX) + 2 * SPARE);
    const held = document.activeElement?.closest?.("tr");
    const wanted = this._renderRows(this._shown.slice(first, last));
    wanted.forEach((element, index) => element.setAttribute("aria-rowindex", first + index + 2));
    const rows = this._rows;
    this._above.firstChild.style.height = `${first * ROW_PX}px`;
    this._below.firstChild.style.height = `${(this._shown.length - last) * ROW_PX}px`;
    place(this._body, [this._above, ...wanted, this._below]);
    this._table.setAttribute("aria-rowcount", this._shown.length + 1);
    if (held && held.isConnected && !held.contains(document.activeElement)) held.querySelector("a")?.focus();
    if (!rows.has(this._active)) this._active = rows.keys().next().value ?? null;
    for (const [id, row] of rows) if (row.link) row.link.tabIndex = id === this._active ? 0 : -1;
    // Phones show a scroll bar only during scrolling.
    this._overflow.hidden = this._box.scrollWidth <= this._box.clientWidth;
  }

  // Return a row element for each item. Rows of the previous call are reused if their keys match.
  _renderRows(items) {
    const previous = this._rows;
    this._rows = new Map();
    return items.map((item) => {
      const id = this._keyOf?.(item);
      const row = previous.get(id) ?? this._row(id);
      this._show(row, item);
      row.element.dataset.key ??= id ?? row.cells[0].textContent;
      this._rows.set(id, row);
      return row.element;
    });
  }

  _row(id) {
    const element = h("tr", {}, this._columns.map(({ title, kind, href }) =>
      h(href ? "th" : "td", { class: kind, scope: href && "row", "data-label": title })));
    return { id, element, cells: [...element.cells], texts: [], link: null };
  }

  _show(row, item) {
    this._columns.forEach((column, index) => {
      const cell = row.cells[index];
      const content = column.cell(item);
      if (!this._virtual) {
        fill(cell, h("div", {}, content));
        return;
      }
      const text = String(content ?? "");
      const shade = column.tone ? toneOf(column.tone(item)) : "";
      if (row.texts[index] === text + shade) return;
      row.texts[index] = text + shade;
      cell.title = text.length > 24 ? text : "";
      if (column.href) {
        row.link ??= cell.appendChild(h("a", {}));
        row.link.setAttribute("href", column.href(item));
        say(row.link, text);
      } else if (column.tone) {
        fill(cell, h("span", { class: `state ${shade}` }, text));
      } else {
        say(cell, text);
      }
    });
  }

  _focused(event) {
    const row = event.target.closest("tr");
    const found = [...this._rows.values()].find((one) => one.element === row);
    if (!found) return;
    this._active = found.id;
    for (const one of this._rows.values()) if (one.link) one.link.tabIndex = one === found ? 0 : -1;
  }

  _key(event) {
    const step = { ArrowDown: 1, ArrowUp: -1, PageDown: 15, PageUp: -15, Home: -Infinity, End: Infinity }[event.key];
    if (!step || event.altKey || event.ctrlKey || event.metaKey) return;
    event.preventDefault();
    const from = this._shown.findIndex((item) => this._keyOf(item) === this._active);
    const to = Math.max(0, Math.min(this._shown.length - 1, from + step));
    const top = to * ROW_PX;
    if (top < this._box.scrollTop) this._box.scrollTop = top;
    const view = this._box.clientHeight - 2 * ROW_PX;
    if (top > this._box.scrollTop + view) this._box.scrollTop = top - view;
    this._active = this._keyOf(this._shown[to]);
    this._draw();
    this._rows.get(this._active)?.link?.focus({ preventScroll: true });
  }
}

// Return the element of a table whose rows are arrays of cells.
export function plainTable(titles, rows, name) {
  const columns = titles.map((title, index) => ({ title, cell: (row) => row[index] }));
  return new Table({ name, rows, columns }).element;
}

// Arrange the children of `parent` in the given order. Only misplaced elements are moved, because an element loses the
// focus when it is moved.
function place(parent, wanted) {
  const keep = new Set(wanted);
  for (const child of [...parent.children]) if (!keep.has(child)) child.remove();
  let at = parent.firstChild;
  for (const element of wanted) {
    if (element === at) at = at.nextSibling;
    else parent.insertBefore(element, at);
  }
}

// Return a row predicate for a filter query, or null if the query is empty. A row must contain every word.
// `state:failed` searches a single column, and `-word` excludes rows that contain the word.
function matcher(query, columns) {
  const words = query.toLowerCase().split(/\s+/).filter(Boolean);
  if (!words.length) return null;
  const tests = words.map((text) => {
    const no = text.startsWith("-") && text.length > 1;
    const [, key, rest] = /^([a-z]+):(.*)$/.exec(no ? text.slice(1) : text) ?? [];
    const column = columns.find((one) => one.key === key);
    const looked = column ? [column] : columns;
    const part = column ? rest : no ? text.slice(1) : text;
    return (item) => no !== looked.some((one) => String(one.cell(item) ?? "").toLowerCase().includes(part));
  });
  return (item) => tests.every((test) => test(item));
}

// Sort items by a column. Ties are broken by ID, so the order changes only when a sort key changes.
function sorted(items, columns, sort, keyOf) {
  const column = columns.find((one) => one.key === sort.replace(/^-/, "")) ?? columns[0];
  const back = sort.startsWith("-") ? -1 : 1;
  const keyed = items.map((item) => [sortKey(column.sort ? column.sort(item) : column.cell(item)), item, keyOf(item)]);
  keyed.sort(([a, , x], [b, , y]) => (a < b ? -back : a > b ? back : x < y ? -1 : x > y ? 1 : 0));
  return keyed.map(([, item]) => item);
}

// Return a key for natural sorting, so that agent-9 comes before agent-10.
function sortKey(value) {
  return typeof value === "number" ? value : String(value ?? "").toLowerCase().replace(/\d+/g, (d) => d.padStart(12, "0"));
}
