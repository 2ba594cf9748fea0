"""Handle CheckDatabases, and run the same check for the console. Nothing is stored, and no layer is downloaded.

An unchanged service causes no query. A registry is queried only for a service that has a database, and never on behalf
of a viewer, who could otherwise make a node contact any host.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from dataclasses import replace
from typing import Any

from cloudless.coordinator.api.compose_plan.database_facts import DatabaseFacts
from cloudless.coordinator.api.handler_context import HandlerContext
from cloudless.coordinator.api.registry_images.resolver import with_resolved
from cloudless.coordinator.api.releases.images import read_image_request
from cloudless.coordinator.api.state_access import deadline_s
from cloudless.coordinator.identity.caller import is_viewer
from cloudless.core.artifacts.image_layout import ImageLayout, parse_major_version
from cloudless.core.compose.safeguards import service_history
from cloudless.core.compose.safeguards.data_locations import ServiceLayout
from cloudless.core.compose.safeguards.database_changes import (
    can_compare_versions,
    find_database_risk,
    infer_contents,
    infer_image,
)
from cloudless.core.compose.safeguards.database_facts import DatabaseRisk, ServiceChange
from cloudless.core.compose.safeguards.database_images import describe_system_change
from cloudless.core.compose.safeguards.engine_versions import ENGINES
from cloudless.core.compose_labels import SERVICE_ANNOTATION
from cloudless.core.manifest import WorkloadManifest
from cloudless.core.model import ImagePullPolicy, WorkloadSpec
from cloudless.core.registry_images.lookups import plan_lookups
from cloudless.core.registry_images.selection import pin_pushed_images, pin_tags
from cloudless.core.state.cluster_view import View
from cloudless.errors import CloudlessError
from cloudless.rpc import codec
from cloudless.rpc.v1 import database_check_pb2 as pb
from cloudless.rpc.v1.common_pb2 import ReadOptions

CONCURRENT_SERVICES = 8
LOCAL_TIMEOUT_S = 6.0
REGISTRY_TIMEOUT_S = 8.0


class DatabaseCheckHandler:
    def __init__(self, context: HandlerContext) -> None:
        self._context = context

    async def CheckDatabases(self, request: pb.CheckDatabasesRequest, context: Any) -> pb.CheckDatabasesResponse:
        manifests = await read_image_request(self._context.read_manifests, request.manifest, request.pull or "policy")
        await self._context.access.read_view(ReadOptions(), context)
        response = pb.CheckDatabasesResponse(header=self._context.access.header())
        check = DatabaseCheck(self._context, manifests, request)
        for risk, volume, upgrade, opens_data in await check.run(deadline_s(context), response.warnings.append):
            response.risks.add(
                kind=risk.kind,
                problem=risk.problem,
                remedy=risk.remedy,
                volume=volume,
                can_upgrade=bool(upgrade),
                opens_data=opens_data,
            )
        response.notes.extend(sorted(check.notes))
        return response


class DatabaseCheck:
    def __init__(
        self,
        context: HandlerContext,
        manifests: Sequence[WorkloadManifest],
        request: pb.CheckDatabasesRequest,
        view: View | None = None,
    ) -> None:
        self._context = context
        self._view = view or context.access.view
        self._manifests = manifests
        self._request = request
        self._pull = request.pull or "policy"
        self._client_images = {*request.local_images, *request.unbuilt_images}
        self._resolved: dict[str, WorkloadSpec] = {}
        """The specs with the registry digests whose layouts were read."""
        self._unchecked: set[str] = set()
        """The services with PostgreSQL data whose image has not been compared with that data yet."""
        self._unsearched: set[str] = set()
        """The services for which the query of a node has failed or timed out."""
        self.notes: list[str] = []

    async def run(self, timeout_s: float, warn: Callable[[str], None]) -> list[DatabaseRisk]:
        slots = asyncio.Semaphore(CONCURRENT_SERVICES)

        async def check(manifest: WorkloadManifest) -> DatabaseRisk | None:
            try:
                async with asyncio.timeout(timeout_s), slots:
                    return await self._check_service(self._pin_image(manifest))
            except TimeoutError:
                self._unsearched.add(_get_service_name(manifest))
                return None
            except CloudlessError:  # The deployment itself reports the error.
                return None

        names = self._request.workloads
        selected = [item for item in self._manifests if item.spec.image and (not names or item.name in names)]
        results = await asyncio.gather(*map(check, selected))
        for service in sorted(self._unchecked):
            warn(
                f"cannot compare the image of service {service} with its PostgreSQL data, because the version of "
                "an image or of the data could not be determined; make sure that the major version and the C "
                "library stay the same"
            )
        for service in sorted(self._unsearched - self._unchecked):
            warn(f"cannot check whether service {service} can still use its data, because the query of its node failed")
        return list(filter(None, results))

    def _pin_image(self, manifest: WorkloadManifest) -> WorkloadManifest:
        manifest = replace(manifest, spec=replace(manifest.spec, pre_deploy=()))
        manifest = replace(manifest, spec=pin_pushed_images(self._view, manifest))
        return replace(manifest, spec=pin_tags(self._view, manifest))

    async def _check_service(self, manifest: WorkloadManifest) -> DatabaseRisk | None:
        change = self._describe_change(manifest)
        before = change.before
        has_new_mounts = before is not None and not service_history.has_same_mounts(before, change.after)
        if not has_new_mounts and self._keeps_program(manifest, change):
            return None
        if change.has_new_image and service_history.has_reported_postgresql(
            self._view, manifest.namespace, change.after
        ):
            self._mark_unchecked(change)
        facts = DatabaseFacts(self._context, manifest, before)
        contents = await facts.read_contents(self._request.folders_without_database, with_sqlite=has_new_mounts)
        if facts.search.has_failed:
            self._unsearched.add(change.service)
        if before is not None and any(contents.get(storage) != [] for storage in before.list_storages()):
            before = replace(before, image=await facts.read_layout(before.spec, LOCAL_TIMEOUT_S))
        change = replace(change, before=before, contents=contents)
        has_version = any(database.version for databases in contents.values() for database in databases)
        has_engine = any(database.kind in ENGINES for databases in contents.values() for database in databases)
        if has_version or infer_contents(change):
            self._mark_unchecked(change)
        elif not has_engine and not (has_new_mounts and any(contents.values())):
            return None
        return await self._check_new_version(manifest, change, facts)

    async def _check_new_version(
        self, manifest: WorkloadManifest, change: ServiceChange, facts: DatabaseFacts
    ) -> DatabaseRisk | None:
        writer = await self._read_writer(manifest, change.before, facts)
        image = await self._read_new_layout(manifest, facts)
        if image is None and not (manifest.spec.image_digest or manifest.spec.image in self._client_images):
            image = infer_image(change.before, manifest.spec.image)
        after = replace(change.after, image=image, spec=self._resolved.get(manifest.name, manifest.spec))
        shared = service_history.list_shared_storages(self._view, manifest, self._manifests)
        is_pulled = change.before is not None and not service_history.has_same_image(change.before.spec, after.spec)
        change = replace(change, after=after, shared=shared, writer=writer)
        if can_compare_versions(replace(change, has_new_image=change.has_new_image or is_pulled)):
            self._unchecked.discard(change.service)
        risk = find_database_risk(change)
        if risk is None and (note := describe_system_change(change)):
            self.notes.append(note)
        return risk

    async def _read_writer(
        self, manifest: WorkloadManifest, before: ServiceLayout | None, facts: DatabaseFacts
    ) -> ServiceLayout | None:
        record = service_history.find_working_version(self._view, manifest.namespace, manifest.name)
        if record is None:
            return None
        if before is not None and service_history.has_same_image(before.spec, record.spec):
            return replace(before, spec=record.spec)
        return ServiceLayout(record.name, record.spec, await facts.read_layout(record.spec, LOCAL_TIMEOUT_S))

    def _mark_unchecked(self, change: ServiceChange) -> None:
        if change.after.spec.image not in self._request.unbuilt_images:  # It is checked after the build.
            self._unchecked.add(change.service)

    def _describe_change(self, manifest: WorkloadManifest) -> ServiceChange:
        previous = service_history.find_previous_version(self._view, manifest)
        has_same_image = previous is not None and service_history.has_same_image(previous.spec, manifest.spec)
        return ServiceChange(
            service=_get_service_name(manifest),
            namespace=manifest.namespace,
            before=ServiceLayout(previous.name, previous.spec) if previous else None,
            after=ServiceLayout(manifest.name, manifest.spec),
            contents={},
            has_new_image=not has_same_image or manifest.spec.image in self._client_images,
            is_running=previous is not None and service_history.is_running(self._view, previous),
        )

    def _keeps_program(self, manifest: WorkloadManifest, change: ServiceChange) -> bool:
        """Return whether a deployed service certainly keeps its image, command and data directory."""
        deployed = self._view.workloads.get((manifest.namespace, manifest.name))
        if deployed is None or change.has_new_image:
            return False
        lookups = plan_lookups(self._view, [manifest], self._pull, self._context.access.clock.wall_ms())
        return not lookups and service_history.has_same_start(deployed.record.spec, manifest.spec)

    async def _read_new_layout(self, manifest: WorkloadManifest, facts: DatabaseFacts) -> ImageLayout | None:
        image = manifest.spec.image
        if image in self._request.unbuilt_images:
            return None
        if image in self._request.local_images:
            layout = codec.from_message(self._request.local_images[image], ImageLayout)
            return replace(layout, pg_major=parse_major_version(layout.pg_major))
        if is_viewer() or self._pull == "never" or manifest.spec.image_pull_policy is ImagePullPolicy.NEVER:
            return await facts.read_layout(manifest.spec, LOCAL_TIMEOUT_S)
        if manifest.spec.image_digest:  # The resolver would look up a pending image in a registry.
            return await facts.read_layout(manifest.spec, REGISTRY_TIMEOUT_S, may_pull=True)
        resolutions = await self._context.image_resolver.resolve([manifest], self._pull, REGISTRY_TIMEOUT_S)
        if any(resolution.error for resolution in resolutions):
            return None
        spec = self._resolved[manifest.name] = with_resolved(manifest, resolutions).spec
        return await facts.read_layout(spec, REGISTRY_TIMEOUT_S, may_pull=True)


def _get_service_name(manifest: WorkloadManifest) -> str:
    return manifest.annotations.get(SERVICE_ANNOTATION, manifest.name)
