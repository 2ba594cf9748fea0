// Make the user confirm the risks of a change by typing a name.

import { noticeList } from "./plan.js";

// A coordinator may query nodes and registries to find the risks.
export const RISK_CHECK = { timeoutS: 25 };

/**
 * Add risks to a plan for `openChangeDialog`. Its request then accepts their kinds.
 * @template {{content: any, request?: any}} Plan
 * @param {Plan} plan
 * @param {{kind: string, problem: string, remedy: string}[] | undefined} risks
 * @param {string} typedName
 */
export function withRisks(plan, risks, typedName) {
  if (!risks?.length || !plan.request) return plan;
  const acceptedRisks = [...new Set(risks.map(({ kind }) => kind))];
  return {
    ...plan,
    content: [noticeList(risks.map(({ problem, remedy }) => `${problem}; ${remedy}`), "warning"), plan.content],
    request: { ...plan.request, body: { ...plan.request.body, acceptedRisks } },
    danger: true,
    typedName,
  };
}
