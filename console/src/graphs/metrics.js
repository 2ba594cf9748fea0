// The metrics of the usage history, with their units and axes.

const numberFormat = new Intl.NumberFormat("en", { maximumSignificantDigits: 3, notation: "compact" });
const formatNumber = (value) => numberFormat.format(value);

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
  { id: "errors_per_minute", title: "Errors", unit: "5xx responses per minute", ...ROUTE_METRIC },
];
