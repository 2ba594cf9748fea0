"""Hand manifests to a coordinator, and lay what it refuses to the lines that they came from.

A coordinator judges them as a whole, and stops at the first fault. So after a refusal it is asked again without
writing: each service alone and without what it claims, then all together with one claim after the other.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from typing import NamedTuple

from cloudless.cli.client.methods import APPLY_WORKLOAD, PLAN_WORKLOAD
from cloudless.cli.client.sync_client import Client
from cloudless.cli.compose.converted import PORT_CURE, Manifest, copy_manifest, name_line, write_manifests
from cloudless.cli.compose.supplies import Stock
from cloudless.core.compose.convert.values import Conversion
from cloudless.errors import Conflict, Denied, InvalidSpec, Problem, UserError
from cloudless.rpc.v1.workload_pb2 import ApplyResult, ApplyWorkloadRequest, PlannedWorkload, PlanWorkloadRequest

Manifests = Mapping[str, Manifest]
_REFUSALS = (InvalidSpec, Conflict, Denied)
_CLAIMS = ("ports", "aliases", "ingress")
_OF_NODES = ("publish", "publishAddress", "hostPort")


class _Refusal(NamedTuple):
    service: str
    field: str
    error: UserError


def apply_manifests(
    client: Client, conversion: Conversion, manifests: Manifests, *, dry_run: bool = False
) -> Sequence[ApplyResult]:
    """Apply all or none. Raises InvalidSpec, Conflict or Denied, which name services and lines."""
    if not manifests:
        return ()
    request = ApplyWorkloadRequest(manifest=write_manifests(manifests.values()), dry_run=dry_run)
    with _laid_to_lines(client, conversion, manifests):
        return client.call(APPLY_WORKLOAD, request).results


def plan_manifests(client: Client, conversion: Conversion, manifests: Manifests) -> Sequence[PlannedWorkload]:
    """Return what applying would do. Raises as that does."""
    if not manifests:
        return ()
    with _laid_to_lines(client, conversion, manifests):
        return client.call(PLAN_WORKLOAD, PlanWorkloadRequest(manifest=write_manifests(manifests.values()))).workloads


def without_lacking(conversion: Conversion, stock: Stock) -> dict[str, Manifest]:
    """Return the manifests without what the project has yet to store or push, so that a coordinator judges the rest."""
    needs = conversion.needs
    secrets, configs = set(needs.secrets) - stock.secrets, set(needs.configs) - stock.configs
    folders = set(needs.folders) - stock.folders
    manifests = {service: copy_manifest(one) for service, one in conversion.manifests.items()}
    for spec in (one["spec"] for one in manifests.values()):
        if "secrets" in spec:
            spec["secrets"] = [one for one in spec["secrets"] if isinstance(one, str) or one["name"] not in secrets]
        for field, key, lacking in (("files", "config", configs), ("ingress", "basicAuth", secrets)):
            for item in spec.get(field, ()):
                if isinstance(item, dict) and item.get(key) in lacking:
                    del item[key]
        for volume in spec.get("volumes", ()):
            if volume.get("folder") in folders:
                for key in ("folder",) if "claim" in volume else ("folder", "subPath", "readOnly", "noCopy"):
                    volume.pop(key, None)
    return manifests


@contextmanager
def _laid_to_lines(client: Client, conversion: Conversion, manifests: Manifests) -> Iterator[None]:
    try:
        yield
    except _REFUSALS as error:
        refusals = list(_find_refusals(client, manifests))
        if not refusals:
            raise
        problems = [problem for one in refusals for problem in _list_problems(conversion, one)]
        hints = (PORT_CURE if one.field.startswith("ports") else one.error.hint for one in refusals)
        hint = "; ".join(dict.fromkeys(filter(None, hints)))
        if isinstance(refusals[0].error, InvalidSpec):
            raise InvalidSpec(problems, hint=hint) from error
        raise type(refusals[0].error)("\n".join(map(str, problems)), hint=hint) from error


def _find_refusals(client: Client, manifests: Manifests) -> Iterator[_Refusal]:
    accepted = {}
    for service, manifest in manifests.items():
        bare = _without_claims(manifest)
        if error := _try(client, {service: bare}):
            yield _Refusal(service, "", error)
        else:
            accepted[service] = bare
    if not accepted or _try(client, accepted):
        return
    for service in accepted:
        for field, index, item in _list_claims(manifests[service]):
            tried = copy_manifest(accepted[service])
            # A port takes the place of its bare self; the other lists have been emptied, and grow.
            at = index if field == "ports" else len(tried["spec"][field])
            tried["spec"][field][at : at + 1] = [item]
            if error := _try(client, {**accepted, service: tried}):
                yield _Refusal(service, f"{field}[{index}]", error)
            else:
                accepted[service] = tried


def _try(client: Client, manifests: Manifests) -> UserError | None:
    try:
        client.call(APPLY_WORKLOAD, ApplyWorkloadRequest(manifest=write_manifests(manifests.values()), dry_run=True))
    except _REFUSALS as error:
        return error
    return None


def _without_claims(manifest: Manifest) -> Manifest:
    bare = copy_manifest(manifest)
    spec = bare["spec"]
    spec.update({field: [] for field in ("aliases", "ingress") if field in spec})
    for port in spec.get("ports", ()):
        for key in _OF_NODES:
            port.pop(key, None)
    return bare


def _list_claims(manifest: Manifest) -> Iterator[tuple[str, int, object]]:
    for field in _CLAIMS:
        for index, item in enumerate(manifest["spec"].get(field, ())):
            if field != "ports" or any(key in item for key in _OF_NODES):
                yield field, index, item


def _list_problems(conversion: Conversion, refusal: _Refusal) -> Iterator[Problem]:
    for problem in getattr(refusal.error, "problems", None) or [Problem("", refusal.error.message)]:
        field = refusal.field or problem.field.removeprefix("spec.")
        own = [one for one in conversion.verdicts if one.path[:2] == ("services", refusal.service) and one.field]
        near = [one for one in own if f"{field}.".startswith((f"{one.field}.", f"{one.field}["))]
        cause = max(near, key=lambda one: len(one.field), default=None)
        yield Problem(name_line(cause) if cause else f"services.{refusal.service}", str(problem))
