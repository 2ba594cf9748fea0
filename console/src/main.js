// Set up the console: the current user, the routes, the connection status bar and the keyboard shortcuts.

import { Access } from "./access.js";
import { ApiError, followToken, proxied, recheckIdentity } from "./api.js";
import { followSession, isLeaving, requireSignIn } from "./auth/session.js";
import { late as isLate, pagesOfOthers } from "./coordinators.js";
import { showInfo } from "./dialog.js";
import { add, fill, h, say } from "./dom.js";
import { Feed } from "./feed.js";
import { clock, duration } from "./format.js";
import { followPreviews, prefetchPreviews } from "./previews/source.js";
// Load the home page together with the shell, so that it does not wait for the permissions.
import "./projects/home.js";
import { Refresh } from "./refresh.js";
import { Router } from "./router.js";
import { CLUSTER_TABS, ROUTES } from "./routes.js";
import { showNavigation } from "./shell/navigation.js";
import { Store } from "./store.js";
import * as theme from "./theme.js";
import { ZONE } from "./time_zone.js";

const SHORTCUTS = [{ id: "", title: "Projects", key: "p" }, ...CLUSTER_TABS];
const FEED_DELAY_MAX_MS = 2000;
const AGAIN_MS = 1000;
const $ = (id) => document.getElementById(id);

// Extract the token before creating the router, which would otherwise interpret the token as a path.
followToken();
const store = new Store();
const access = new Access(store);
const refresh = new Refresh(store, access);
const feed = new Feed(store, refresh, access);
// Announce a message to screen readers without displaying it.
const announce = (text) => say($("say"), text);
const context = { store, access, announce };

const router = new Router($("main"), ROUTES, context, (route) => showNavigation(access, route));
say($("zone"), `Times in ${ZONE}`);

function showLink() {
  const { phase, since, coordinator, cluster, leader, reason, staleness } = store.link;
  const line = $("link");
  const late = phase === "live" && isLate(store.link);
  const shown = late ? "late" : phase;
  if (line.dataset.phase !== shown) {
    line.dataset.phase = shown;
    document.body.classList.toggle("old", !["live", "connecting"].includes(shown));
    announce({ live: "Connected", lost: "Connection lost", late: "Data is out of date", denied: "Access denied", paused: "Paused" }[shown] ?? "");
  }
  say($("link-text"), {
    connecting: "Connecting", live: "Live", paused: `Paused since ${clock(since)} because the page was hidden`,
    late: `${coordinator} cannot reach a quorum, so the displayed data is ${duration(staleness)} old`,
    lost: `Disconnected since ${clock(since)} (${duration((Date.now() - since) / 1000)}). Showing the last known state`,
    denied: "Access denied",
  }[shown]);
  const server = access.identity.sessionId ? location.host : coordinator;
  const facts = phase === "live"
    ? [coordinator && `via ${coordinator}`, !leader && "no leader", cluster && `cluster ${cluster.slice(0, 8)}`]
    : [phase === "lost" && server && !proxied() ? `${server} is unreachable` : "", reason];
  const text = facts.filter(Boolean).join(" · ");
  if (text !== $("link-facts").dataset.text) {
    $("link-facts").dataset.text = text;
    fill($("link-facts"), text);
    if (phase === "lost" && !proxied() && !access.identity.sessionId) {
      const others = pagesOfOthers(store);
      if (others.length) add($("link-facts"), [". Use another coordinator: ", others.map((one, at) => [at ? ", " : "", h("a", { href: one.href }, one.name)])]);
    }
  }
}

function showWho() {
  const { name, role, namespaces } = store.me;
  const bound = namespaces.length ? ` in ${namespaces.join(", ")}` : "";
  say($("who"), role === "unspecified" ? "TLS disabled: everyone has full access" : `${name} (${role}${bound})`);
}

function help() {
  const keys = [["/", "focus the filter"], ["?", "show this help"], ["g, then a letter", SHORTCUTS.map(({ title, key }) => `${key} ${title}`).join(", ")],
    ["↑, ↓, Home, End", "move between rows"], ["Enter", "open the selected row"], ["Esc", "close the dialog or leave the filter"]];
  showInfo("Keyboard shortcuts", h("dl", { class: "facts" }, keys.map(([key, text]) => h("div", {}, h("dt", {}, h("kbd", {}, key)), h("dd", {}, text)))),
    h("p", { class: "dim" }, "The filter shows rows that contain all the words you enter. Use state:failed to search a single column, or -word to exclude rows."));
}

let prefix = 0;
function key(event) {
  if (event.altKey || event.ctrlKey || event.metaKey || $("dialog").open) return;
  const typing = event.target.matches("input, textarea, select");
  if (typing) {
    if (event.key === "Escape") { event.target.blur(); $("main").focus({ preventScroll: true }); }
    return;
  }
  if (Date.now() - prefix < 1500) {
    prefix = 0;
    const tab = SHORTCUTS.find((shortcut) => shortcut.key === event.key);
    if (tab) { event.preventDefault(); location.hash = `#/${tab.id}`; }
    return;
  }
  if (event.key === "g") prefix = Date.now();
  else if (event.key === "?") { event.preventDefault(); help(); }
  else if (event.key === "/") {
    event.preventDefault();
    const filter = document.querySelector("main .filter");
    filter?.focus();
    filter?.select();
  }
}

// Show an error page that explains why the console cannot load and how to fix the problem.
function showRefusal(error) {
  const lost = !(error instanceof ApiError);
  const way = proxied() || error.code === "no-token"
    ? "Open the URL that cloudless console printed. The URL contains the access token for this page."
    : "Run cloudless console on your machine to open this page with your identity, or install a client certificate for this cluster in your browser.";
  fill($("main"), h("div", { class: "page refusal" }, h("h1", {}, lost ? "Cannot reach a coordinator" : "Not signed in"),
    h("p", {}, lost ? "Retrying." : error.message), error.hint ? h("p", { class: "dim" }, error.hint) : null,
    lost ? null : h("p", {}, way)));
}

async function waitForAccess() {
  for (;;) {
    try {
      const previews = prefetchPreviews();
      await access.load();
      await followPreviews(context, previews);
      return true;
    } catch (error) {
      if (isLeaving()) return false;
      const denied = error instanceof ApiError && error.status < 500;
      store.set("link", { ...store.link, phase: denied ? "denied" : "lost", reason: error.message });
      showRefusal(denied ? error : new Error());
      await new Promise((resolve) => setTimeout(resolve, AGAIN_MS));
    }
  }
}

theme.init($("theme"));
$("help").addEventListener("click", help);
document.querySelector(".skip").addEventListener("click", (event) => { event.preventDefault(); $("main").focus(); });
document.addEventListener("keydown", key);
addEventListener("sign-in-required", requireSignIn);
addEventListener("focus", recheckIdentity);
addEventListener("online", () => feed.hurry());
store.on("link", showLink);
store.on("status", showLink);
setInterval(showLink, 1000);
waitForAccess().then(async (granted) => {
  if (!granted) return;
  showWho();
  if (access.identity.sessionId) followSession(access.identity);
  refresh.status();
  // Listing all workloads and tasks would delay the data of the first page.
  await Promise.race([router.show(), new Promise((resolve) => setTimeout(resolve, FEED_DELAY_MAX_MS))]);
  feed.run();
});
