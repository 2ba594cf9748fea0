"""Format log records as human-readable text or as JSON lines, with secrets redacted in both formats.

In JSON, `method`, `caller` and `request_id` describe the API call, and `term` and `revision` are the leader's election
term and the etcd revision. `source` is `etcd` for a line of the etcd member, and `repeated` counts suppressed lines.
Invalid settings and Python errors before startup are reported in plain text in both formats.
"""

from __future__ import annotations

import json
import traceback
from collections.abc import Mapping
from datetime import datetime
from typing import Any

from cloudless.core.text.control_characters import NON_JSON_CONTROLS
from cloudless.observability.log_fields import collect_fields
from cloudless.observability.secret_filter import redact_secrets

MESSAGE_LENGTH_MAX = 8_000
EXCEPTION_LENGTH_MAX = 16_000
VALUE_LENGTH_MAX = 500
# Control characters could move the cursor, split a line or reverse the text direction. JSON itself escapes only the
# first 32 code points.
_CONTROL_CHARACTERS = dict.fromkeys((*range(9), *range(11, 32), *NON_JSON_CONTROLS), " ")
_ESCAPED = {code: f"\\u{code:04x}" for code in NON_JSON_CONTROLS}


def format_human_line(record: Mapping[str, Any]) -> str:
    """Format a log record as `time level message`.

    Continuation lines are indented, so that a message cannot forge a separate log line.
    """
    time: datetime = record["time"]
    text = _truncate(_message_with_source(record), MESSAGE_LENGTH_MAX)
    if trace := _exception(record):
        text = f"{text}\n{trace}"
    text = text.translate(_CONTROL_CHARACTERS).rstrip().replace("\n", "\n    ")
    return f"{time:%Y-%m-%d %H:%M:%S}.{time.microsecond // 1000:03} {record['level'].name: <7} {text}\n"


def format_json_line(record: Mapping[str, Any], process: str, node_id: str) -> str:
    """Format a log record as a JSON object. The fields are documented in docs/guides/logs.md."""
    line: dict[str, object] = {
        "time": record["time"].isoformat(timespec="milliseconds"),
        "level": record["level"].name,
        "message": _truncate(_message(record), MESSAGE_LENGTH_MAX),
        "process": process,
        "node_id": node_id,
    }
    line.update((name, _value(value)) for name, value in collect_fields(record["extra"]).items())
    if trace := _exception(record):
        line["exception"] = trace
    return json.dumps(line, ensure_ascii=False).translate(_ESCAPED) + "\n"


def _message(record: Mapping[str, Any]) -> str:
    return redact_secrets(str(record["message"]))


def _message_with_source(record: Mapping[str, Any]) -> str:
    source = record["extra"].get("source")
    return f"{source}: {_message(record)}" if source else _message(record)


def _exception(record: Mapping[str, Any]) -> str:
    exception = record["exception"]
    if exception is None or exception.type is None:
        return ""
    text = "".join(traceback.format_exception(exception.type, exception.value, exception.traceback))
    return _truncate(redact_secrets(text), EXCEPTION_LENGTH_MAX).rstrip()


def _value(value: object) -> object:
    if isinstance(value, bool | int | float):
        return value
    return _truncate(redact_secrets(str(value)), VALUE_LENGTH_MAX)


def _truncate(text: str, length_max: int) -> str:
    return text if len(text) <= length_max else f"{text[:length_max]} … ({len(text) - length_max} more characters)"
