// Read the groups and silences that the coordinator has assigned to problems.

/**
 * The fields of a `ClusterProblem` that determine its group and its effect on health.
 * @typedef {object} Problem
 * @property {string} id
 * @property {string} kind
 * @property {string} severity
 * @property {string} [group]
 * @property {string} [silencedUntilMs]
 * @property {string[]} [workloads]
 * @property {string[]} [routes]
 */

/** @param {Problem} problem */
export const isSilenced = (problem) => Number(problem.silencedUntilMs) > 0;

/**
 * Return the groups in the coordinator's order. A problem whose root is not in the list forms its own group.
 * @param {Problem[]} problems
 * @returns {{root: Problem, members: Problem[]}[]}
 */
export function listGroups(problems) {
  const ids = new Set(problems.map(({ id }) => id));
  const members = problems.filter(({ id, group }) => group && group !== id && ids.has(group));
  return problems.filter((problem) => !members.includes(problem))
    .map((root) => ({ root, members: members.filter(({ group }) => group === root.id) }));
}

/**
 * Return the namespace of a problem's subject, or "" for a subject such as a node.
 * @param {Problem} problem
 */
export function getNamespace({ id }) {
  const parts = id.split("/");
  return parts.length > 2 ? parts[1] : "";
}

/**
 * Return the problems of a workload and its routes. A failed node also lists workloads that still run on other nodes.
 * @param {Problem[]} problems
 * @param {string} id The workload, as `NAMESPACE/NAME`.
 */
export function selectOwnProblems(problems, id) {
  return problems.filter((problem) =>
    problem.workloads?.includes(id) && (getNamespace(problem) || problem.routes?.length));
}
