"""RegistryService handlers that set, list and delete registry logins.

Like secret values, passwords never appear in a response or in a stored request record.
"""

from __future__ import annotations

import re
from typing import Any

from cloudless.coordinator.api.secrets.secret_store_preconditions import require_encryption
from cloudless.coordinator.api.state_access import StateAccess, WriteDecision, check_revision, serialize_request
from cloudless.coordinator.identity.caller import current_actor, may_see, require_allowed
from cloudless.coordinator.identity.certificate_issuer import Issuer
from cloudless.core import keys
from cloudless.core.identity.authorization import Allowed, Caller, Forbidden
from cloudless.core.model import RegistryLogin, Role, SecretVersion
from cloudless.core.name_patterns import NAME_PATTERN
from cloudless.core.plan import Change, Precondition, PutRecord
from cloudless.core.registry_logins import (
    LOGINS_MAX,
    PASSWORD_BYTES_MAX,
    StoredLogin,
    encryption_label,
    find_login,
    list_logins,
    parse_registry,
    with_reencrypted_password,
)
from cloudless.core.state import View
from cloudless.core.text.control_characters import escape_controls
from cloudless.errors import Conflict, FieldViolation, InvalidSpec, NotFound
from cloudless.observability.secret_filter import register_secret
from cloudless.rpc.v1 import secret_pb2 as pb

USERNAME_LENGTH_MAX = 255
_HELPER = re.compile(r"[a-z0-9][a-z0-9-]{0,62}")


class RegistryLoginHandlers:
    """Handle the RPCs of RegistryService."""

    def __init__(self, access: StateAccess, issuer: Issuer) -> None:
        self._access = access
        self._issuer = issuer

    async def SetRegistryLogin(self, request: pb.SetRegistryLoginRequest, context: Any) -> pb.SetRegistryLoginResponse:
        registry, namespace = parse_registry(request.registry), _parse_namespace(request.namespace)
        _check_login(request)
        if request.helper:
            require_allowed(_authorize_credential_helper)
        register_secret(request.password)

        def decide(view: View) -> WriteDecision:
            require_encryption(view, "registry credentials")
            existing = find_login(view, namespace, registry)
            check_revision(
                existing.mod_revision if existing else 0, request.options, f"the credential entry for {registry}"
            )
            if existing is None and sum(1 for _ in list_logins(view)) >= LOGINS_MAX:
                raise Conflict(
                    f"the cluster has reached its limit of {LOGINS_MAX} stored registry credentials",
                    hint="run `cloudless registry list`, then remove unused credentials with `cloudless "
                    "registry logout`",
                )
            return self._decide_login(request, registry, namespace, existing)

        without_password = pb.SetRegistryLoginRequest()
        without_password.CopyFrom(request)
        without_password.ClearField("password")
        written = await self._access.write(request.options, serialize_request(without_password), decide, context)
        return pb.SetRegistryLoginResponse(header=self._access.header(written.revision), registry=registry)

    def _decide_login(
        self, request: pb.SetRegistryLoginRequest, registry: str, namespace: str, existing: StoredLogin | None
    ) -> WriteDecision:
        key = self._issuer.get_cluster_key()
        password = SecretVersion(
            number=existing.record.password.number + 1 if existing is not None else 1,
            sealed=b"",
            sealed_with=key.name,
            created_at_ms=self._access.clock.wall_ms(),
            created_by=current_actor(),
            id=self._access.ids.new(),
        )
        login = RegistryLogin(
            namespace=namespace,
            registry=registry,
            username=request.username,
            helper=request.helper,
            password=password,
        )
        login = with_reencrypted_password(
            login, key.encrypt(request.password.encode(), encryption_label(login)), key.name
        )
        store_key = keys.registry_login(namespace, registry)
        message = f"logs in with docker-credential-{login.helper}" if login.helper else f"logs in as {login.username}"
        change = Change(
            puts=(PutRecord(store_key, login), self._event("RegistryLoginSet", registry, namespace, message)),
            preconditions=(Precondition(store_key, existing.mod_revision if existing else 0),),
            reason=f"set the credentials for registry {registry}",
        )
        return WriteDecision(change, {})

    def _event(self, kind: str, registry: str, namespace: str, message: str) -> PutRecord:
        scope = f" for namespace {namespace}" if namespace else ""
        return self._access.event(kind, f"registry/{registry}", message + scope)

    async def ListRegistryLogins(
        self, request: pb.ListRegistryLoginsRequest, context: Any
    ) -> pb.ListRegistryLoginsResponse:
        view = await self._access.read_view(request.read, context)
        applicable = list_logins(view, request.namespace)
        visible = (stored for stored in applicable if not stored.record.namespace or may_see(stored.record.namespace))
        logins = [_to_message(stored) for stored in visible]
        return pb.ListRegistryLoginsResponse(header=self._access.header(), logins=logins)

    async def DeleteRegistryLogin(
        self, request: pb.DeleteRegistryLoginRequest, context: Any
    ) -> pb.DeleteRegistryLoginResponse:
        registry, namespace = parse_registry(request.registry), _parse_namespace(request.namespace)

        def decide(view: View) -> WriteDecision:
            existing = find_login(view, namespace, registry)
            if existing is None:
                scope = f"in namespace {namespace}" if namespace else "at cluster scope"
                raise NotFound(
                    f"no credentials for registry {registry} are stored {scope}",
                    hint="run `cloudless registry list` to see the stored credentials",
                )
            check_revision(existing.mod_revision, request.options, f"the credential entry for {registry}")
            store_key = keys.registry_login(namespace, registry)
            change = Change(
                puts=(self._event("RegistryLoginDeleted", registry, namespace, "deleted"),),
                deletes=(store_key,),
                preconditions=(Precondition(store_key, existing.mod_revision),),
                reason=f"delete the credentials for registry {registry}",
            )
            return WriteDecision(change, {})

        written = await self._access.write(
            request.options, serialize_request(request), decide, context, allow_low_space=True
        )
        return pb.DeleteRegistryLoginResponse(header=self._access.header(written.revision))


