// The first step of a restore, which selects the data and where it goes.

import { bytes, moment } from "../format.js";
import { rejection } from "../operations/requests.js";
import { InvalidTime, parseTime, ZONE } from "../time_zone.js";
import { field, readFields } from "../ui/fields.js";
import { findVolume, hasUsableData, listBackups, listPeriods } from "./queries.js";
import { describePeriod } from "./status.js";

const TIME = "time";
const NEWEST = "newest";

/** The form keeps its input, so that the user can return to it from the review. */
export class RestoreForm {
  #fields;

  /**
   * @param {Context} context
   * @param {{name: string, id?: string}} subject `id` preselects a backup.
   * @param {any[]} volumes All volumes of the project.
   * @param {any[]} repositories
   */
  constructor({ store }, { name, id }, volumes, repositories) {
    const volume = findVolume(volumes, name);
    const source = field(describeSourceField(repositories, hasUsableData(volume), id));
    const time = field(describeTimeField(repositories));
    const others = [
      {
        name: "newName", label: "Restore as a new volume (optional)", required: false,
        hint: "Enter another name to leave the current volume and its containers unchanged.",
      },
      store.nodes.size > 1 && {
        name: "nodeId", label: "Node", type: "select", required: false,
        options: [["", "Automatic"], ...[...store.nodes.keys()].sort()],
      },
      (!volume || volumes.some((other) => other.name !== name)) && {
        name: "only", type: "checkbox", label: "Only this volume",
        hint: "Otherwise, the volumes that were backed up together with it are restored too.",
      },
    ];
    this.#fields = [source, time, ...others.filter(Boolean).map(field)];
    function updateTimeField() {
      time.input.disabled = source.read() !== TIME;
      time.element.hidden = time.input.disabled;
    }
    source.input.addEventListener("change", updateTimeField);
    updateTimeField();
    this.elements = this.#fields.map((control) => control.element);
  }

  focus() {
    const [source, time] = this.#fields;
    (time.input.disabled ? source : time).input.focus();
  }

  /** Return the fields of the restore request. */
  read() {
    const { source, time, newName, ...options } = readFields(this.#fields);
    const request = { ...options, newName: newName.trim() };
    if (source === TIME) return { ...request, ...readTime(time) };
    return source === NEWEST ? request : { ...request, id: source };
  }
}

/**
 * @param {any[]} repositories
 * @param {boolean} hasData Without current data, the coordinator extends the newest backup with its log.
 * @param {string} [selectedId]
 */
function describeSourceField(repositories, hasData, selectedId) {
  /** @type {any[]} */
  const backups = listBackups(repositories);
  const hasLog = repositories.some((info) => info.restorablePeriods.length || info.withdrawnPeriods.length);
  const options = [
    ...(hasLog ? [[TIME, "A point in time"]] : []),
    [NEWEST, hasLog && !hasData ? "The newest backup and all of its log" : "The newest backup"],
    ...backups.filter((backup) => backup.restorable).map(({ id, capturedAtMs, sizeBytes, state, origin }) =>
      [id, [moment(capturedAtMs), bytes(sizeBytes), state, origin].filter(Boolean).join(" · ")]),
  ];
  const value = selectedId ?? (hasLog && hasData ? TIME : NEWEST);
  return { name: "source", label: "Restore to", type: "select", options, value, hint: `Times are in ${ZONE}.` };
}

/** @param {any[]} repositories */
function describeTimeField(repositories) {
  const periods = listPeriods(repositories).map(describePeriod).join(", and ");
  return {
    name: "time", label: `Time in ${ZONE}`, placeholder: "YYYY-MM-DD HH:MM:SS",
    hint: [
      "The commits of this second are included. For a time from another zone, append Z or an offset such as +01:00. ",
      periods ? `You can restore any second ${periods}.` : "The last replay of the log failed, so this may fail too.",
    ],
  };
}

/** @param {string} text */
function readTime(text) {
  try {
    return parseTime(text);
  } catch (error) {
    throw error instanceof InvalidTime ? rejection(error.message) : error;
  }
}
