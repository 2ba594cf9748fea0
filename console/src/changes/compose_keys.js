// Name the fields of a workload as a Compose file does. The keys are those of core/compose/compose_terms.py.

/** @type {Map<string, string>} */
const KEYS = new Map(Object.entries({
  "after": "depends_on",
  "aliases": "networks.NAME.aliases",
  "args": "command",
  "command": "entrypoint",
  "containerLabels": "labels",
  "env": "environment",
  "extraHosts": "extra_hosts",
  "files": "configs",
  "hostIpc": "ipc: host",
  "hostNetwork": "network_mode: host",
  "hostPid": "pid: host",
  "imagePullPolicy": "pull_policy",
  "logSize": "logging.options.max-size",
  "mode": "deploy.mode",
  "noNetwork": "network_mode: none",
  "placement": "deploy.placement",
  "placement.nodeSelector": "deploy.placement.constraints",
  "preDeploy": "pre_start",
  "readinessProbe": "healthcheck",
  "readinessProbe.exec": "healthcheck.test",
  "readinessProbe.failureThreshold": "healthcheck.retries",
  "readinessProbe.period": "healthcheck.interval",
  "readinessProbe.startPeriod": "healthcheck.start_period",
  "replicas": "deploy.replicas",
  "resources": "deploy.resources",
  "resources.limits.cpu": "cpus",
  "resources.limits.memory": "mem_limit",
  "resources.limits.pids": "pids_limit",
  "resources.requests": "deploy.resources.reservations",
  "resources.requests.cpu": "deploy.resources.reservations.cpus",
  "restartPolicy": "restart",
  "restartPolicy.backoff": "deploy.restart_policy.delay",
  "restartPolicy.maxRetries": "deploy.restart_policy.max_attempts",
  "restartPolicy.policy": "restart",
  "rollout.autoRollback": "deploy.update_config.failure_action",
  "rollout.minReady": "deploy.update_config.monitor",
  "rollout.pauseDuration": "deploy.update_config.delay",
  "securityContext.capabilities.add": "cap_add",
  "securityContext.options": "security_opt",
  "securityContext.privileged": "privileged",
  "securityContext.readOnlyRoot": "read_only",
  "securityContext.rlimits": "ulimits",
  "securityContext.runAsGroup": "user",
  "securityContext.runAsUser": "user",
  "shmSize": "shm_size",
  "stopGrace": "stop_grace_period",
  "stopSignal": "stop_signal",
  "volumes.folder": "mounted files",
  "workingDir": "working_dir",
}));

/**
 * Replace the longest known prefix of a path. For example, `env.MODE` becomes `environment.MODE`.
 * @param {string} path
 */
export function toComposeKey(path) {
  const parts = path.replaceAll("[]", "").split(".");
  for (let length = parts.length; length > 0; length -= 1) {
    const key = KEYS.get(parts.slice(0, length).join("."));
    if (key) return [key, ...parts.slice(length)].join(".");
  }
  return path;
}
