"""Handle the RPCs of PreviewService."""

from __future__ import annotations

import secrets
from collections.abc import Callable, Iterator
from dataclasses import asdict
from typing import Any

from cloudless.coordinator.api.backups.volumes.free_space import measure_free_space
from cloudless.coordinator.api.handler_context import HandlerContext
from cloudless.coordinator.api.secrets.service import SecretHandlers
from cloudless.coordinator.api.state_access import WriteDecision, serialize_request, with_puts
from cloudless.coordinator.identity.caller import allowed_namespaces, current_actor
from cloudless.coordinator.identity.secret_encryption import decrypt_secret_version
from cloudless.core import keys
from cloudless.core.backups.volume_clones import CloneOrder, plan_clones
from cloudless.core.model import PreviewRecord, PreviewSettings
from cloudless.core.model.preview import LOGIN_SECRET
from cloudless.core.plan import Change, PutRecord, merge_changes
from cloudless.core.previews import preparation
from cloudless.core.previews.removal import list_awaited_nodes, start_removal
from cloudless.core.previews.settings import complete_settings
from cloudless.core.previews.status import describe_state, find_capture_time_ms, find_url
from cloudless.core.state import preview_catalog as catalog
from cloudless.core.state.cluster_view import View, list_records, record_unchanged
from cloudless.core.text.field_reader import quote
from cloudless.errors import Conflict, Denied
from cloudless.rpc import codec
from cloudless.rpc.v1 import objects_pb2
from cloudless.rpc.v1 import preview_pb2 as pb
from cloudless.rpc.v1.common_pb2 import ReadOptions, WriteOptions


