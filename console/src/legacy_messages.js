// Read the fields that coordinators before 0.12 do not send from their messages. No other module may parse a message.

/**
 * Return the display name of the object whose revision did not match, or undefined for any other error.
 * @param {{message: string, reasonCode?: string}} error
 */
export function findChangedObject({ message, reasonCode }) {
  if (reasonCode) return /^revision-mismatch\/(.+)/.exec(reasonCode)?.[1];
  return /^the revision does not match: (?:the )?(.+) is at revision /.exec(message)?.[1];
}

/**
 * Return the line of a syntax error, or 0.
 * @param {{message: string, line?: number}} problem
 */
export function getErrorLine({ message, line }) {
  return line ?? Number(/\bline (\d+)/.exec(message)?.[1] ?? 0);
}
