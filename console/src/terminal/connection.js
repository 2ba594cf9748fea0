// Run one command in a task over a WebSocket. docs/reference/http.md describes the messages and the flow control. The
// connection is never reopened automatically, because that would run the command again.

import { ApiError, decodeBytes, get, openSocket } from "../api.js";

const PATH = "/v1/exec";
const WINDOW = 32;
const INPUT_BYTES = 16 * 1024;
const START_TIMEOUT_MS = 30_000;

export class ExecConnection {
  // `start` is an ExecStart message. If `onOutput(bytes, stream)` returns a promise, more output is requested only
  // after it resolves. `onEnd` is called once, with {exitCode}, with {error}, or with {} after `close()`.
  constructor(start, { onStart, onOutput, onEnd }) {
    Object.assign(this, { _onStart: onStart, _onOutput: onOutput, _onEnd: onEnd });
    this._queue = [{ start }];
    this._unacknowledged = 0;
    this._timer = setTimeout(() => this._fail("The container did not respond in time."), START_TIMEOUT_MS);
    this._socket = openSocket(PATH);
    this._socket.onmessage = (event) => this._receive(JSON.parse(event.data));
    this._socket.onclose = () => this._explainRejection();
    this._socket.onopen = () => {
      this._socket.onclose = () => this._fail("The connection was lost, which also stops the command.");
      this._flush();
    };
  }

  write(bytes) {
    for (let offset = 0; offset < bytes.length; offset += INPUT_BYTES) {
      this._queue.push({ input: btoa(String.fromCharCode(...bytes.subarray(offset, offset + INPUT_BYTES))) });
    }
    this._flush();
  }

  resize(size) {
    this._queue.push({ resize: size });
    this._flush();
  }

  close() { this._end({}); }

  get _isOpen() { return this._socket.readyState === WebSocket.OPEN; }

  _flush() {
    while (this._isOpen && this._queue.length && this._unacknowledged < WINDOW) {
      this._socket.send(JSON.stringify(this._queue.shift()));
      this._unacknowledged += 1;
    }
  }

  async _receive({ ack, error, exitCode, started, output }) {
    if (error) return this._end({ error: new ApiError(error, error.status) });
    if (exitCode !== undefined) return this._end({ exitCode: Number(exitCode) });
    if (ack) {
      this._unacknowledged -= 1;
      return this._flush();
    }
    clearTimeout(this._timer);
    if (started) this._onStart(started);
    if (output) await this._onOutput(decodeBytes(output.data), output.stream);
    if (this._isOpen) this._socket.send(JSON.stringify({ ack: 1 }));
  }

  // Browsers hide the response to a failed handshake. A plain request fails for the same reason, and reveals it.
  async _explainRejection() {
    const error = await get(PATH).catch((failure) => failure);
    if (!(error instanceof ApiError)) this._fail("The console cannot reach the cluster.");
    else if (error.code === "invalid-spec") this._fail("The connection failed. Check that proxies allow WebSockets.");
    else this._end({ error });
  }

  _fail(message) { this._end({ error: new Error(message) }); }

  _end(outcome) {
    if (this._hasEnded) return;
    this._hasEnded = true;
    clearTimeout(this._timer);
    this._socket.onclose = null;
    this._socket.close();
    this._onEnd(outcome);
  }
}
