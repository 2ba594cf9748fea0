// Format the fields of requests and the figures of routes.

// The coordinator cannot distinguish longer response times, and reports them as this value.
const PERCENTILE_MAX_MS = 10_000;
const NUMBER_FORMAT = new Intl.NumberFormat("en", { maximumSignificantDigits: 3, notation: "compact" });
const INVISIBLE = /[\p{Cc}\p{Cf}\p{Zl}\p{Zp}]/gu;

/** @param {number} value */
const round = (value) => Number(value.toPrecision(3));

/** Show control characters, and characters that reorder text, as escape sequences. @param {string} text */
export function escapeInvisible(text) {
  return text.replace(INVISIBLE, (character) => `\\u{${character.codePointAt(0)?.toString(16)}}`);
}

/** @param {number} ms */
export function formatDuration(ms) {
  if (ms < 999.5) return `${Number(ms.toFixed(ms < 10 ? 1 : 0))} ms`;
  if (ms < 100_000) return `${round(ms / 1000)} s`;
  return ms < 6_000_000 ? `${round(ms / 60_000)} min` : `${round(ms / 3_600_000)} h`;
}

/** A percentile is an estimate, so two digits are enough. @param {number} ms */
export function formatPercentile(ms) {
  return formatDuration(Number(ms.toPrecision(2))) + (ms >= PERCENTILE_MAX_MS ? "+" : "");
}

/** A share above zero never appears as 0%. @param {number} percent */
export function formatPercent(percent) {
  return percent > 0 && percent < 0.1 ? "< 0.1%" : `${Number(percent.toFixed(1))}%`;
}

/** @param {number} value */
export function formatNumber(value) {
  return NUMBER_FORMAT.format(value);
}
