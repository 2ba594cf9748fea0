"""Describe previews and their settings."""

from __future__ import annotations

import time
from collections.abc import Iterator

from cloudless.cli.output.formats import Column, Listing
from cloudless.cli.output.serialization import to_plain
from cloudless.core.model.preview import LOGIN_SECRET
from cloudless.core.text.durations import format_age, format_duration
from cloudless.core.text.quantities import format_mb
from cloudless.rpc.v1.objects_pb2 import PreviewSettings
from cloudless.rpc.v1.preview_pb2 import PreviewStatus

PREVIEWS: Listing[PreviewStatus] = Listing(
    kind="preview",
    name=lambda preview: preview.record.name,
    plain=to_plain,
    columns=[
        Column("PROJECT", lambda preview: preview.record.project),
        Column("NAME", lambda preview: preview.record.name),
        Column("STATE", lambda preview: ", waiting for ".join((preview.state, *preview.awaited_node_ids[:1]))),
        Column("URL", lambda preview: preview.url or "-"),
        Column("DATA AGE", lambda preview: format_age(preview.data_captured_at_ms, int(time.time() * 1000))),
        Column("EXPIRES IN", lambda preview: format_duration(preview.record.expires_at_ms / 1000 - time.time())),
        Column("NAMESPACE", lambda preview: preview.record.namespace, wide=True),
        Column("CREATED BY", lambda preview: preview.record.created_by or "-", wide=True),
    ],
)


def describe_settings(settings: PreviewSettings) -> Iterator[str]:
    visitors = ", ".join(settings.allow_from) or f"only the users in secret {LOGIN_SECRET}"
    yield f"Previews of project {settings.project}:"
    yield f"  address   https://NAME.{settings.domain}"
    yield f"  memory    {format_mb(settings.memory_mb)} for each service"
    yield f"  disk      {format_mb(settings.disk_mb)} of new data"
    yield f"  expiry    {format_duration(settings.ttl_s)} after the last deployment"
    yield f"  volumes   {', '.join(settings.volumes) or 'none'}"
    yield f"  secrets   {', '.join(settings.secrets) or 'none'}"
    yield f"  visitors  {visitors}"
    yield f"  internet  {'allowed' if settings.allow_outbound else 'blocked'}"
