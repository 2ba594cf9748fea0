"""Define the table and JSON output for notification destinations."""

from __future__ import annotations

from cloudless.cli.options.durations import format_age
from cloudless.cli.output.formats import Column, Listing
from cloudless.cli.output.object_views import now_ms
from cloudless.cli.output.serialization import to_plain
from cloudless.rpc.v1.notification_pb2 import DestinationInfo


def _describe_state(destination: DestinationInfo) -> str:
    if destination.paused:
        return "paused"
    if destination.last_error:
        return f"failing: {destination.last_error}"
    return "ok" if destination.last_sent_at_ms else "nothing sent yet"


DESTINATIONS: Listing[DestinationInfo] = Listing(
    kind="destination",
    name=lambda destination: destination.name,
    plain=to_plain,
    columns=[
        Column("NAME", lambda destination: destination.name),
        Column("SERVICE", lambda destination: destination.service),
        Column("LAST SENT", lambda destination: format_age(destination.last_sent_at_ms, now_ms())),
        Column("STATE", _describe_state),
        Column("AGE", lambda destination: format_age(destination.created_at_ms, now_ms()), wide=True),
        Column("IMAGE NOTICES", lambda destination: "daily" if destination.image_updates else "off", wide=True),
    ],
)
