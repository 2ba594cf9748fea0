"""Read the permissions that a request gives to a user."""

from __future__ import annotations

from dataclasses import replace

from cloudless.coordinator.api.identity.enrollment import parse_role
from cloudless.core.identity.access_expiry import compute_access_end_ms
from cloudless.core.identity.users import Grant, parse_grant
from cloudless.core.state import View
from cloudless.errors import FieldViolation, InvalidSpec
from cloudless.rpc.v1.identity_pb2 import CreateTokenRequest
from cloudless.rpc.v1.sign_in_pb2 import CreateSignInLinkRequest, GrantRoleRequest


def read_access_s(request: CreateTokenRequest | CreateSignInLinkRequest | GrantRoleRequest) -> int | None:
    return request.access_s if request.HasField("access_s") else None


def read_grant(view: View, name: str, request: CreateSignInLinkRequest | GrantRoleRequest, now_ms: int) -> Grant | None:
    """Return None if the request has no role. Raises InvalidSpec, Denied or Conflict."""
    grant, access_s = parse_grant(name, parse_role(request.role), request.namespaces), read_access_s(request)
    if grant is not None:
        return replace(grant, ends_at_ms=compute_access_end_ms(view, name, grant.role, access_s, now_ms))
    if access_s is not None:
        raise InvalidSpec([FieldViolation("role", "is required together with a duration")])
    return None
