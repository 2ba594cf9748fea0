"""Who may request which privileges, checked against each row of the table in the security guide."""

from __future__ import annotations

from dataclasses import replace

import pytest

from cloudless import __version__
from cloudless.core import keys
from cloudless.core.identity.authorization import Allowed, Caller, Forbidden
from cloudless.core.identity.privileges import authorize_exec, authorize_workload_change
from cloudless.core.manifest.defaults import complete_spec
from cloudless.core.model import (
    ContainerSettings,
    Device,
    Port,
    Rlimit,
    SecurityContext,
    ServicePort,
    ServiceSpec,
    SidecarOf,
    TaskDesired,
    Volume,
    WorkloadRecord,
    WorkloadSpec,
)
from cloudless.core.tasks.task_template import build_task_spec
from cloudless.core.versions import level_of
from tests.architecture.tree import ROOT
from tests.harness.builders import TestCluster
from tests.unit.core.identity.privileges_fixtures import BOUND, CONTAINER, UNBOUND, build_cluster, may, record

PROCESS = WorkloadSpec(command=("run",), security_context=SecurityContext(run_as_non_root=True))
ORDINARY_RLIMITS = tuple(Rlimit(name=name, soft=0, hard=hard) for name, hard in (("nice", 20), ("nofile", 10**6)))
PUBLISHED = ServiceSpec(ports=(ServicePort(name="http", published=8000),))
HOST_PATH = (Volume(name="v", mount_path="/v", host_path="/etc"),)


def secured(spec: WorkloadSpec, **security: object) -> WorkloadSpec:
    return replace(spec, security_context=SecurityContext(**security))  # type: ignore[arg-type]


def contained(**container: object) -> WorkloadSpec:
    return replace(CONTAINER, container=ContainerSettings(**container))  # type: ignore[arg-type]


def mounted(driver: str = "local", volume_name: str = "", **options: str) -> WorkloadSpec:
    volume = Volume(name="v", mount_path="/v", driver=driver, driver_options=options, volume_name=volume_name)
    return replace(CONTAINER, volumes=(volume,))


