// Dialogs that silence the notifications of a problem, and that end a silence.

import { ask } from "../dialog.js";
import { createWriter } from "../operations/requests.js";

const HOUR_S = 3600;
const DAY_S = 24 * HOUR_S;
const DURATIONS = [
  [HOUR_S, "1 hour"], [4 * HOUR_S, "4 hours"], [DAY_S, "1 day"], [7 * DAY_S, "7 days"], [30 * DAY_S, "30 days"],
  [90 * DAY_S, "90 days"],
];

/**
 * @param {Context} context
 * @param {string} problemId
 */
export function openSilence(context, problemId) {
  const write = createWriter("NotificationService/SilenceProblem");
  ask({
    title: `Silence ${problemId}`,
    text: "The problem and its consequences stay in the list, but send no notifications until the silence ends.",
    fields: [
      { name: "reason", label: "Reason", maxlength: 200 },
      { name: "duration", label: "Duration", type: "select", options: DURATIONS, value: DAY_S },
    ],
    verb: "Silence",
    /** @param {{reason: string, duration: string}} values */
    run: async ({ reason, duration }) => {
      await write({ problemId, reason, durationS: Number(duration) });
      context.announce(`${problemId} is silenced.`);
    },
  });
}

/**
 * @param {Context} context
 * @param {string} problemId
 */
export function openUnsilence(context, problemId) {
  const write = createWriter("NotificationService/UnsilenceProblem");
  ask({
    title: `Unsilence ${problemId}`,
    text: "Notifications for this problem resume.",
    verb: "Unsilence",
    run: async () => {
      await write({ problemId });
      context.announce(`${problemId} is no longer silenced.`);
    },
  });
}
