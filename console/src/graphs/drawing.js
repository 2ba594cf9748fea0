// Draw the SVG parts of a chart. Coordinates are percentages, so a chart fits any width without being redrawn.

import { add } from "../dom.js";

const LINE_STYLES = 8;
const TICK_INTERVALS = 4;

function svg(tag, attributes, ...children) {
  const element = document.createElementNS("http://www.w3.org/2000/svg", tag);
  for (const [name, value] of Object.entries(attributes)) element.setAttribute(name, value);
  return add(element, children);
}

export const toPercent = (index, steps) => (100 * index) / (steps - 1);

export function formatTime(timeMs, options = {}) {
  return new Date(timeMs).toLocaleString("en-GB", { hour: "2-digit", minute: "2-digit", hourCycle: "h23", ...options });
}

export function drawSwatch(number) {
  return svg("svg", { class: `chart-swatch line-${number % LINE_STYLES}`, "aria-hidden": true },
    svg("path", { class: "chart-line", d: "M1 5H21" }));
}

// `timesMs` contains the start of each step, and `top` is the end of the vertical axis.
export function drawPlot(lines, timesMs, top, format) {
  const levels = [0, 50, 100].map((y) => [
    svg("line", { x2: "100%", y1: `${y}%`, y2: `${y}%` }),
    svg("text", { x: -7, y: `${y}%`, dy: 4, "text-anchor": "end" }, format(top * (1 - y / 100))),
  ]);
  const paths = lines.map((line, number) => svg("g", { class: `line-${number % LINE_STYLES}` }, drawLine(line, top)));
  return svg("svg", { "aria-hidden": true }, levels, drawTimeTicks(timesMs),
    svg("svg", { viewBox: "0 0 100 100", preserveAspectRatio: "none" }, paths));
}

function drawTimeTicks(timesMs) {
  const intervalMs = ((timesMs[1] - timesMs[0]) * timesMs.length) / TICK_INTERVALS;
  return timesMs.map((timeMs, index) => {
    const localMs = timeMs - new Date(timeMs).getTimezoneOffset() * 60_000;
    if (localMs % intervalMs) return null;
    const x = `${toPercent(index, timesMs.length)}%`;
    return [
      svg("line", { x1: x, x2: x, y2: "100%" }),
      svg("text", { x, y: "100%", dy: 18, "text-anchor": "middle" }, formatTime(timeMs)),
    ];
  });
}

// A line connects only complete measurements. An isolated measurement is a dot, and an incomplete one a pale dot.
function drawLine({ values, partial }, top) {
  const isComplete = (index) => values[index] >= 0 && !partial.has(index);
  const paths = { line: "", dots: "", partial: "" };
  values.forEach((value, index) => {
    if (value < 0) return;
    const point = `${toPercent(index, values.length).toFixed(2)} ${(100 - (100 * value) / top).toFixed(2)}`;
    if (partial.has(index)) paths.partial += `M${point}h0`;
    else if (isComplete(index - 1)) paths.line += `L${point}`;
    else if (isComplete(index + 1)) paths.line += `M${point}`;
    else paths.dots += `M${point}h0`;
  });
  return Object.entries(paths).map(([kind, d]) => svg("path", { class: `chart-${kind}`, d }));
}