LINES: dict[str, tuple[WorkloadSpec, ...]] = {
    "A process task uses none of the fields in this table.": (
        PROCESS,
        secured(PROCESS, run_as_non_root=True, drop_capabilities=("ALL",), add_capabilities=("NET_BIND_SERVICE",)),
        replace(PROCESS, volumes=(Volume(name="v", mount_path="/v"),)),
        secured(PROCESS, run_as_non_root=True, rlimits=ORDINARY_RLIMITS),
    ),
    "A process task chooses its user or group with `runAsUser` or `runAsGroup`.": (
        secured(PROCESS, run_as_user=0),
        secured(PROCESS, run_as_user=1000),
        secured(PROCESS, run_as_group=1, run_as_non_root=True),
    ),
    "A process task runs as the agent's user by setting `runAsNonRoot: false`.": (
        secured(PROCESS, run_as_non_root=False),
        secured(PROCESS),
    ),
    "A process task adds a capability other than `NET_BIND_SERVICE` with `capabilities.add`.": (
        secured(PROCESS, run_as_non_root=True, add_capabilities=("CHOWN",)),
    ),
    "A container chooses its user or group with `runAsUser` or `runAsGroup`.": (
        secured(CONTAINER, run_as_user=0, run_as_group=0),
    ),
    "A container uses `capabilities.add` to add `NET_RAW` or a capability that Docker does not grant by default.": (
        secured(CONTAINER, add_capabilities=("CHOWN", "SYS_ADMIN")),
        secured(CONTAINER, add_capabilities=("ALL",)),
        secured(CONTAINER, add_capabilities=("NET_RAW",)),
    ),
    "A container runs in privileged mode with `privileged: true`.": (secured(CONTAINER, privileged=True),),
    "A container shares a Linux namespace with its node by setting `hostNetwork`, `hostPid` or `hostIpc`.": (
        contained(host_network=True),
        contained(host_pid=True),
        contained(host_ipc=True),
    ),
    "A container is a sidecar of a task that has no privileges.": (
        contained(sidecar_of=SidecarOf(workload="app", network=True, pid=True, ipc=True)),
    ),
    "A container is a sidecar of a task that has privileges, which requires `sidecarOf.privilegedOwner`.": (
        contained(sidecar_of=SidecarOf(workload="vpn", network=True, privileged_owner=True)),
    ),
    (
        "A container uses `securityContext.options` to set `no-new-privileges`, Docker's default AppArmor profile, an"
        " SELinux level or an SELinux container type."
    ): (
        secured(CONTAINER, options=("no-new-privileges", "apparmor=docker-default")),
        secured(CONTAINER, options=("label=level:s0:c1,c2", "label=type:container_t")),
    ),
    (
        "A container sets any other security option in `securityContext.options`, or enables mount `propagation` for "
        "a volume."
    ): (
        secured(CONTAINER, options=("seccomp=unconfined",)),
        secured(CONTAINER, options=("label=disable",)),
        replace(CONTAINER, volumes=(replace(HOST_PATH[0], propagation="rslave"),)),
    ),
    "A container accesses devices of its node with `devices`.": (contained(devices=(Device(path="/dev/snd"),)),),
    "A container sets only `sysctls` that Kubernetes classifies as safe.": (
        contained(sysctls={"net.ipv4.tcp_syncookies": "1"}),
    ),
    "A container sets `sysctls` that Kubernetes does not classify as safe.": (
        contained(sysctls={"net.core.somaxconn": "1024"}),
    ),
    "A container mounts an NFS or CIFS share as a volume with `driver: local`.": (
        mounted(type="nfs", device=":/export", o="addr=10.0.0.9,nolock"),
        mounted(type="cifs", device="//nas/db"),
    ),
    (
        "A container mounts a Docker volume that could expose data on its node. Such a volume has a `volumeName`, a "
        "`driver` other than `local`, a `type` other than NFS or CIFS, the option `o: bind`, or a `device` that is a "
        "path on the node."
    ): (
        mounted(type="ext4", device="nas"),
        mounted(type="nfs", device=":/export", o="soft,Bind"),
        mounted(type="nfs", device="/etc"),
        mounted(driver="rexray/ebs"),
        mounted(driver="", volume_name="portainer_data"),
    ),
    "A process task or container exposes a port with `hostPort` or `publish`.": tuple(
        opened
        for spec in (PROCESS, CONTAINER)
        for opened in (
            replace(spec, ports=(Port(name="http", host_port=8000),)),
            replace(spec, ports=(Port(name="http"),), service=PUBLISHED),
        )
    ),
    "A process task or container mounts a path of its node with `hostPath`.": (
        replace(PROCESS, volumes=HOST_PATH),
        replace(CONTAINER, volumes=HOST_PATH),
    ),
    (
        "A process task or container can raise its CPU priority because it sets `rlimits.rtprio` above 0 or "
        "`rlimits.nice` above 20."
    ): (
        secured(PROCESS, run_as_non_root=True, rlimits=(Rlimit(name="rtprio", soft=0, hard=1),)),
        secured(CONTAINER, rlimits=(Rlimit(name="rtprio", soft=-1, hard=-1),)),
        secured(CONTAINER, rlimits=(Rlimit(name="nice", soft=0, hard=21),)),
    ),
}


def rows() -> dict[str, list[str]]:
    text = (ROOT / "docs" / "reference" / "access.md").read_text(encoding="utf-8")
    section = text.partition("## Privileges of tasks")[2].partition("\n## ")[0]
    cells = [[cell.strip() for cell in line.strip("|").split("|")] for line in section.splitlines() if line[:1] == "|"]
    return {first: rest for first, *rest in cells[2:]}


def test_the_manual_has_every_line() -> None:
    assert list(rows()) == list(LINES)


@pytest.mark.parametrize("line", LINES)
def test_the_table_of_the_manual_is_true(line: str) -> None:
    ordinary, permissive = build_cluster(), build_cluster(privileged=True)
    for spec in LINES[line]:
        said = [{may(ordinary, caller, spec) for caller in UNBOUND}, {may(ordinary, BOUND, spec)}]
        said.append({may(permissive, BOUND, spec)})
        assert said == [{"Allowed"}, set(rows()[line]), {"Allowed"}], spec


def test_a_denial_lists_every_field_and_includes_a_hint() -> None:
    asked = replace(secured(PROCESS, run_as_user=0, add_capabilities=("SYS_ADMIN",)), volumes=HOST_PATH)
    assert authorize_workload_change(build_cluster().machine, BOUND, None, record(asked)) == Forbidden(
        "user bob is not allowed to use these privileges in namespace team-a: "
        "spec.volumes[].hostPath: /etc; spec.securityContext.runAsUser: 0; "
        "spec.securityContext.capabilities.add: SYS_ADMIN",
        "remove these settings, or ask an admin to allow them with `cloudless namespace set team-a --privileged`",
    )


