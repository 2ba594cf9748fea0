// Load the console. If a module fails to load, for example after a network change or a server outage, reload the page a
// limited number of times.

const NAME = "cloudless-boot";
const TRIES_MAX = 6;
const PAUSE_MS = 700;
const ARRIVE_MAX_MS = 10_000;
const tries = Number(sessionStorage.getItem(NAME) ?? 0) + 1;

function again(reason) {
  sessionStorage.setItem(NAME, String(tries));
  const text = document.getElementById("link-text");
  if (tries <= TRIES_MAX) {
    text.textContent = "Part of the page failed to load. Retrying";
    setTimeout(() => location.reload(), PAUSE_MS * tries);
  } else {
    sessionStorage.removeItem(NAME);
    text.textContent = `The page could not be loaded: ${reason}`;
  }
}

// Each attempt waits longer, so that the page also loads from a slow server.
const waiting = setTimeout(() => again("the request timed out"), ARRIVE_MAX_MS * tries);
try {
  await import("./main.js");
  sessionStorage.removeItem(NAME);
} catch (error) {
  again(error.message);
} finally {
  clearTimeout(waiting);
}