class PreviewHandlers:
    def __init__(self, context: HandlerContext) -> None:
        self._access = context.access
        self._dialer = context.dialer
        self._issuer = context.issuer
        self._secrets = SecretHandlers(context.access, context.issuer).versions

    async def SetPreviewSettings(
        self, request: pb.SetPreviewSettingsRequest, context: Any
    ) -> pb.SetPreviewSettingsResponse:
        def decide(view: View) -> WriteDecision:
            settings = complete_settings(view, codec.from_message(request.settings, PreviewSettings))
            key, copied = keys.preview_settings(settings.project), ", ".join((*settings.volumes, *settings.secrets))
            reason = f"previews may copy {copied or 'no data'}" if settings.enabled else "previews are disabled"
            change = Change(
                puts=(PutRecord(key, settings),), preconditions=(record_unchanged(view, key),), reason=reason
            )
            change = self._add_event(change, "PreviewSettingsSet", settings.project)
            return WriteDecision(change, {"settings": _to_answer(settings)})

        return pb.SetPreviewSettingsResponse(**await self._submit(request, decide, context))

    async def PreparePreview(self, request: pb.PreparePreviewRequest, context: Any) -> pb.PreparePreviewResponse:
        project, actor = _authorize(request.project), current_actor()
        free_bytes = {} if request.dry_run else await measure_free_space(self._access.view, self._dialer)

        def decide(view: View) -> WriteDecision:
            now_ms, (kind, _, name) = self._access.clock.wall_ms(), actor.partition("/")
            preview = preparation.renew_preview(view, project, request.name, actor, now_ms, with_data=request.with_data)
            if not request.dry_run:
                preparation.require_memory_limits(view)
            identity = view.identities.get((kind, name))
            renewal = preparation.plan_renewal(view, preview, identity.record.previews_max if identity else 0)
            order = CloneOrder(
                id=self._access.ids.new(),
                source_namespace=project,
                namespace=preview.namespace,
                names={name: name for name in preparation.list_missing_volumes(view, preview)},
                free_bytes=free_bytes,
                now_ms=now_ms,
                is_preview=True,
                at_ms=request.at_ms,
            )
            if request.at_ms and not order.names:
                raise Conflict(
                    f"--at has no effect, because preview {request.name} has no volume left to copy",
                    hint=f"omit --at, or run `cloudless down --preview {request.name}` first",
                )
            change = merge_changes(renewal, plan_clones(view, order), *self._copy_secrets(view, preview))
            return WriteDecision(self._add_event(change, "PreviewPrepared", project), {"preview": _to_answer(preview)})

        return pb.PreparePreviewResponse(**await self._submit(request, decide, context))

    async def DeletePreview(self, request: pb.DeletePreviewRequest, context: Any) -> pb.DeletePreviewResponse:
        project = _authorize(request.project)

        def decide(view: View) -> WriteDecision:
            preview = catalog.find_preview(view, preparation.parse_namespace(view, project, request.name))
            if preview is None or preview.deleting:
                return WriteDecision(None, {"found": preview is not None})
            change = start_removal(view, preview, "a user has requested it")
            return WriteDecision(self._add_event(change, "PreviewDeleted", project), {"found": True})

        content = serialize_request(request)
        written = await self._access.write(request.options, content, decide, context, allow_low_space=True)
        return pb.DeletePreviewResponse(header=self._access.header(written.revision), **written.answer)

    async def ListPreviews(self, request: pb.ListPreviewsRequest, context: Any) -> pb.ListPreviewsResponse:
        def is_selected(record: PreviewRecord | PreviewSettings) -> bool:
            is_visible = catalog.may_use_previews(allowed_namespaces(), record.project)
            return is_visible and request.project in ("", record.project)

        view = await self._access.read_view(request.read, context)
        response = pb.ListPreviewsResponse(header=self._access.header())
        for settings in filter(is_selected, list_records(view, PreviewSettings)):
            codec.write_into(settings, response.settings.add())
        for preview in filter(is_selected, catalog.list_previews(view)):
            response.previews.add(
                record=codec.to_message(preview, objects_pb2.PreviewRecord),
                url=find_url(view, preview),
                state=describe_state(view, preview),
                data_captured_at_ms=find_capture_time_ms(view, preview),
                awaited_node_ids=list_awaited_nodes(view, preview),
            )
        return response

    async def _submit(
        self,
        request: pb.SetPreviewSettingsRequest | pb.PreparePreviewRequest,
        decide: Callable[[View], WriteDecision],
        context: Any,
    ) -> dict[str, Any]:
        if request.dry_run:
            view = await self._access.read_view(ReadOptions(), context)
            return {"header": self._access.header(), **decide(view).answer}
        written = await self._access.write(request.options, serialize_request(request), decide, context)
        return {"header": self._access.header(written.revision), **written.answer}

    def _copy_secrets(self, view: View, preview: PreviewRecord) -> Iterator[Change]:
        for name in preparation.list_secrets_to_copy(view, preview):
            source = self._secrets.get(view, (preview.project, name))
            value = decrypt_secret_version(self._issuer, source.record, source.newest)
            yield self._set_secret(view, preview, name, value)
        if preparation.needs_random_login(view, preview):
            yield self._set_secret(view, preview, LOGIN_SECRET, f"preview:{secrets.token_hex(12)}".encode())

    def _set_secret(self, view: View, preview: PreviewRecord, name: str, value: bytes) -> Change:
        return self._secrets.decide_set(view, (preview.namespace, name), value, WriteOptions()).change or Change()

    def _add_event(self, change: Change, kind: str, project: str) -> Change:
        return with_puts(change, self._access.event(kind, f"namespace/{project}", change.reason))


def _authorize(project: str) -> str:
    if not catalog.may_use_previews(allowed_namespaces(), project):
        raise Denied(
            f"user {current_actor()} has no access to the previews of project {quote(project)}",
            hint="the project name defaults to the directory name; select the project with `-p NAME`",
        )
    return project


def _to_answer(record: PreviewRecord | PreviewSettings) -> dict[str, Any]:
    return {name: value for name, value in asdict(record).items() if name != "unknown_fields"}
