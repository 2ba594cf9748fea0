// Read volumes and their backups.

import { get } from "../api.js";
import { concurrentEdit, createWriter } from "../operations/requests.js";

// The paths of the folders that were listed. The name of a folder's volume is derived from its path.
const paths = new Map();

export async function listVolumes(namespace, signal) {
  const { volumes } = await get("/v1/volumes", { namespace }, { signal });
  for (const volume of volumes) paths.set(volume.name, volume.path);
  return volumes;
}

// Return a volume's name as the Compose file writes it, such as `./data` for a folder.
export const formatVolume = (name) => paths.get(name) || name;

// Return the current data of a volume. Its copies have the same name.
export const findVolume = (volumes, name) => volumes.find((volume) => volume.name === name && volume.state !== "COPY");

export const readVolume = async ({ namespace, name }) => findVolume(await listVolumes(namespace), name);

export const readBackups = ({ namespace, name }, signal) =>
  get("/v1/volume-backups", { namespace, volume: name }, { signal });

export const hasUsableData = (volume) => ["IN_USE", "FREE"].includes(volume?.state) && !volume.drive;

// Return whether the data that the volume's last restore has replaced is among `volumes`.
export const canUndo = (volume, volumes) =>
  volume?.restore?.phase === "RESTORE_PHASE_COMPLETED"
  && volumes.some(({ id, state }) => state === "COPY" && id === volume.restore.displacedId);

// Return the periods in which the log can restore any second, oldest first.
export const listPeriods = (repositories) =>
  repositories.flatMap((info) => info.restorablePeriods).sort((a, b) => a.fromMs - b.fromMs);

// Return the policy of the volume, or else of its namespace, or else of the cluster.
export function findPolicy(policies, name) {
  const rank = (policy) => Boolean(policy.namespace) + Boolean(policy.volume);
  return policies.filter((policy) => ["", name].includes(policy.volume)).sort((a, b) => rank(b) - rank(a))[0];
}

// Return the backups in all repositories, newest first.
export function listBackups(repositories) {
  const backups = repositories.flatMap((info) => info.repository.snapshots.map((snapshot) => {
    const state = getBackupState(info, snapshot);
    const origin = { REPLACED: "earlier data of this volume", DELETED: "the deleted volume" }[info.state];
    const restorable = !["deleting", "lost", "damaged"].includes(state);
    const { target, expiresAtMs } = info.repository;
    return { ...snapshot, state, origin, restorable, target, expiresAtMs };
  }));
  return backups.sort((a, b) => b.capturedAtMs - a.capturedAtMs);
}

function getBackupState(info, snapshot) {
  if (snapshot.deleting || info.repository.deleting) return "deleting";
  if (info.state === "LOST") return "lost";
  if (snapshot.damage) return "damaged";
  if (snapshot.checkFailed) return "check failed";
  if (snapshot.adopted && ["live", "in-place"].includes(snapshot.method)) return "unconfirmed";
  if (Number(snapshot.unrequestedAtMs)) return "unconfirmed";
  if (snapshot.verifiedByReading) return "read, not restored";
  return Number(snapshot.verifiedAtMs) ? "verified" : "unverified";
}

// Return a function that performs an action, unless the volume has changed since `volumes` was read.
export function createVolumeWriter(action, { namespace, name }, volumes, options) {
  const revision = findVolume(volumes, name)?.revision;
  const write = createWriter(action.method, options);
  return async (fields) => {
    try {
      return await write({ namespace, name, ...fields, options: { ifRevision: revision } });
    } catch (error) {
      const current = error.code === "conflict" && await readVolume({ namespace, name }).catch(() => null);
      throw current && current.revision !== revision ? concurrentEdit(`Volume ${name}`) : error;
    }
  };
}
