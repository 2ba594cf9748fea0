// Components that all pages share. Each function returns an element.

import { ApiError } from "../api.js";
import { h } from "../dom.js";
import { age, moment, tone as toneOf } from "../format.js";

// Return a section with a heading, and optionally a description and buttons beside the heading.
export function panel({ title, description, actions = [] }, ...content) {
  return h("section", { class: "panel" },
    h("div", { class: "panel-header" },
      h("div", {}, h("h2", {}, title), description ? h("p", { class: "dim" }, description) : null),
      buttonRow(actions)),
    ...content);
}

// `kind` is "primary", "danger" or "plain". `label` is the accessible name, if the text alone is ambiguous.
export function button(text, onClick, { kind, label, disabled } = {}) {
  return h("button", { type: "button", class: kind, "aria-label": label, disabled, on: { click: onClick } }, text);
}

export function linkButton(text, href, { kind = "", label } = {}) {
  return h("a", { class: `button ${kind}`, href, "aria-label": label }, text);
}

export function buttonRow(...buttons) {
  return h("div", { class: "button-row" }, buttons);
}

// `tone` is "good", "busy", "odd" (a warning), "bad" or "idle".
export function badge(text, tone = toneOf(text)) {
  return h("span", { class: `badge state ${tone}` }, text);
}

export function notice(tone, ...content) {
  return h("div", { class: `notice ${tone}`, role: tone === "bad" ? "alert" : null }, h("div", {}, ...content));
}

export function emptyState(text, ...actions) {
  return h("div", { class: "empty" }, h("p", {}, text), buttonRow(actions));
}

// Describe a failed read. Set `stale` if the page still shows the result of an earlier read.
export function errorState(error, { stale = false } = {}) {
  return notice("bad",
    h("p", {}, stale ? "The data below may be out of date: " : "The data could not be loaded: ", error.message),
    error instanceof ApiError && error.hint ? h("p", {}, error.hint) : null);
}

export function timeAgo(timeMs) {
  if (!Number(timeMs)) return "";
  const minutes = Math.floor((Date.now() - Number(timeMs)) / 60_000);
  const text = minutes < 1 ? "just now" : `${minutes < 2 ? "1 min" : age(timeMs)} ago`;
  return h("time", { title: moment(timeMs) }, text);
}

// Return a row of links to sibling pages. A tab is {id, title}.
export function tabBar(label, tabs, currentId, hrefOf) {
  const links = tabs.map((tab) =>
    h("a", { href: hrefOf(tab), "aria-current": tab.id === currentId ? "page" : null }, tab.title));
  return h("nav", { class: "subtabs", "aria-label": label }, links);
}
