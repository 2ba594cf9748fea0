"""Plan the new versions of a project's secrets and configs, with the checks of SetSecret and SetConfig."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field

from cloudless.coordinator.api.handler_context import HandlerContext
from cloudless.coordinator.api.secrets.configs import ConfigHandlers
from cloudless.coordinator.api.secrets.service import SecretHandlers
from cloudless.coordinator.identity.secret_encryption import decrypt_secret_version
from cloudless.core.compose.plan.observed_state import ObservedProject
from cloudless.core.compose.self_contained.inputs_and_outputs import SourceViolation, SubmittedValue
from cloudless.core.compose.self_contained.stored_source import PLACEHOLDER, restore_secret
from cloudless.core.keys import Kind
from cloudless.core.plan import Change, Precondition, merge_changes
from cloudless.core.redaction import REDACTED
from cloudless.core.secrets import find_secret, key_of, map_users, require_valid_name
from cloudless.core.state import View
from cloudless.errors import Conflict, UserError
from cloudless.rpc.v1.common_pb2 import WriteOptions

PLACEHOLDER_HINT = f"replace {REDACTED} with the real value"


@dataclass(slots=True)
class ValuePlan:
    """`written` contains the kind and name of each secret or config that gets a new version."""

    change: Change = field(default_factory=Change)
    written: list[tuple[str, str]] = field(default_factory=list)
    confirmations: list[str] = field(default_factory=list)
    problems: list[SourceViolation] = field(default_factory=list)


class ValuePlanner:
    def __init__(self, context: HandlerContext) -> None:
        self._issuer = context.issuer
        self._stores = {
            Kind.SECRET: SecretHandlers(context.access, context.issuer).versions,
            Kind.CONFIG: ConfigHandlers(context.access).versions,
        }

    def plan(self, view: View, observed: ObservedProject, values: Sequence[SubmittedValue]) -> ValuePlan:
        plan = ValuePlan()
        for value in values:
            try:
                self._add(plan, view, observed, value)
            except UserError as error:
                path = (f"{value.kind.value}s", value.name)
                plan.problems.append(SourceViolation(error.message, value.place, path, error.hint))
        return plan

    def _add(self, plan: ValuePlan, view: View, observed: ObservedProject, submitted: SubmittedValue) -> None:
        kind, value, ref = submitted.kind, submitted.value, (observed.namespace, submitted.name)
        require_valid_name(submitted.name)
        store, stored, is_secret = self._stores[kind], find_secret(view, *ref, kind), kind is Kind.SECRET
        if stored is not None and is_secret:
            if value != PLACEHOLDER:
                store.compare(view, ref, value)  # A plan reveals whether the value is equal, which needs a permission.
            value = restore_secret(value, decrypt_secret_version(self._issuer, stored.record, stored.newest))
        if PLACEHOLDER in value:
            raise Conflict(f"the value contains {REDACTED}, but no stored secret matches it", hint=PLACEHOLDER_HINT)
        change = store.decide_set(view, ref, value, WriteOptions(), from_compose=is_secret).change
        unchanged = Precondition(key_of(kind, *ref), stored.mod_revision if stored else 0)
        plan.change = merge_changes(plan.change, change or Change(preconditions=(unchanged,)))
        if change is None:
            return
        _require_no_foreign_user(view, observed, submitted)
        plan.written.append((kind.value, submitted.name))
        if stored is not None and is_secret:
            plan.confirmations.append(
                f"secret {submitted.name} (version {stored.newest.number}) would be replaced with a different value"
            )


def _require_no_foreign_user(view: View, observed: ObservedProject, value: SubmittedValue) -> None:
    users = map_users(view, observed.namespace, value.kind).get((observed.namespace, value.name), {})
    if foreign := [workload.record.name for workload in observed.foreign if workload.record.name in users]:
        raise Conflict(
            f"the value cannot be replaced, because workloads outside this project use it: {', '.join(foreign)}",
            hint=f"rename the {value.kind.value}, or set `external: true` to use the stored value",
        )
