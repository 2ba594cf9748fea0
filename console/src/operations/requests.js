// Call RPCs by name, for the dialogs that manage volumes, jobs, drains and integrations.

import { ApiError, call, newKey } from "../api.js";

// Return the name under which `access.may` lists a method such as "RunService/StartRun".
export const operationOf = (method) => `POST /v1/${method}`;

export function callMethod(method, body, options = {}) {
  return call("POST", `/v1/${method}`, { body, timeoutS: 25, ...options });
}

// Return a function that calls a method. If a call repeats the previous request, the change takes effect once.
//
// `check(body)` runs before each attempt, and throws if it finds a concurrent edit. It is skipped if an earlier attempt
// may have been applied, because it would then mistake that attempt for a concurrent edit.
export function createWriter(method, { check, ...options } = {}) {
  let request = {};
  return async (body) => {
    const content = JSON.stringify(body);
    if (content !== request.content) request = { content, key: newKey(), mayBeApplied: false };
    if (!request.mayBeApplied) await check?.(body);
    try {
      return await callMethod(method, body, { ...options, headers: { "Idempotency-Key": request.key } });
    } catch (error) {
      request.mayBeApplied ||= !(error instanceof ApiError) || error.status >= 500;
      throw error;
    }
  };
}

// Return an error that a dialog shows like a rejection by the coordinator.
export const rejection = (detail) => new ApiError({ detail }, 400);

export const concurrentEdit = (subject) =>
  rejection(`${subject} changed after you opened this dialog. Close the dialog and start again.`);
