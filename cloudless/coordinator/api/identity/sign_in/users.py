"""The SignInService handlers that grant roles to users and OIDC accounts."""

from __future__ import annotations

from typing import Any

from cloudless.coordinator.api.handler_context import HandlerContext
from cloudless.coordinator.api.identity.requested_grants import read_grant
from cloudless.coordinator.api.secrets.secret_store_preconditions import require_encryption
from cloudless.coordinator.api.state_access import WriteDecision, check_revision, serialize_request, with_puts
from cloudless.coordinator.identity.caller import current_actor
from cloudless.core.identity.oidc_accounts import (
    get_account,
    list_accounts,
    plan_account_assignment,
    plan_account_deletion,
)
from cloudless.core.identity.users import (
    Grant,
    get_user,
    plan_role_change,
    plan_user,
    require_user_unchanged,
)
from cloudless.core.plan import Change, merge_changes
from cloudless.core.state import View
from cloudless.errors import FieldViolation, InvalidSpec
from cloudless.rpc import codec
from cloudless.rpc.v1 import objects_pb2
from cloudless.rpc.v1 import sign_in_pb2 as pb


class UserHandlers:
    """Handle the RPCs for roles and OIDC accounts."""

    def __init__(self, context: HandlerContext) -> None:
        self._access = context.access

    async def GrantRole(self, request: pb.GrantRoleRequest, context: Any) -> pb.GrantRoleResponse:
        name = request.name

        def decide(view: View) -> WriteDecision:
            grant = read_grant(view, name, request, self._access.clock.wall_ms())
            require_encryption(view, "role changes")
            check_revision(require_user_unchanged(view, name).mod_revision, request.options, f"user {name}")
            if request.account_id:
                return WriteDecision(self._plan_assignment(view, request.account_id, name, grant), {})
            if grant is None:
                raise InvalidSpec([FieldViolation("role", "must be viewer, operator or admin")])
            change = plan_role_change(view, name, grant, self._access.clock.wall_ms())
            event = self._access.event("RoleGranted", f"person/{name}", str(grant))
            return WriteDecision(with_puts(change, event) if change else None, {})

        content = serialize_request(request)
        written = await self._access.write(request.options, content, decide, context, allow_low_space=True)
        return pb.GrantRoleResponse(header=self._access.header(written.revision))

    def _plan_assignment(self, view: View, account_id: str, name: str, grant: Grant | None) -> Change:
        if grant is None:
            user, change = get_user(view, name), Change(preconditions=(require_user_unchanged(view, name),))
        else:
            user, change = plan_user(view, name, grant, current_actor(), self._access.clock.wall_ms())
        change = merge_changes(change, plan_account_assignment(view, account_id, user))
        message = f"OIDC account {account_id} signs in as {Grant.of(user)}"
        return with_puts(change, self._access.event("RoleGranted", f"person/{name}", message))

    async def ListOidcAccounts(self, request: pb.ListOidcAccountsRequest, context: Any) -> pb.ListOidcAccountsResponse:
        view = await self._access.read_view(request.read, context)
        accounts = [codec.to_message(account, objects_pb2.OidcAccount) for account in list_accounts(view)]
        return pb.ListOidcAccountsResponse(header=self._access.header(), accounts=accounts)

    async def DeleteOidcAccount(
        self, request: pb.DeleteOidcAccountRequest, context: Any
    ) -> pb.DeleteOidcAccountResponse:
        def decide(view: View) -> WriteDecision:
            account = get_account(view, request.id)
            subject = f"person/{account.user}" if account.user else "cluster"
            revocation = plan_account_deletion(view, account, self._access.clock.wall_ms())
            message = revocation.describe(f"deleted OIDC account {account.id}")
            event = self._access.event("OidcAccountDeleted", subject, message)
            return WriteDecision(with_puts(revocation.change, event), {})

        content = serialize_request(request)
        written = await self._access.write(request.options, content, decide, context, allow_low_space=True)
        return pb.DeleteOidcAccountResponse(header=self._access.header(written.revision))
