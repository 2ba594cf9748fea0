"""Make the manifests of a project: one namespace, and a workload for each service.

Pure: what is on this machine and in the cluster comes as `Facts`. Each manifest is read as a coordinator will read it,
and what is wrong with it is laid to the line that it came from.
"""

from __future__ import annotations

from typing import Any

from cloudless.core.compose.convert.container import convert_container
from cloudless.core.compose.convert.contents import convert_contents, pass_over_unused
from cloudless.core.compose.convert.draft import Draft
from cloudless.core.compose.convert.image import convert_image
from cloudless.core.compose.convert.labels import convert_labels
from cloudless.core.compose.convert.ledger import Ledger, Line
from cloudless.core.compose.convert.lifecycle import convert_lifecycle, convert_start_order, is_stack
from cloudless.core.compose.convert.mounts import Mounts, convert_volumes_from
from cloudless.core.compose.convert.names import convert_names, refuse_templates
from cloudless.core.compose.convert.network import convert_network, convert_networks
from cloudless.core.compose.convert.placement import convert_placement
from cloudless.core.compose.convert.resources import convert_resources
from cloudless.core.compose.convert.traefik.routes import Routers
from cloudless.core.compose.convert.unsupported import judge_unsupported
from cloudless.core.compose.convert.values import Conversion, Facts, Needs
from cloudless.core.compose.convert.warnings import list_warnings
from cloudless.core.compose.names import name_object
from cloudless.core.compose.project import Project
from cloudless.core.compose_labels import PROJECT_LABEL
from cloudless.core.manifest.document import parse_manifest
from cloudless.errors import InvalidSpec

_REPLACED = "is not started, and its files are not read: the cluster's own proxy serves the routes, with HTTPS"


def convert_project(project: Project, facts: Facts) -> Conversion:
    """Return what a project comes to. Raises nothing: what cannot be done is among the verdicts."""
    ledger, needs = Ledger(project, facts.ignored), Needs()
    top, namespace = ledger.top, facts.namespace or name_object(project.name)
    routers, mounts = Routers(top["services"], facts, needs), Mounts(top, facts, needs)
    drafts = _begin_drafts(top["services"], routers.replaced)
    stack = is_stack(project.document)
    for draft in drafts.values():
        convert_image(draft, needs)
        convert_container(draft)
        convert_resources(draft)
        convert_placement(draft, namespace)
        convert_lifecycle(draft, stack=stack)
        convert_network(draft, facts)
        convert_contents(draft, facts, needs)
        mounts.convert(draft)
        routers.convert(draft)
        judge_unsupported(draft)
        if stack:
            refuse_templates(draft)
    convert_names(drafts)
    for draft in drafts.values():
        convert_start_order(draft, drafts, needs)
        convert_volumes_from(draft, drafts)
    manifests = {service: _finish(draft, namespace) for service, draft in drafts.items()}
    routers.pass_over_unused(list(drafts.values()))
    mounts.pass_over_unused()
    _convert_rest(top, drafts, needs, has_routes=routers.has_routes)
    verdicts = ledger.close()
    warnings = (*project.warnings, *list_warnings(drafts, ledger.list_unused()))
    return Conversion(namespace=namespace, manifests=manifests, needs=needs, verdicts=verdicts, warnings=warnings)


def _begin_drafts(services: Line, replaced: list[Line]) -> dict[str, Draft]:
    drafts: dict[str, Draft] = {}
    for service in services:
        draft = Draft(service)
        if service.key in (one.key for one in replaced):
            service.differ(_REPLACED)
        elif draft.name in (other.name for other in drafts.values()):
            service.refuse(f"would be called {draft.name}, as another service is: rename one")
        else:
            drafts[service.key] = draft
    return drafts


def _finish(draft: Draft, namespace: str) -> dict[str, Any]:
    annotations = convert_labels(draft)
    draft.overlay(draft["x-cloudless"])
    metadata = {"name": draft.name, "namespace": namespace, "labels": {PROJECT_LABEL: namespace}}
    manifest = {
        "apiVersion": "cloudless/v1",
        "kind": "Workload",
        "metadata": {**metadata, "annotations": annotations},
        "spec": draft.spec,
    }
    try:
        parse_manifest(manifest)
    except InvalidSpec as error:
        for problem in error.problems:
            draft.service.ledger.refuse_field(draft.service.key, problem.field, problem.message)
    return manifest


def _convert_rest(top: Line, drafts: dict[str, Draft], needs: Needs, *, has_routes: bool) -> None:
    top["name"].honour("names the namespace")
    top["version"].pass_over("is obsolete")
    convert_networks(top["networks"], drafts, has_routes=has_routes)
    pass_over_unused(top["secrets"], needs.secrets)
    pass_over_unused(top["configs"], needs.configs)
