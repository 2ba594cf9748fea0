// The scheduled jobs, one-time jobs and pre-deploy steps of a project, with their recent runs.

import { pages } from "../api.js";
import { h } from "../dom.js";
import { duration, moment, word } from "../format.js";
import { detail, factList, link, sentence } from "../operations/elements.js";
import { liveStatus } from "../operations/status_view.js";
import { Table } from "../table.js";
import { badge, button, buttonRow, emptyState, errorState, panel } from "../ui/components.js";
import { logLink, openRun, readRuns, RUN_OPERATION } from "./run_dialog.js";

// Each job on a page costs one request per poll.
const JOBS_PER_PAGE = 10;
const RUNS_SHOWN = 5;
const TONES = { SUCCEEDED: "good", PENDING: "busy", RUNNING: "busy", FAILED: "bad", TIMED_OUT: "bad" };
const COLUMNS = [
  { title: "Run", cell: (run) => run.number },
  { title: "Time", cell: (run) => moment(Number(run.dueMs) || run.createdAtMs) },
  { title: "Trigger", cell: (run) => (Number(run.step) ? `pre-deploy step ${run.step}` : word(run.trigger)) },
  { title: "Result", cell: resultCell },
  { title: "Exit code", kind: "number", cell: (run) => run.exitCode },
  { title: "Duration", kind: "number", cell: formatDuration },
  { title: "Logs", kind: "controls", cell: logLink },
];

// A server can also have a restart policy other than "always". It must not be offered as a job while it is running.
function isJob({ record: { spec }, summary }) {
  const canFinish = ["RESTART_CONDITION_NEVER", "RESTART_CONDITION_ON_FAILURE"].includes(spec.restartPolicy?.condition);
  return Boolean(spec.schedule) || (canFinish && !Number(summary?.running));
}

export function jobsTab(context, { namespace }) {
  let page = 0;
  async function load(signal) {
    const records = await listJobs(namespace, signal);
    const pageCount = Math.ceil(records.length / JOBS_PER_PAGE);
    page = Math.max(0, Math.min(page, pageCount - 1));
    const shown = records.slice(page * JOBS_PER_PAGE, (page + 1) * JOBS_PER_PAGE);
    const readJob = async (record) => ({ record, ...await readRuns(record, signal).catch((error) => ({ error })) });
    return { pageCount, jobs: await Promise.all(shown.map(readJob)) };
  }
  function turnPage(step) {
    page += step;
    list.refresh();
  }
  const list = liveStatus(load, ({ jobs, pageCount }) => [
    !jobs.length && panel({ title: "Jobs" }, emptyState("This project has no jobs or pre-deploy steps.")),
    jobs.map((job) => jobPanel(context, job)),
    pageCount > 1 && buttonRow(
      button("Previous", () => turnPage(-1)), `Page ${page + 1} of ${pageCount}`, button("Next", () => turnPage(1))),
  ], { everyMs: 3000 });
  return { title: "Jobs", element: list.element, end: list.end };
}

async function listJobs(namespace, signal) {
  const records = [];
  for await (const { items } of pages("/v1/workloads", "workloads", { namespace }, signal)) {
    records.push(...items.map((workload) => ({ ...workload.record, runnable: isJob(workload) })));
  }
  return records.filter((job) => !Number(job.deletedAtMs) && (job.runnable || job.spec.preDeploy.length));
}

function jobPanel(context, { record: { namespace, name, spec, runnable }, runs, nextDueMs, error }) {
  const canRun = runnable && context.access.may(RUN_OPERATION, namespace);
  const actions = [canRun && button("Run now", () => openRun(context, { namespace, name }))];
  const description = !spec.schedule && (runnable ? "This job has no schedule." : "Pre-deploy steps of a service.");
  const element = panel({ title: link(name, "workloads", namespace, name), description, actions },
    spec.schedule && factList(
      ["Schedule", `${spec.schedule.cron} (${spec.schedule.timeZone || "UTC"})`],
      ["Next run", !error && (moment(Number(nextDueMs)) || "None, because the schedule is not active")]),
    error ? errorState(error) : runTables(name, runs.reverse()));
  element.dataset.key = name;
  return element;
}

function runTables(name, runs) {
  const older = runs.slice(RUNS_SHOWN);
  return [
    new Table({
      name: `Runs of ${name}`, columns: COLUMNS, rows: runs.slice(0, RUNS_SHOWN), empty: "No runs yet.",
    }).element,
    older.length > 0 && h("details", {}, h("summary", {}, "Older runs"),
      new Table({ name: `Older runs of ${name}`, columns: COLUMNS, rows: older }).element),
  ];
}

function resultCell({ state, message, skippedFromMs, dueMs }) {
  const coversSeveral = Number(skippedFromMs) > 0 && Number(skippedFromMs) < Number(dueMs);
  return [
    badge(word(state), TONES[state] ?? "odd"),
    detail(sentence(message)),
    detail(coversSeveral && `All runs since ${moment(skippedFromMs)} were skipped.`),
  ];
}

function formatDuration({ state, startedAtMs, finishedAtMs }) {
  const endMs = state === "RUNNING" ? Date.now() : Number(finishedAtMs);
  return endMs && Number(startedAtMs) ? duration(Math.max(0, endMs - startedAtMs) / 1000) : "";
}
