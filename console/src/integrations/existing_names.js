// Keep an "Add" dialog from overwriting an object, because the API adds and replaces objects with the same method.

import { rejection } from "../operations/requests.js";

// Return a check for `createWriter`.
export function requireNewName(noun, listExisting) {
  return async ({ name }) => {
    if ((await listExisting()).some((existing) => existing.name === name)) {
      throw rejection(`${noun} ${name} already exists. Choose another name.`);
    }
  };
}
