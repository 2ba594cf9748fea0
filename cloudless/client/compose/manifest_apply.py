"""Send manifests to a coordinator and map its validation errors to lines of the Compose file.

A coordinator returns all problems together, each with its workload and field. A coordinator that is older than 0.6
stops at the first error, so dry runs must locate the errors. First, each service is validated alone, without its
published ports, aliases and routes. Then all services are validated together while those items are added back one at a
time.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from typing import NamedTuple

from cloudless.client.compose.manifest_text import dump_manifests
from cloudless.client.transport.rpc_catalog import APPLY_WORKLOAD, PLAN_WORKLOAD
from cloudless.client.transport.sync_client import Client
from cloudless.core.compose.compose_terms import to_compose_terms
from cloudless.core.compose.convert.inputs_and_outputs import Conversion
from cloudless.core.compose.plan.manifests import Manifest, copy_manifest
from cloudless.core.compose.problem_locations import locate_problem
from cloudless.errors import Conflict, Denied, FieldViolation, InvalidSpec, UserError
from cloudless.rpc.v1.workload_pb2 import (
    ApplyResult,
    ApplyWorkloadRequest,
    ApplyWorkloadResponse,
    PlannedWorkload,
    PlanWorkloadRequest,
    ResolvedImages,
)

PORT_HINT = "use `--port FROM=TO` to publish on a different port"
Manifests = Mapping[str, Manifest]
_REJECTION_ERRORS = (InvalidSpec, Conflict, Denied)
_EXCLUSIVE_FIELDS = ("ports", "aliases", "ingress")
_NODE_PORT_KEYS = ("publish", "publishAddress", "hostPort")
_NODE_PORT_FIELD = re.compile(r"spec\.ports\[\d+\]\.(publish|hostPort)")


class _Rejection(NamedTuple):
    service: str
    field: str
    error: UserError


def apply_manifests(
    client: Client,
    conversion: Conversion,
    manifests: Manifests,
    *,
    dry_run: bool = False,
    images: ResolvedImages | None = None,
) -> Sequence[ApplyResult]:
    """Apply all manifests atomically.

    Raises InvalidSpec, Conflict or Denied. The error identifies the affected services and source lines.
    """
    if not manifests:
        return ()
    request = ApplyWorkloadRequest(manifest=dump_manifests(manifests.values()), dry_run=dry_run, images=images)
    with _map_errors_to_lines(client, conversion, manifests):
        return client.call(APPLY_WORKLOAD, request).results


def apply_project(
    client: Client, conversion: Conversion, manifests: Manifests, options: ApplyWorkloadRequest
) -> ApplyWorkloadResponse:
    """Apply all manifests atomically, with the other fields from `options`. Raises the errors of `apply_manifests`."""
    request = ApplyWorkloadRequest(manifest=dump_manifests(manifests.values()))
    request.MergeFrom(options)
    with _map_errors_to_lines(client, conversion, manifests, may_search=not request.uploads):
        return client.call(APPLY_WORKLOAD, request)


def plan_manifests(
    client: Client, conversion: Conversion, manifests: Manifests, *, skip_waits: bool = False
) -> Sequence[PlannedWorkload]:
    """Return the changes that applying the manifests would make. Raises the same errors as `apply_manifests`."""
    if not manifests:
        return ()
    request = PlanWorkloadRequest(manifest=dump_manifests(manifests.values()), skip_waits=skip_waits)
    with _map_errors_to_lines(client, conversion, manifests):
        return client.call(PLAN_WORKLOAD, request).workloads


@contextmanager
def _map_errors_to_lines(
    client: Client, conversion: Conversion, manifests: Manifests, *, may_search: bool = True
) -> Iterator[None]:
    """The dry runs of the search lack the pending uploads, so they must not run for a request that has any."""
    try:
        yield
    except _REJECTION_ERRORS as error:
        first: UserError = error
        if any(problem.workload for problem in error.problems):
            problems, hints = _locate_problems(conversion, manifests, error)
        elif may_search and (rejections := list(_find_rejections(client, manifests))):
            first = rejections[0].error
            problems, hints = _locate_rejections(conversion, rejections)
        else:
            raise
        hint = to_compose_terms("; ".join(dict.fromkeys(filter(None, hints))))
        if isinstance(first, InvalidSpec):
            raise InvalidSpec(problems, hint=hint) from error
        raise type(first)("\n".join(map(str, problems)), hint=hint, problems=problems) from error


def _locate_problems(
    conversion: Conversion, manifests: Manifests, error: UserError
) -> tuple[list[FieldViolation], list[str]]:
    """Return the problems of an error with their source lines, and a hint for each problem."""
    services = {manifest["metadata"]["name"]: service for service, manifest in manifests.items()}
    problems, hints = [], []
    for problem in error.problems:
        service = services.get(problem.workload.rpartition("/")[2])
        problems.append(locate_problem(conversion, service, problem) if service else problem)
        hints.append(PORT_HINT if _NODE_PORT_FIELD.search(problem.field) else error.hint)
    return problems, hints


def _locate_rejections(conversion: Conversion, rejections: list[_Rejection]) -> tuple[list[FieldViolation], list[str]]:
    problems = [
        locate_problem(conversion, service, problem, field)
        for service, field, error in rejections
        for problem in error.problems or [FieldViolation("", error.message)]
    ]
    return problems, [PORT_HINT if field.startswith("ports") else error.hint for _, field, error in rejections]


def _find_rejections(client: Client, manifests: Manifests) -> Iterator[_Rejection]:
    accepted = {}
    for service, manifest in manifests.items():
        bare = _strip_exclusive_items(manifest)
        if error := _validate(client, {service: bare}):
            yield _Rejection(service, "", error)
        else:
            accepted[service] = bare
    if not accepted or _validate(client, accepted):
        return
    for service in accepted:
        for field, index, item in _list_exclusive_items(manifests[service]):
            candidate = copy_manifest(accepted[service])
            # A port replaces its unpublished version. The other lists were emptied, so their items are appended.
            position = index if field == "ports" else len(candidate["spec"][field])
            candidate["spec"][field][position : position + 1] = [item]
            if error := _validate(client, {**accepted, service: candidate}):
                yield _Rejection(service, f"{field}[{index}]", error)
            else:
                accepted[service] = candidate


def _validate(client: Client, manifests: Manifests) -> UserError | None:
    try:
        client.call(APPLY_WORKLOAD, ApplyWorkloadRequest(manifest=dump_manifests(manifests.values()), dry_run=True))
    except _REJECTION_ERRORS as error:
        return error
    return None


def _strip_exclusive_items(manifest: Manifest) -> Manifest:
    bare = copy_manifest(manifest)
    spec = bare["spec"]
    spec.update({field: [] for field in ("aliases", "ingress") if field in spec})
    for port in spec.get("ports", ()):
        for key in _NODE_PORT_KEYS:
            port.pop(key, None)
    return bare


def _list_exclusive_items(manifest: Manifest) -> Iterator[tuple[str, int, object]]:
    for field in _EXCLUSIVE_FIELDS:
        for index, item in enumerate(manifest["spec"].get(field, ())):
            if field != "ports" or any(key in item for key in _NODE_PORT_KEYS):
                yield field, index, item
