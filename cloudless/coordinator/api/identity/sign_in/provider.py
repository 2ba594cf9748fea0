"""The SignInService handlers for the OIDC settings. The client secret is stored encrypted and is never returned."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

from cloudless.adapters.oidc.client import OidcClient
from cloudless.coordinator.api.handler_context import HandlerContext
from cloudless.coordinator.api.secrets.secret_store_preconditions import require_encryption
from cloudless.coordinator.api.state_access import WriteDecision, check_revision, serialize_request
from cloudless.coordinator.identity.secret_encryption import encrypt_private_key
from cloudless.core import keys
from cloudless.core.identity.sessions import find_provider
from cloudless.core.model import OidcProvider
from cloudless.core.network.console.publication import find_console_origin
from cloudless.core.plan import Change, Precondition, PutRecord
from cloudless.core.state import View
from cloudless.errors import FieldViolation, InvalidSpec, Unavailable
from cloudless.observability.secret_filter import register_secret
from cloudless.rpc.v1 import sign_in_pb2 as pb
from cloudless.rpc.v1.common_pb2 import ReadOptions, WriteOptions

CALLBACK_PATH = "/auth/oidc/callback"
FIELD_LENGTH_MAX = 1_024


def find_redirect_uri(view: View) -> str:
    origin = find_console_origin(view)
    return origin + CALLBACK_PATH if origin else ""


class ProviderHandlers:
    """Handle the RPCs that read, set and delete the OIDC settings."""

    def __init__(self, context: HandlerContext) -> None:
        self._access = context.access
        self._issuer = context.issuer
        self._client = OidcClient()

    async def GetOidcProvider(self, request: pb.GetOidcProviderRequest, context: Any) -> pb.GetOidcProviderResponse:
        view = await self._access.read_view(request.read, context)
        response = pb.GetOidcProviderResponse(header=self._access.header(), redirect_uri=find_redirect_uri(view))
        if (provider := find_provider(view)) is not None:
            response.issuer, response.client_id = provider.issuer, provider.client_id
            response.has_client_secret = provider.secret is not None
            response.revision = self._access.replica.machine.mod_revision(keys.OIDC_PROVIDER)
        return response

    async def SetOidcProvider(self, request: pb.SetOidcProviderRequest, context: Any) -> pb.SetOidcProviderResponse:
        _validate(request)
        require_encryption(await self._access.read_view(ReadOptions(), context), "OIDC providers")
        try:
            await self._client.discover(request.issuer)
        except Unavailable as error:
            raise InvalidSpec([FieldViolation("issuer", error.message)]) from error

        def decide(view: View) -> WriteDecision:
            event = self._access.event("OidcProviderSet", "cluster", f"single sign-on uses {request.issuer}")
            change = Change(
                puts=(PutRecord(keys.OIDC_PROVIDER, self._build_provider(view, request)), event),
                preconditions=(self._require_unchanged(request.options),),
                reason="set the OIDC provider",
            )
            return WriteDecision(change, {})

        without_secret = pb.SetOidcProviderRequest(issuer=request.issuer, client_id=request.client_id)
        written = await self._access.write(request.options, serialize_request(without_secret), decide, context)
        return pb.SetOidcProviderResponse(header=self._access.header(written.revision))

    async def DeleteOidcProvider(
        self, request: pb.DeleteOidcProviderRequest, context: Any
    ) -> pb.DeleteOidcProviderResponse:
        def decide(view: View) -> WriteDecision:
            precondition = self._require_unchanged(request.options)
            change = Change(
                puts=(self._access.event("OidcProviderDeleted", "cluster", "single sign-on was disabled"),),
                deletes=(keys.OIDC_PROVIDER,),
                preconditions=(precondition,),
                reason="delete the OIDC provider",
            )
            return WriteDecision(change if precondition.mod_revision else None, {})

        content = serialize_request(request)
        written = await self._access.write(request.options, content, decide, context, allow_low_space=True)
        return pb.DeleteOidcProviderResponse(header=self._access.header(written.revision))

    def _build_provider(self, view: View, request: pb.SetOidcProviderRequest) -> OidcProvider:
        provider, secret = find_provider(view), None
        if provider is None or provider.issuer != request.issuer:
            provider = OidcProvider(uid=self._access.ids.new(), issuer=request.issuer, client_id=request.client_id)
        if request.client_secret:
            register_secret(request.client_secret)
            key = self._issuer.get_cluster_key()
            secret = encrypt_private_key(key, request.client_secret.encode(), keys.OIDC_PROVIDER)
        return replace(provider, client_id=request.client_id, secret=secret)

    def _require_unchanged(self, options: WriteOptions) -> Precondition:
        revision = self._access.replica.machine.mod_revision(keys.OIDC_PROVIDER)
        check_revision(revision, options, "the OIDC configuration")
        return Precondition(keys.OIDC_PROVIDER, revision)


def _validate(request: pb.SetOidcProviderRequest) -> None:
    problems = [FieldViolation(name, "is required") for name in ("issuer", "client_id") if not getattr(request, name)]
    for name in ("issuer", "client_id", "client_secret"):
        value = getattr(request, name)
        if len(value) > FIELD_LENGTH_MAX or not value.isascii() or not value.isprintable():
            problems.append(FieldViolation(name, f"must be at most {FIELD_LENGTH_MAX} printable ASCII characters"))
    if "?" in request.issuer or "#" in request.issuer:
        problems.append(FieldViolation("issuer", "must not contain a query or a fragment"))
    if problems:
        raise InvalidSpec(problems)
