"""Report the settings that work, but that a container can distinguish from Docker Compose.

Few programs depend on these differences, and most projects have some of them. `convert --explain` therefore lists them,
but `up` prints no note.
"""

from __future__ import annotations

from cloudless.core.compose.convert.conversion_report import ComposeSetting
from cloudless.core.compose.convert.manifest_draft import ManifestDraft
from cloudless.core.compose.convert.resources import CPU_PERIOD_US
from cloudless.core.manifest.probes import THRESHOLD_MAX

_MIB = 1 << 20
_RETRIES_ARE_RESET = "the number of restarts is reset after the container has run for one minute"
_STARTUP_CHECKS = (
    "health checks start immediately and run more often until the first one succeeds; until then, failed checks do "
    "not fail the deployment before the rollout's progress deadline"
)


def report_minor_differences(draft: ManifestDraft) -> None:
    """Call this after all settings of the service are converted."""
    _report_cpu(draft)
    _report_memory(draft)
    _report_restarts(draft)
    _report_healthcheck(draft, draft["healthcheck"])
    _report_container(draft)
    _report_published_ports(draft)
    for kind in ("secrets", "configs"):
        for reference in draft[kind]:
            _report_file(reference, reference.report.root[kind][reference.value["source"]])


def _report_cpu(draft: ManifestDraft) -> None:
    draft["cpu_shares"].mark_minor_difference(
        "the shares are scaled to a CPU request, so they keep their ratio to other Compose services but not their value"
    )
    if draft["cpu_period"].value != CPU_PERIOD_US:
        for key in ("cpu_period", "cpu_quota") if draft["cpu_period"].value else ():
            draft[key].mark_minor_difference("the CPU limit is the same, but it is enforced with a period of 100 ms")


def _report_memory(draft: ManifestDraft) -> None:
    resources = draft["deploy"]["resources"]
    limits = [limit for limit in (resources["limits"]["memory"], draft["mem_limit"]) if int(limit.value or 0) > 0]
    for limit in limits:
        if not draft["memswap_limit"]:
            limit.mark_minor_difference("the container cannot use swap; Docker allows as much swap as memory")
    for size in (*limits, draft["shm_size"]):
        if int(size.value or 0) % _MIB:
            size.mark_minor_difference("the size is rounded up to whole MiB")
    for reservation in (resources["reservations"]["memory"], draft["mem_reservation"]):
        reservation.mark_minor_difference(
            "the memory is reserved when a node is selected, but it does not become a soft limit of the container"
        )


def _report_restarts(draft: ManifestDraft) -> None:
    policy = draft["deploy"]["restart_policy"]
    if draft.spec["restartPolicy"].get("maxRetries"):
        (policy["max_attempts"] or draft["restart"]).mark_minor_difference(_RETRIES_ARE_RESET)
    policy["delay"].mark_minor_difference("the delay doubles with each consecutive restart, up to one minute")


def _report_healthcheck(draft: ManifestDraft, check: ComposeSetting) -> None:
    if "readinessProbe" not in draft.spec:
        return
    for key in ("start_period", "start_interval"):
        check[key].mark_minor_difference(_STARTUP_CHECKS)
    if (check["retries"].value or 0) > THRESHOLD_MAX:
        check["retries"].mark_minor_difference(
            f"a healthy container becomes unready after {THRESHOLD_MAX} failed checks"
        )
    if "livenessProbe" in draft.spec:
        check["test"].mark_minor_difference(
            "this project is a stack file, so unhealthy containers restart, as in Swarm"
        )


def _report_container(draft: ManifestDraft) -> None:
    for variable in draft["environment"]:
        if not isinstance(variable.value, str):
            variable.mark_minor_difference(
                "the variable has no value and is not set in the local environment; if the image sets the variable, "
                "the image's value is kept, whereas Docker Compose removes it"
            )
    for annotation in draft["annotations"]:
        annotation.mark_minor_difference("this annotation is set on the workload, not on the container")
    for device in draft["devices"]:
        if device["permissions"].value == "rw":
            device["permissions"].mark_minor_difference("the container also gets the permission `m` (mknod)")
    if draft["logging"]["driver"].value == "local":
        draft["logging"]["driver"].mark_minor_difference("logs are stored in the format of the `json-file` driver")
    for key in ("max-size", "max-file") if "logSize" in draft.spec else ():
        draft["logging"]["options"][key].mark_minor_difference("the same total size is kept, but always in two files")
    for source in draft["volumes_from"]:
        source.mark_minor_difference(
            "only the mounts in the Compose file are shared, not the paths that the image declares with VOLUME"
        )


def _report_published_ports(draft: ManifestDraft) -> None:
    published = {port["containerPort"] for port in draft.spec.get("ports", ()) if "publish" in port}
    for port in draft["ports"] if published else ():
        if port.value["target"] in published and not str(port.value.get("host_ip")).startswith("127."):
            port.mark_minor_difference(
                "the port is published on every node; the container sees the client's IP address only if the client "
                "connects to the container's own node"
            )


def _report_file(reference: ComposeSetting, declaration: ComposeSetting) -> None:
    if declaration["file"]:
        reference["source"].mark_minor_difference(
            "the container gets a copy, which does not have the owner and mode of the local file; set them with "
            "`uid`, `gid` and `mode`"
        )
        for key in ("uid", "gid", "mode"):
            reference[key].mark_minor_difference("this setting is applied as in Swarm; Docker Compose ignores it")
    elif not declaration["external"].value:
        reference["source"].mark_minor_difference(
            "the file is read-only and belongs to the service's `user` by default; Docker Compose creates a writable "
            "file that belongs to root"
        )