def test_who_may_not_ask_for_privileges_may_scale_but_not_change_what_has_them() -> None:
    cluster, held = build_cluster(), record(secured(PROCESS, run_as_user=0))
    assert may(cluster, BOUND, replace(held.spec, replicas=9), held) == "Allowed"
    assert may(cluster, BOUND, replace(held.spec, command=("other",)), held) == "Denied"
    assert may(cluster, BOUND, PROCESS, held) == "Allowed"


def test_changing_a_stored_workload_with_privileges_needs_the_grant_that_the_error_names() -> None:
    stored = record(replace(secured(PROCESS), volumes=HOST_PATH))
    changed = replace(stored.spec, command=("other",))
    denial = authorize_workload_change(build_cluster().machine, BOUND, stored, record(changed))
    assert "`cloudless namespace set team-a --privileged`" in denial.hint
    assert may(build_cluster(privileged=True), BOUND, changed, stored) == "Allowed"


def test_commands_run_beside_a_task_with_privileges_only_by_who_may_ask_for_them() -> None:
    def judge(cluster: TestCluster, caller: Caller, workload: WorkloadRecord) -> bool:
        cluster.add_workload(workload)
        spec = build_task_spec(workload.spec)
        desired = TaskDesired(id="t", namespace="team-a", workload="web", workload_uid="u", spec=spec, node_id="n",
                              task_generation=1, slot=0)  # fmt: skip
        cluster.put(keys.task_desired("t"), desired)
        return isinstance(authorize_exec(cluster.machine, caller, cluster.machine.tasks["t"]), Allowed)

    root = secured(PROCESS, run_as_user=0)
    assert judge(build_cluster(), BOUND, record(PROCESS))
    assert not judge(build_cluster(), BOUND, record(root))
    assert judge(build_cluster(privileged=True), BOUND, record(root))
    assert all(judge(build_cluster(), caller, record(root)) for caller in UNBOUND)


@pytest.mark.parametrize(
    ("task_spec", "workload", "expected"),
    [
        (CONTAINER, record(CONTAINER), True),
        (replace(CONTAINER, volumes=HOST_PATH), record(replace(CONTAINER, volumes=HOST_PATH)), False),
    ],
)
def test_root_in_a_container_is_allowed_only_if_the_caller_could_deploy_it(
    task_spec: WorkloadSpec, workload: WorkloadRecord, expected: bool
) -> None:
    cluster = build_cluster()
    cluster.add_workload(workload)
    desired = TaskDesired(id="t", namespace="team-a", workload="web", workload_uid="u", node_id="n", task_generation=1,
                          slot=0, spec=build_task_spec(task_spec))  # fmt: skip
    cluster.put(keys.task_desired("t"), desired)
    as_root = replace(workload, spec=secured(task_spec, run_as_user=0))
    decisions = (
        authorize_exec(cluster.machine, BOUND, cluster.machine.tasks["t"]),
        authorize_workload_change(cluster.machine, BOUND, workload, as_root),
    )
    assert [isinstance(decision, Allowed) for decision in decisions] == [expected, expected]


# --- the user of a manifest that names none -----------------------------------------------------

OPEN, OWN = secured(PROCESS), PROCESS


@pytest.mark.parametrize(
    ("held", "stored"),
    [
        (None, OWN),
        (OPEN, OPEN),
        (OWN, OWN),
        (secured(PROCESS, run_as_user=1000), OWN),
        (secured(PROCESS, run_as_non_root=False), OWN),
        (CONTAINER, OWN),
    ],
)
def test_a_process_without_a_user_gets_its_own_unless_it_was_the_agents(
    held: WorkloadSpec | None, stored: WorkloadSpec
) -> None:
    assert complete_spec(OPEN, (), held and record(held), level_of(__version__)).spec == stored


def test_what_names_its_user_or_is_a_container_is_left_as_it_is() -> None:
    for spec in (CONTAINER, secured(PROCESS, run_as_user=0), secured(PROCESS, run_as_non_root=False)):
        assert complete_spec(spec, (), record(OPEN), level_of(__version__)).spec == spec
