// Keep an "Add" dialog from overwriting an object, because the API adds and replaces objects with the same method.

import { rejection } from "../operations/requests.js";

export function guardExistingNames(write, noun, listExisting) {
  // A retry after a lost response must not be rejected because of the object that the first attempt created.
  const sentNames = new Set();
  return async (request) => {
    const { name } = request;
    if (!sentNames.has(name) && (await listExisting()).some((existing) => existing.name === name)) {
      throw rejection(`${noun} ${name} already exists. Choose another name.`);
    }
    sentNames.add(name);
    return write(request);
  };
}
