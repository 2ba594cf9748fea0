"""Report Compose service keys that have no equivalent in a manifest.

Keys that only tune a container are skipped with a note. Keys that the container may need in order to work, or that
restrict the container, are rejected.
"""

from __future__ import annotations

from cloudless.core.compose.convert.manifest_draft import ManifestDraft

_WINDOWS_ONLY_KEYS = ("cpu_count", "cpu_percent", "credential_spec")
_SKIPPED_KEYS = {
    "blkio_config": "block I/O cannot be limited or weighted, so all containers share disk bandwidth equally",
    "cpuset": "containers cannot be pinned to CPU cores; use `cpus` to limit CPU usage",
    "mem_swappiness": "swappiness cannot be configured, and a container with a memory limit never uses swap",
}
_REJECTED_KEYS = {
    "cgroup_parent": "the agent chooses each container's cgroup; set limits with deploy.resources instead",
    "cpu_rt_period": "containers cannot use real-time scheduling",
    "cpu_rt_runtime": "containers cannot use real-time scheduling",
    "device_cgroup_rules": "list each device in `devices` instead",
    "mac_address": "each container gets a new MAC address; use `network_mode: host` to use the node's MAC address",
    "models": "define a regular service that serves the AI model instead",
    "post_start": "move the `post_start` command to the entrypoint or to a dependent service",
    "pre_stop": "move the `pre_stop` command to a stop signal handler in the entrypoint",
    "provider": "replace the `provider` section with an `image`, so that the service runs as a regular container",
    "storage_opt": "the size of a container's file system cannot be limited",
    "use_api_socket": "mount /var/run/docker.sock instead to access Docker on the container's node",
}


def report_unsupported_keys(draft: ManifestDraft) -> None:
    for key in _WINDOWS_ONLY_KEYS:
        draft[key].mark_no_effect("this setting has no effect on Linux")
    for key, explanation in _SKIPPED_KEYS.items():
        draft[key].mark_different(f"this setting is not applied: {explanation}")
    for key, hint in _REJECTED_KEYS.items():
        draft[key].reject(f"this setting is not supported: {hint}")
    draft["isolation"].allow(
        "default", otherwise="this isolation mode is not supported: nodes only run Linux containers"
    )
    draft["uts"].reject(
        "this setting is not supported: set `hostname`, or set `network_mode: host` to use the node's host name"
    )
    for key in ("cgroup", "userns_mode"):
        draft[key].reject(
            "this setting is not supported: containers use the default of the container engine on their node"
        )
    generic = draft["deploy"]["resources"]["reservations"]["generic_resources"]
    generic.reject(
        "generic resources are not supported: use `gpus` to request GPUs, and placement constraints for other resources"
    )
