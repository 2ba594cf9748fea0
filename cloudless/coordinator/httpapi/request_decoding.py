"""Build a protobuf request message from the path, query, headers and body of an HTTP request.

::

    path               the fields named in `{}`
    query              fields in camelCase or with their proto names; lists as repeated parameters, maps as `key=value`;
                       read options: consistency=linearizable|bounded|stale, maxStalenessS, minRevision
    Idempotency-Key    options.requestId
    If-Match           options.ifRevision
    Last-Event-ID      the position at which a watch resumes
    Request-Timeout    the timeout of the call in seconds
    body               a JSON object with the remaining fields, or the raw text of one field, such as a manifest

Every validation error is reported. Unknown parameters are rejected instead of ignored, because a misspelled parameter
would silently change the meaning of the request.
"""

from __future__ import annotations

import asyncio
import re
from collections.abc import Iterator, Mapping
from typing import Any
from urllib.parse import parse_qsl

from google.protobuf import message_factory
from google.protobuf.descriptor import Descriptor, FieldDescriptor
from google.protobuf.message import Message

from cloudless.adapters.http.messages import HttpRequest
from cloudless.coordinator.httpapi.routes import Route
from cloudless.core.text.encodings import decode_text
from cloudless.errors import FieldViolation, InvalidSpec
from cloudless.rpc.json_request import fill, find_field, is_map, load_object, parse_parameter

READ, OPTIONS = "read", "options"
IDEMPOTENCY_KEY, IF_MATCH = "idempotency-key", "if-match"
LAST_EVENT_ID, REQUEST_TIMEOUT = "last-event-id", "request-timeout"
PARAMETERS_MAX = 500
TIMEOUT_MIN_S, TIMEOUT_MAX_S = 0.05, 600.0
SMALL_BYTES_MAX = 32 << 10
"""Larger bodies are parsed in a thread, one at a time, because a megabyte of JSON can take a second to parse."""
# Also accept generic content types: none, binary data, and the default of `curl -d`.
_TYPES_OF_JSON = {"", "application/json", "application/octet-stream", "application/x-www-form-urlencoded"}
_TYPES_OF_TEXT = {
    *_TYPES_OF_JSON,
    "application/yaml",
    "application/x-yaml",
    "text/yaml",
    "text/x-yaml",
    "text/plain",
}
_REVISION = re.compile(r'(?:W/)?"?([0-9]{1,18})"?')


async def build_request(
    route: Route, variables: Mapping[str, str], http_request: HttpRequest, reading: asyncio.Lock
) -> Message:
    """Convert an HTTP request to the protobuf request message of the matching gRPC method.

    The `reading` lock is held while a large body is parsed. Raises InvalidSpec or TooLarge.
    """
    message: Message = message_factory.GetMessageClass(route.method.input_type)()
    values = dict(_values_outside_body(route, variables, http_request))
    if route.line.raw:
        values[route.line.raw] = await _read_text(http_request)
    elif route.in_query:
        _require_no_body(http_request)
    else:
        _require_type(http_request, _TYPES_OF_JSON)
        body = await http_request.read()
        if len(body) > SMALL_BYTES_MAX:
            async with reading:
                await asyncio.to_thread(_fill_from_body, message, route, body)
        else:
            _fill_from_body(message, route, body)
    fill(message, {**route.line.fixed, **values, **_options(route, http_request, message)})
    return message


def read_timeout(http_request: HttpRequest) -> float | None:
    """Return the Request-Timeout header in seconds, or None if it is absent. Raises InvalidSpec."""
    text = http_request.headers.get(REQUEST_TIMEOUT)
    if text is None:
        return None
    if not re.fullmatch(r"[0-9]{1,4}(\.[0-9]{1,6})?", text) or not TIMEOUT_MIN_S <= float(text) <= TIMEOUT_MAX_S:
        message = f"must be a number of seconds from {TIMEOUT_MIN_S:g} to {TIMEOUT_MAX_S:g}"
        raise InvalidSpec([FieldViolation("Request-Timeout", message)])
    return float(text)


def query_fields(route: Route) -> dict[str, FieldDescriptor]:
    """Return the request fields that may be sent as query parameters, keyed by JSON name. The read options are
    included.
    """
    if not route.in_query:
        return {}
    excluded = {*route.variables, *route.line.fixed, route.line.raw, READ, OPTIONS}
    fields = [field for field in route.method.input_type.fields if field.name not in excluded and _fits_in_query(field)]
    return {field.json_name: field for field in (*fields, *_read_options(route.method.input_type))}


def body_fields(route: Route) -> list[FieldDescriptor]:
    """Return the fields that are allowed in a JSON body."""
    if route.in_query:
        return []
    path_fields = {*route.variables, *route.line.fixed}
    return [field for field in route.method.input_type.fields if field.name not in path_fields]


def _read_options(request: Descriptor) -> list[FieldDescriptor]:
    read: Any = request.fields_by_name.get(READ)
    return list(read.message_type.fields) if read is not None else []


def _fits_in_query(field: FieldDescriptor) -> bool:
    return field.message_type is None or is_map(field)


