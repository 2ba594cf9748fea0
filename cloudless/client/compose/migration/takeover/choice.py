"""Decide whether a deployment takes over the project's data from the local Docker.

A takeover is offered if the project is not deployed yet, or if Docker has a volume that the cluster does not have. It
is offered only once, unless the old containers are running again after a takeover. After a hand-back, only
`--take-over` or `--no-take-over` skips the question.
"""

from __future__ import annotations

import os
from dataclasses import replace

from cloudless.client.compose.deployment.cluster_facts import ClusterFacts
from cloudless.client.compose.deployment.invocation import Invocation
from cloudless.client.compose.deployment.prepared_project import PreparedProject
from cloudless.client.compose.migration.stored_record import find_hand_back
from cloudless.client.compose.migration.takeover.anonymous_data import list_uncopyable_volumes
from cloudless.client.compose.migration.takeover.local_project import LocalProject, find_local_project
from cloudless.client.compose.migration.takeover.plan import (
    TakeoverPlan,
    describe_takeover,
    plan_replacement,
    plan_takeover,
)
from cloudless.client.operations.artifacts.docker_socket import find_docker_socket
from cloudless.client.progress import report, warn
from cloudless.client.transport.sync_client import Client
from cloudless.core.compose.convert.inputs_and_outputs import Conversion
from cloudless.core.compose.hand_back.phases import (
    Action,
    Command,
    Phase,
    build_handed_back_error,
    find_phase,
    get_action,
)
from cloudless.core.compose.hand_back.record import HandBackRecord
from cloudless.core.compose.plan.manifests import list_values
from cloudless.core.compose.safeguards.risk import Risk, RiskKind
from cloudless.errors import Conflict, UserError

_COMMANDS = {None: Command.UP, True: Command.TAKE_OVER, False: Command.NO_TAKE_OVER}


def decide_takeover(invocation: Invocation, prepared: PreparedProject, take_over: bool | None) -> TakeoverPlan | None:
    """Return None if there is nothing to decide. Raises UserError if a question cannot be asked."""
    if (record := find_hand_back(invocation.client, prepared.cluster)) is not None:
        return _decide_after_hand_back(invocation, prepared, record, take_over)
    if take_over is None:
        _confirm_unreadable_docker(invocation, prepared)
    local = find_local_project(invocation.client, prepared, again=bool(take_over))
    if local is None:
        return None
    plan = plan_takeover(prepared.cluster, prepared.full_conversion, local)
    if take_over is False:
        return plan
    if not invocation.hooks.offers_takeover:
        _confirm_without_local_data(invocation, prepared, local)
        return plan
    _report_plan(prepared.project.name, plan)
    if not (take_over or invocation.hooks.choose_takeover(_build_undecided_error(prepared.project.name))):
        return plan
    _require_no_earlier_copy(prepared.cluster, prepared.full_conversion, plan)
    _confirm_uncopyable_volumes(invocation, plan)
    return replace(plan, is_accepted=True)


def announce_takeover(client: Client, prepared: PreparedProject) -> None:
    """Report in a plan what `up` would ask about."""
    if (record := find_hand_back(client, prepared.cluster)) is not None:
        warn(build_handed_back_error(prepared.namespace, record).message)
    elif (local := find_local_project(client, prepared)) is not None:
        _report_plan(prepared.project.name, plan_takeover(prepared.cluster, prepared.full_conversion, local))


def require_decided_takeover(client: Client, prepared: PreparedProject) -> None:
    """Raise UserError if the user has to decide about a takeover before a one-off command may run."""
    if (record := find_hand_back(client, prepared.cluster)) is not None:
        raise build_handed_back_error(prepared.namespace, record)
    if find_local_project(client, prepared) is not None:
        raise _build_undecided_error(prepared.project.name)


def _decide_after_hand_back(
    invocation: Invocation, prepared: PreparedProject, record: HandBackRecord, take_over: bool | None
) -> TakeoverPlan:
    phase = find_phase(record, has_services=bool(prepared.cluster.deployed.services))
    undecided = build_handed_back_error(invocation.namespace, record)
    action = get_action(phase, _COMMANDS[take_over])
    if action is Action.ASK:
        action = get_action(phase, _COMMANDS[invocation.hooks.choose_local_data(undecided)])
    if action is Action.REFUSE:
        raise undecided
    if action is not Action.IMPORT:
        _require_no_partial_folder(prepared, record)
        since = "the unfinished takeover" if phase is Phase.IMPORTED else "the hand-back"
        warn(f"the project continues without any changes in {record.location} since {since}")
        return TakeoverPlan(hand_back=record)
    plan = plan_replacement(prepared, record)
    _report_plan(prepared.project.name, plan)
    if unchanged := ", ".join(plan.existing_volumes):
        warn(f"volume {unchanged} keeps the cluster's data, because Docker has no data for it")
    _confirm_uncopyable_volumes(invocation, plan)
    return plan


