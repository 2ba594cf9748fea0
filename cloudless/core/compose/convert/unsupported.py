"""The keys of a service that no field of a manifest stands for.

What only tunes a container is left out with a note. What it may need to work, or be confined by, is refused.
"""

from __future__ import annotations

from cloudless.core.compose.convert.draft import Draft

_OF_WINDOWS = ("cpu_count", "cpu_percent", "credential_spec")
_NOT_SET = {
    "blkio_config": "tasks share the disks alike",
    "cpuset": "a task runs on any core; `cpus` bounds how many",
    "domainname": "write the whole name as its hostname",
    "mem_swappiness": "a task with a memory limit does not swap",
    "oom_score_adj": "the kernel chooses by itself what to kill",
}
_REFUSED = {
    "cgroup_parent": "the agent chooses a task's cgroup; bound it by deploy.resources",
    "cpu_rt_period": "tasks get no real-time share",
    "cpu_rt_runtime": "tasks get no real-time share",
    "device_cgroup_rules": "name each device in `devices`",
    "external_links": "give that service `x-cloudless: {networks: [cluster, default]}`",
    "mac_address": "each task gets a new one; `network_mode: host` gives it that of its node",
    "models": "run the model's server as a service",
    "post_start": "do it in the entrypoint, or in a service that depends on this one",
    "pre_stop": "do it in the entrypoint, when the stop signal comes",
    "provider": "run it as a service with an image",
    "storage_opt": "a container's own files have no bound",
    "use_api_socket": "mount /var/run/docker.sock, which is that of the task's node",
}


def judge_unsupported(draft: Draft) -> None:
    for key in _OF_WINDOWS:
        draft[key].pass_over("has none on Linux")
    for key, instead in _NOT_SET.items():
        draft[key].differ(f"is not set: {instead}")
    for key, cure in _REFUSED.items():
        draft[key].refuse(f"is not supported: {cure}")
    draft["isolation"].allow("default", otherwise="is not supported: nodes run Linux containers")
    draft["uts"].refuse("is not supported: set `hostname`, or `network_mode: host` for the node's name")
    for key in ("cgroup", "userns_mode"):
        draft[key].refuse("is not supported: containers have the default of their node's engine")
    generic = draft["deploy"]["resources"]["reservations"]["generic_resources"]
    generic.refuse("is not supported: ask for GPUs by `gpus`, and for all else by a placement constraint")
