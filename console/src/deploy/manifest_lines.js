// Find the fields in the text of a manifest. Only the indentation is read, so for flow syntax and for a missing field,
// the result is the line of the nearest parent.

// Return the line number, or 0 if it is unknown.
export function findLine(text, { field = "", line = 0, workload = "" }) {
  const [, number, path] = /^(?:document (\d+)(?:: )?)?(.*)$/s.exec(field);
  if (!path && !number) return line;
  const documents = listDocuments(text);
  const candidates = number ? documents.slice(number - 1, number) : selectDocuments(documents, workload);
  if (candidates.length !== 1) return 0;
  const parents = candidates[0].filter((entry) => `.${path}.`.replaceAll("[", ".[").startsWith(`${entry.path}.`));
  return (parents.at(-1) ?? candidates[0][0])?.line ?? 0;
}

// Add `metadata.namespace` to each document that has none.
export function addNamespace(text, namespace) {
  const lines = text.split("\n");
  for (const entries of listDocuments(text)) {
    const [metadata, ...children] = entries.filter(({ path }) => /^\.metadata(\.[^.]+)?$/.test(path));
    if (!metadata || [metadata, ...children].some(({ content }) => /\bnamespace["']?:/.test(content))) continue;
    const index = metadata.line - 1;
    if (/^[^#]*\{/.test(metadata.content)) lines[index] = lines[index].replace("{", `{"namespace": "${namespace}", `);
    else if (children.length) lines[index] += `\n${/^ */.exec(children[0].content)[0]}namespace: "${namespace}"`;
  }
  return lines.join("\n");
}

function selectDocuments(documents, workload) {
  if (documents.length === 1) return documents;
  const name = workload.split("/")[1];
  return documents.filter((entries) => entries.some(({ path, content }) =>
    [".metadata", ".metadata.name"].includes(path) && /\bname["']?: *["']?([\w.-]+)/.exec(content)?.[1] === name));
}

// Return the keys and list items of each document as {path, line, content}, with paths such as ".spec.ports.[0].name".
function listDocuments(text) {
  const documents = [];
  let parents = [];
  text.split("\n").forEach((content, index) => {
    const add = (column, key) => {
      parents = parents.filter((parent) => parent.column < column);
      const parent = parents.at(-1) ?? { path: "", items: 0 };
      const path = `${parent.path}.${key ?? `[${parent.items++}]`}`;
      parents.push({ path, column, items: 0 });
      if (!documents.length) documents.push([]);
      documents.at(-1).push({ path, line: index + 1, content });
    };
    const [, indent, dash = "", key] = /^( *)(-(?: +|$))?(?:["']?([\w./-]+)["']?:(?: |$))?/.exec(content);
    if (content.startsWith("---")) documents.push([]);
    if (dash) add(indent.length + 1); // A list may have the same indentation as its key.
    if (key) add(indent.length + dash.length, key);
  });
  return documents;
}
