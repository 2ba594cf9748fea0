// Convert the series of the usage history to the lines of a chart.

/**
 * @typedef {{metric: string, workload: string, route: string, values: number[], partialIndexes: number[]}} Series
 * @typedef {{name: string, workload: string, route: string, values: number[], partial: Set<number>}} Line
 */

const GAP = -1;

/** @param {Series[]} allSeries @param {string} metric @returns {Line[]} */
export function toLines(allSeries, metric) {
  const series = metric === "error_percent"
    ? computeErrorShares(allSeries)
    : allSeries.filter((candidate) => candidate.metric === metric);
  return series.map(({ workload, route, values, partialIndexes }) => {
    const hasMoved = route && series.some((other) => other.route === route && other.workload !== workload);
    const name = hasMoved ? `${route} (${workload})` : route || workload || "Whole host";
    return { name, workload, route, values, partial: new Set(partialIndexes) };
  });
}

/** A step without requests has no share. @param {Series[]} series @returns {Series[]} */
function computeErrorShares(series) {
  return series.filter(({ metric }) => metric === "errors_per_minute").map((errors) => {
    const requests = series.find(({ metric, workload, route }) =>
      metric === "requests_per_minute" && workload === errors.workload && route === errors.route)?.values ?? [];
    const values = errors.values.map((count, index) =>
      (count >= 0 && requests[index] > 0 ? Math.min(100, (100 * count) / requests[index]) : GAP));
    return { ...errors, values };
  });
}