def _report_plan(project: str, plan: TakeoverPlan) -> None:
    for line in describe_takeover(project, plan):
        report(line)


def _build_undecided_error(project: str) -> UserError:
    return UserError(
        f"Docker on this machine has data for project {project}; choose whether to copy the data to the cluster",
        hint="run `cloudless compose up --take-over` to stop the Docker containers and copy their volumes, or "
        "use --no-take-over to leave them unchanged and start with empty volumes",
    )


def _require_no_partial_folder(prepared: PreparedProject, record: HandBackRecord) -> None:
    """Raise Conflict if `up` would push the truncated files of an interrupted hand-back."""
    folder = prepared.full_conversion.prerequisites.folders.get(record.filling)
    if folder is not None and not folder.missing and os.path.realpath(prepared.project.directory) == record.directory:
        raise Conflict(
            f"cannot deploy {folder.path}, because the unfinished hand-back may have left incomplete files in it",
            hint="rename it and repeat this command, so that the services keep the cluster's files; or finish the "
            "hand-back with `cloudless compose down --hand-back`",
        )


def _require_no_earlier_copy(cluster: ClusterFacts, full_conversion: Conversion, plan: TakeoverPlan) -> None:
    claims = [] if cluster.deployed.services else list_values(full_conversion.manifests.values(), "volumes", "claim")
    volumes = dict.fromkeys((*claims, *(data.volume for data in plan.anonymous)))
    if earlier := [volume for volume in volumes if volume in plan.existing_volumes]:
        delete = (
            "to copy the Docker data, first delete the cluster volume with `cloudless volume delete -n "
            f"{cluster.namespace} {' '.join(earlier)}`"
        )
        raise Conflict(
            f"volume {', '.join(earlier)} already exists in the cluster from an earlier takeover or deployment",
            hint=f"{delete}. To use the existing cluster volume instead, stop the Docker containers and rerun "
            "with --no-take-over",
        )


def _confirm_uncopyable_volumes(invocation: Invocation, plan: TakeoverPlan) -> None:
    """Request a confirmation if services would start without data that Docker Compose would keep."""
    uncopyable = list_uncopyable_volumes(plan.anonymous)
    if not uncopyable:
        return
    paths = ", ".join(dict.fromkeys(f"{data.path} of {data.container.service}" for data in uncopyable))
    risk = Risk(
        RiskKind.EMPTY_VOLUME,
        f"cannot copy the anonymous volume at {paths} to the cluster, so the service would start without that data, "
        "which Docker keeps",
        "to copy the data, mount a new named volume at the same path in the Compose file",
    )
    invocation.review.confirm([risk])


def _confirm_without_local_data(invocation: Invocation, prepared: PreparedProject, local: LocalProject) -> None:
    """Request a confirmation before a project is deployed without its data from the local Docker."""
    names = list(local.volumes.values()) or [container.name for container in local.containers]
    problem = (
        f"project {prepared.project.name} would start without the data that Docker on this machine has in "
        f"{'volume' if local.volumes else 'container'} {', '.join(names)}"
    )
    remedy = "to copy the data to the cluster, run `cloudless compose up --take-over`"
    invocation.review.confirm([Risk(RiskKind.EMPTY_VOLUME, problem, remedy)])


def _confirm_unreadable_docker(invocation: Invocation, prepared: PreparedProject) -> None:
    """Request a confirmation if a new project may have data in a Docker that the user cannot access."""
    is_new = not (prepared.cluster.record.name or prepared.cluster.deployed.services or prepared.cluster.volumes)
    if prepared.preview or not (is_new and prepared.full_conversion.prerequisites.volumes):
        return
    if (docker := find_docker_socket()) is not None and docker.is_denied:
        problem = (
            f"project {prepared.project.name} would start with empty volumes, although Docker on this machine may "
            "have its data, which your user may not read"
        )
        remedy = "run the command as a member of the group `docker`, or add --no-take-over if Docker has no such data"
        invocation.review.confirm([Risk(RiskKind.EMPTY_VOLUME, problem, remedy)])
