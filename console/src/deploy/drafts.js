// Keep the text that has not been deployed while the user visits other pages. A draft can contain secrets, so it is
// stored only in memory.

export const drafts = new Map();

addEventListener("beforeunload", (event) => {
  if (drafts.size) event.preventDefault();
});
