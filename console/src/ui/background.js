// Detect when this tab must close its streams. Browsers allow only six HTTP/1.1 connections to a server for all tabs
// together, so a hidden tab releases its connections as soon as another tab of the console is shown.

const HIDDEN_TIMEOUT_MS = 30_000;
const otherTabs = new BroadcastChannel("cloudless-tab-shown");
const changes = new EventTarget();
let inBackground = document.hidden;
let timer = 0;

export const isInBackground = () => inBackground;

export function onBackgroundChange(listener, signal) {
  changes.addEventListener("change", listener, { signal });
}

function update() {
  if (inBackground === document.hidden) return;
  inBackground = document.hidden;
  changes.dispatchEvent(new Event("change"));
}

// The message of another tab can arrive before this tab is hidden, so a tab that becomes hidden asks again.
function announce() {
  otherTabs.postMessage(document.hidden ? "hidden" : "shown");
}

otherTabs.onmessage = ({ data }) => {
  if (data === "shown") update();
  else if (!document.hidden) announce();
};
document.addEventListener("visibilitychange", () => {
  clearTimeout(timer);
  timer = setTimeout(update, document.hidden ? HIDDEN_TIMEOUT_MS : 0);
  announce();
});
announce();