def _values_outside_body(
    route: Route, variables: Mapping[str, str], http_request: HttpRequest
) -> Iterator[tuple[str, Any]]:
    """Yield field values from the path, the query and the Last-Event-ID header.

    Raises InvalidSpec with all validation errors.
    """
    problems: list[FieldViolation] = []
    allowed = query_fields(route)
    read_options = {field.full_name for field in _read_options(route.method.input_type)}
    texts = {name: [text] for name, text in variables.items()}
    fields = {name: route.method.input_type.fields_by_name[name] for name in variables}
    for name, text in _parse_query(http_request.query):
        field = allowed.get(name) or next((candidate for candidate in allowed.values() if candidate.name == name), None)
        if field is None:
            problems.append(FieldViolation(name[:60], _explain_unknown_parameter(route, name)))
            continue
        fields[field.json_name] = field
        texts.setdefault(field.json_name, []).append(text)
    read: dict[str, Any] = {}
    for name, field in fields.items():
        try:
            value = parse_parameter(field, texts[name])
        except ValueError as error:
            problems.append(FieldViolation(name, str(error)))
            continue
        if field.full_name in read_options:
            read[field.json_name] = value
        elif field.json_name != find_resume_field(route):
            yield field.json_name, value
    if problems:
        raise InvalidSpec(problems)
    yield from _resume(route, http_request, texts)
    if read:
        yield READ, read


def find_resume_field(route: Route) -> str:
    """Return the JSON name of the request field that specifies where a watch stream resumes. Return an empty string if
    the route has no such field.
    """
    name = route.line.resume[0]
    return str(route.method.input_type.fields_by_name[name].json_name) if name else ""


def _resume(route: Route, http_request: HttpRequest, texts: Mapping[str, list[str]]) -> Iterator[tuple[str, Any]]:
    """Yield the name and value of the request field that specifies where a watch stream resumes. The stream resumes
    after the event in the Last-Event-ID header. The Last-Event-ID header overrides the query parameter.
    """
    name, last = find_resume_field(route), http_request.headers.get(LAST_EVENT_ID, "")
    if name and last:
        if not re.fullmatch(r"[0-9]{1,18}", last):
            raise InvalidSpec(
                [FieldViolation("Last-Event-ID", "must be the ID of an event that this watch stream sent earlier")]
            )
        yield name, int(last) + route.line.resume[1]
    elif name in texts:
        yield name, texts[name][0]


def _explain_unknown_parameter(route: Route, name: str) -> str:
    if not route.in_query and find_field(route.method.input_type, name) is not None:
        return "must be sent in the request body, not as a query parameter"
    if name in (*route.variables, *route.line.fixed):
        return "must not be set, because the URL path already specifies it"
    return f"unknown query parameter for the endpoint `{route.verb} {route.path}`"


def _parse_query(query: str) -> list[tuple[str, str]]:
    try:
        return parse_qsl(query, keep_blank_values=True, errors="strict", max_num_fields=PARAMETERS_MAX)
    except (ValueError, UnicodeDecodeError) as error:
        text = f"must have at most {PARAMETERS_MAX} parameters, encoded in UTF-8"
        raise InvalidSpec([FieldViolation("query", text)]) from error


def _fill_from_body(message: Message, route: Route, body: bytes) -> None:
    values = load_object(body)
    path_fields = (*route.variables, *route.line.fixed)
    problems = []
    for name in values:
        field = find_field(message.DESCRIPTOR, name)
        if field is not None and field.name in path_fields:
            problems.append(FieldViolation(name, "must not be set, because the URL path already specifies it"))
    if problems:
        raise InvalidSpec(problems)
    fill(message, values)


async def _read_text(http_request: HttpRequest) -> str:
    _require_type(http_request, _TYPES_OF_TEXT)
    try:
        return decode_text(await http_request.read())
    except ValueError as error:
        raise InvalidSpec([FieldViolation("body", str(error))]) from error


def _require_type(http_request: HttpRequest, accepted: set[str]) -> None:
    content_type = http_request.headers.get("content-type", "").partition(";")[0].strip().lower()
    if content_type not in accepted and not content_type.endswith("+json"):
        expected = ", ".join(sorted(accepted - {""}))
        raise InvalidSpec([FieldViolation("Content-Type", f"must be one of {expected}, not {content_type[:60]}")])


def _require_no_body(http_request: HttpRequest) -> None:
    if (
        http_request.headers.get("content-length", "0").strip() not in ("", "0")
        or "transfer-encoding" in http_request.headers
    ):
        raise InvalidSpec([FieldViolation("body", "must be empty for this endpoint; use query parameters instead")])


def _options(route: Route, http_request: HttpRequest, message: Message) -> dict[str, Any]:
    """Return the write options from the Idempotency-Key and If-Match headers.

    Raises InvalidSpec if the headers contradict the options in the body.
    """
    request_id, match = http_request.headers.get(IDEMPOTENCY_KEY, "").strip('"'), http_request.headers.get(IF_MATCH, "")
    if match and not route.conditional:
        raise InvalidSpec(
            [FieldViolation("If-Match", f"`{route.verb} {route.path}` requests do not support the If-Match header")]
        )
    if not route.accepts_request_id:
        if request_id and route.verb not in ("GET", "HEAD"):
            raise InvalidSpec(
                [
                    FieldViolation(
                        "Idempotency-Key",
                        f"`{route.verb} {route.path}` requests do not support the Idempotency-Key header",
                    )
                ]
            )
        return {}
    body_options: Any = getattr(message, OPTIONS)
    revision_match = _REVISION.fullmatch(match) if match else None
    if match and revision_match is None:
        raise InvalidSpec(
            [
                FieldViolation(
                    "If-Match", 'must be the object\'s revision as returned in the ETag header, for example "123"'
                )
            ]
        )
    revision = int(revision_match[1]) if revision_match else body_options.if_revision
    if (request_id and body_options.request_id not in ("", request_id)) or body_options.if_revision not in (
        0,
        revision,
    ):
        raise InvalidSpec(
            [FieldViolation(OPTIONS, "must match the values in the Idempotency-Key and If-Match headers")]
        )
    options = {"requestId": request_id, "ifRevision": revision}
    return {OPTIONS: {name: value for name, value in options.items() if value}} if any(options.values()) else {}
