// Split log chunks into lines. A chunk can end inside a line or inside a multibyte character.

import { decodeBytes } from "../api.js";

// A longer line continues as a new line, because a program may write indefinitely without a newline.
const LINE_LENGTH_MAX = 64 * 1024;
const CONTROLS = /\x1b\[[0-?]*[ -/]*[@-~]|[\x00-\x08\x0b-\x1f\x7f\u202a-\u202e\u2066-\u2069]/g;

// Remove color codes, control characters, and characters that reorder text.
export function stripControls(text) {
  return text.replace(CONTROLS, "");
}

export function describeSource({ taskId, attempt }) {
  return attempt > 1 ? `${taskId} (attempt ${attempt})` : taskId;
}

export class LineSplitter {
  constructor() {
    this._sources = new Map();
  }

  // Yield the lines that a chunk starts or extends. An incomplete line is yielded again, as the same object.
  * feed({ taskId, attempt = 0, stream, atMs = 0, data }) {
    const key = `${taskId} ${attempt} ${stream}`;
    if (!this._sources.has(key)) this._sources.set(key, { decoder: new TextDecoder(), line: null, raw: "" });
    const source = this._sources.get(key);
    for (const part of source.decoder.decode(decodeBytes(data), { stream: true }).match(/[^\n]*\n|[^\n]+/g) ?? []) {
      source.line ??= { taskId, attempt: Number(attempt), stream, atMs: Number(atMs) };
      source.raw += part.replace("\n", "");
      source.line.text = stripControls(source.raw);
      yield source.line;
      if (part.endsWith("\n") || source.raw.length > LINE_LENGTH_MAX) Object.assign(source, { line: null, raw: "" });
    }
  }
}
