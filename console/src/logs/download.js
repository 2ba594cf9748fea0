// Save all lines that match the filters as a text file, including the lines that the page does not show.

import { withFailover } from "../api.js";
import { h } from "../dom.js";
import { describeSource } from "./lines.js";
import { readLogs } from "./reader.js";

const SIZE_MAX = 100e6;
const PREFIX_LENGTH = 60;
const REVOKE_DELAY_MS = 60_000;

// Nothing is saved if the stream is interrupted. Return the warnings about output that nodes could not provide, which
// are also listed at the top of the file.
export async function downloadLogs(selection, signal) {
  const { lines, warnings } = await withFailover(signal, (attempt) => readAllLines(selection, attempt));
  const text = [...warnings.map((warning) => `# Warning: ${warning}\n`), ...lines.map(formatLine)].join("");
  const name = selection.task || [selection.namespace, selection.workload].filter(Boolean).join("-");
  const link = h("a", { download: `${name}.log` });
  link.href = URL.createObjectURL(new Blob([text], { type: "text/plain" }));
  link.click();
  setTimeout(() => URL.revokeObjectURL(link.href), REVOKE_DELAY_MS);
  return warnings;
}

async function readAllLines(selection, signal) {
  const lengths = new Map();
  const warnings = new Set();
  let size = 0;
  await readLogs(selection, {
    signal,
    onWarning: (text) => warnings.add(text),
    onLine: (line) => {
      size += PREFIX_LENGTH + line.text.length - (lengths.get(line) ?? 0);
      lengths.set(line, PREFIX_LENGTH + line.text.length);
      if (size > SIZE_MAX) throw new Error("the logs are larger than 100 MB; select a shorter time range");
    },
  });
  return { lines: [...lengths.keys()], warnings: [...warnings] };
}

function formatLine(line) {
  return `${line.atMs ? new Date(line.atMs).toISOString() : "-"} ${describeSource(line)} ${line.stream} ${line.text}\n`;
}