def _parse_namespace(namespace: str) -> str:
    if namespace and not NAME_PATTERN.fullmatch(namespace):
        raise InvalidSpec(
            [FieldViolation("namespace", "must be 1 to 63 characters long and contain only a-z, 0-9, '-' and '.'")]
        )
    return namespace


def _check_login(request: pb.SetRegistryLoginRequest) -> None:
    """Validate a registry login request, and raise InvalidSpec with all problems found."""
    problems = []
    if request.helper:
        if not _HELPER.fullmatch(request.helper):
            problems.append(
                FieldViolation(
                    "helper",
                    "must be the name of the credential helper without the prefix `docker-credential-`, such "
                    "as ecr-login",
                )
            )
        if request.username or request.password:
            problems.append(
                FieldViolation(
                    "helper",
                    "cannot be combined with a username or password, because the helper provides the credentials",
                )
            )
    else:
        if not request.username or len(request.username) > USERNAME_LENGTH_MAX:
            problems.append(FieldViolation("username", f"must be 1 to {USERNAME_LENGTH_MAX} characters long"))
        elif escape_controls(request.username) != request.username:
            problems.append(FieldViolation("username", "must be one line without control characters"))
        size = len(request.password.encode())
        if not 0 < size <= PASSWORD_BYTES_MAX:
            problems.append(FieldViolation("password", f"must be 1 to {PASSWORD_BYTES_MAX} bytes long, not {size}"))
    if problems:
        raise InvalidSpec(problems)


def _authorize_credential_helper(caller: Caller) -> Allowed | Forbidden:
    if caller.role is Role.ADMIN:
        return Allowed()
    return Forbidden(
        "only admins may configure a credential helper, because the helper is a program that runs on the nodes",
        "log in to the registry with a username and password instead of a credential helper",
    )


def _to_message(stored: StoredLogin) -> pb.RegistryLoginInfo:
    login = stored.record
    return pb.RegistryLoginInfo(
        registry=login.registry,
        namespace=login.namespace,
        username=login.username,
        helper=login.helper,
        updated_at_ms=login.password.created_at_ms,
        updated_by=login.password.created_by,
        revision=stored.mod_revision,
    )
