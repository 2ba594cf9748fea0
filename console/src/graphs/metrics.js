// The metrics of the usage history, with their units and axes.

import { formatNumber, formatPercent, formatPercentile } from "../requests/format.js";

function formatMemory(bytes) {
  const [size, unit] = bytes >= 2 ** 30 ? [2 ** 30, "GiB"] : [2 ** 20, "MiB"];
  return `${Number((bytes / size).toPrecision(3))} ${unit}`;
}

// Return the end of an axis that includes `peak`, and whose midpoint is also a round number.
function roundUp(peak) {
  const magnitude = 10 ** Math.floor(Math.log10(peak));
  return [1, 2, 4, 6, 8, 10].map((factor) => factor * magnitude).find((top) => top >= peak);
}

const ROUTE_METRIC = { subject: "Route", format: formatNumber, findTop: (peak) => roundUp(Math.max(peak, 2)) };
// Unlike a sum, a ratio cannot be averaged over time, and can be too high as well as too low if a node is missing.
const RATIO_METRIC = { ...ROUTE_METRIC, isRatio: true };
const TIME_METRIC = { ...RATIO_METRIC, unit: "response time", format: formatPercentile };

export const METRICS = [
  {
    id: "cpu_millicores", title: "CPU", unit: "cores", subject: "Name",
    format: (millicores) => formatNumber(Math.round(millicores) / 1000),
    findTop: (peak) => roundUp(Math.max(peak, 10)),
  },
  {
    id: "memory_bytes", title: "Memory", unit: "", subject: "Name",
    format: formatMemory,
    findTop: (peak) => 2 ** Math.max(21, Math.ceil(Math.log2(peak))),
  },
  { id: "requests_per_minute", title: "Requests", unit: "per minute", ...ROUTE_METRIC },
  {
    id: "error_percent", title: "Errors", unit: "share of 5xx responses", ...RATIO_METRIC, format: formatPercent,
    status: "5xx",
  },
  { id: "response_p50_ms", title: "Median", ...TIME_METRIC },
  { id: "response_p95_ms", title: "95th percentile", ...TIME_METRIC },
];
