// Repeat a read while the page is visible. At most one request is in flight, and a slow request delays the next one.

const SLOW_REQUEST_FACTOR = 4;

// Call `load(signal)` now and then periodically, and pass the outcome to `onData` or `onError`. `refresh()` reads
// again without waiting for the interval. `loaded` resolves after the first read. No callback runs after `end()`.
export function poll(load, { onData, onError, everyMs = 2000 }) {
  const controller = new AbortController();
  const { signal } = controller;
  let timer = 0;
  let running = false;
  let queued = false;

  async function refresh() {
    queued = running;
    if (running || signal.aborted) return;
    clearTimeout(timer);
    running = true;
    const startedAt = performance.now();
    let delayMs = everyMs;
    try {
      const data = await load(signal);
      delayMs = Math.max(everyMs, Math.min(performance.now() - startedAt, everyMs) * SLOW_REQUEST_FACTOR);
      if (!signal.aborted) onData(data);
    } catch (error) {
      if (!signal.aborted) onError(error);
    }
    running = false;
    timer = setTimeout(refreshIfVisible, queued ? 0 : delayMs);
  }

  function refreshIfVisible() {
    if (!document.hidden) refresh();
  }

  document.addEventListener("visibilitychange", refreshIfVisible, { signal });
  return { loaded: refresh(), refresh, end: () => controller.abort() };
}
