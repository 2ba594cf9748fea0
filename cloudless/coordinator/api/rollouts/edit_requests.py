"""Validate an EditWorkloadRequest, and convert it to a `WorkloadEdit`."""

from __future__ import annotations

from collections.abc import Callable
from typing import TypeVar

from cloudless.adapters.yaml_documents import TEXT_BYTES_MAX
from cloudless.core.compose.edited_settings import WorkloadEdit
from cloudless.core.model import RouteTls
from cloudless.core.network.external_access.route_edits import RouteAction, RouteEdit
from cloudless.core.text.urls import parse_path, parse_route_host
from cloudless.errors import FieldViolation, InvalidSpec, TooLarge
from cloudless.rpc.v1 import edit_pb2 as pb

VARIABLES_MAX = 5_000
"""The number of variables in one request. It limits the time that the validation blocks the event loop."""
_T = TypeVar("_T")
_Choice = TypeVar("_Choice", RouteAction, RouteTls)


def parse_edit(request: pb.EditWorkloadRequest) -> WorkloadEdit:
    if request.ByteSize() > TEXT_BYTES_MAX or len(request.set_env) + len(request.remove_env) > VARIABLES_MAX:
        raise TooLarge(f"an edit can contain at most {VARIABLES_MAX} variables and {TEXT_BYTES_MAX} bytes")
    if any(name in request.set_env for name in request.remove_env):
        raise InvalidSpec([FieldViolation("remove_env", "must not contain a variable that is also in `set_env`")])
    edit = WorkloadEdit(
        set_env=dict(request.set_env),
        remove_env=frozenset(request.remove_env),
        image=request.image if request.HasField("image") else None,
        replicas=request.replicas if request.HasField("replicas") else None,
        route=_parse_route(request.route) if request.HasField("route") else None,
    )
    if request.HasField("running") and (edit != WorkloadEdit() or request.update_source):
        raise InvalidSpec([FieldViolation("running", "cannot be combined with other changes")])
    if edit.route and edit != WorkloadEdit(route=edit.route):
        raise InvalidSpec([FieldViolation("route", "cannot be combined with other changes")])
    if request.update_source and (edit.image is not None or edit.replicas is not None):
        raise InvalidSpec([FieldViolation("update_source", "applies only to variables and routes")])
    return edit


def _parse_route(route: pb.RouteEdit) -> RouteEdit:
    action = _parse_choice("action", RouteAction, route.action)
    return RouteEdit(
        action=action,
        host=_parse_field("host", parse_route_host, route.host),
        path=_parse_field("path", parse_path, route.path or "/"),
        port="" if action is RouteAction.REMOVE else _parse_field("port", _parse_port, route.port),
        tls=_parse_choice("tls", RouteTls, route.tls or "AUTO"),
    )


def _parse_port(text: str) -> int | str:
    if not text or (text.isdecimal() and (len(text) > 5 or not 0 < int(text) < 65536)):
        raise ValueError("must be a number from 1 to 65535, or the name of a declared port")
    return int(text) if text.isdecimal() else text


def _parse_choice(name: str, choices: type[_Choice], text: str) -> _Choice:
    if text not in choices.__members__:
        raise InvalidSpec([FieldViolation(f"route.{name}", f"must be one of {', '.join(choices.__members__)}")])
    return choices[text]


def _parse_field(name: str, parse: Callable[[str], _T], text: str) -> _T:
    try:
        return parse(text)
    except ValueError as error:
        raise InvalidSpec([FieldViolation(f"route.{name}", str(error))]) from error
