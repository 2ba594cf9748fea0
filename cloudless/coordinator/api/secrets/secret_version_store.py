"""Store and delete the versions of secrets and configuration files.

A new version is written first and is then rolled out in batches to the workloads that use it. If the rollout is
interrupted, retrying the request or setting the same value again continues with the remaining workloads. To change
several related values together, set them without a rollout and then restart the workload once.
"""

from __future__ import annotations

import hmac
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from typing import Any

from cloudless.coordinator.api.state_access import StateAccess, WriteDecision, check_revision
from cloudless.coordinator.api.workload_admission import authorize_change, build_write
from cloudless.coordinator.identity.caller import current_actor
from cloudless.core.keys import Kind
from cloudless.core.manifest import DEFAULT_NAMESPACE
from cloudless.core.model import ConfigRecord, SecretRecord, SecretVersion
from cloudless.core.name_patterns import NAME_PATTERN
from cloudless.core.network.basic_auth import check_login_secret
from cloudless.core.orchestration import SpecChange
from cloudless.core.plan import Change, Precondition, PutRecord
from cloudless.core.secrets import (
    LIMITS,
    StoredSecret,
    add_version,
    find_outdated,
    find_secret,
    find_uses,
    key_of,
    plan_version_change,
    require_readable,
    require_valid_name,
)
from cloudless.core.secrets.page_configs import check_page_config
from cloudless.core.state import View, Workload
from cloudless.errors import Conflict, FieldViolation, InvalidSpec, NotFound
from cloudless.rpc.codec import encode_record
from cloudless.rpc.v1.common_pb2 import WriteOptions
from cloudless.rpc.v1.secret_pb2 import SetConfigRequest, SetSecretRequest

NEXT_VERSION = SecretVersion(number=-1, sealed=b"", sealed_with="")
"""Placeholder for a new version that no workload uses yet."""
ROLLOUT_BATCH_SIZE = 20
ROLLOUT_BATCH_BYTES_MAX = 600_000
"""Maximum encoded size of the workloads in one rollout batch, so that the batch fits in one transaction."""


@dataclass(frozen=True, slots=True)
class SetValueResult:
    """The result of setting a secret or configuration file.

    `revision` is 0 if further writes followed. `workloads` lists the workloads whose tasks are being replaced.
    `outdated` lists the workloads that keep an older version because the request disabled the rollout.
    """

    revision: int
    version: int
    created: bool
    workloads: list[str]
    outdated: list[str]
    pending: bool


Ref = tuple[str, str]
"""The namespace and name of a secret or configuration file."""
Request = SetSecretRequest | SetConfigRequest


class VersionedValues:
    """Store and roll out the versions of either secrets or configuration files, depending on `kind`.

    `encrypt(value, namespace, name, number)` returns the bytes to store and the name of the key. `decrypt` returns the
    original value. `check_prerequisites` raises Conflict if the cluster cannot store values of this kind.
    """

    def __init__(
        self,
        access: StateAccess,
        kind: Kind,
        encrypt: Callable[[bytes, str, str, int], tuple[bytes, str]],
        decrypt: Callable[[SecretRecord, SecretVersion], bytes],
        check_prerequisites: Callable[[View], None] = lambda view: None,
    ) -> None:
        self._access = access
        self._kind = kind
        self._kind_name = kind.value
        self._encrypt = encrypt
        self._decrypt = decrypt
        self._check_prerequisites = check_prerequisites

    def parse_ref(self, namespace: str, name: str) -> Ref:
        """Validate the namespace and name of a secret or config, and return them as a tuple. An empty namespace is
        replaced by the default namespace.

        Raises InvalidSpec.
        """
        namespace = namespace or DEFAULT_NAMESPACE
        if not NAME_PATTERN.fullmatch(namespace):
            raise InvalidSpec(
                [FieldViolation("namespace", "must be 1 to 63 characters long and contain only a-z, 0-9, '-' and '.'")]
            )
        require_valid_name(name)
        return namespace, name

    async def set(self, ref: Ref, request: Request, content: bytes, context: Any) -> SetValueResult:
        """Store a new version of a secret or config, and update the workloads that use it.

        No version is created if the latest version already has this value. `content` is used to detect a reused request
        ID.
        """
        namespace, name = ref
        value, options = bytes(request.value), request.options
        self._check_value(value)

        def decide(view: View) -> WriteDecision:
            if request.if_absent and self._find(view, ref) is not None:
                subject = f"{self._kind_name} {name}"
                raise Conflict(f"cannot create {subject}, because it already exists in namespace {namespace}")
            from_compose = isinstance(request, SetSecretRequest) and request.from_compose
            return self.decide_set(view, ref, value, options, from_compose=from_compose, pending=request.pending)

        written = await self._access.write(options, content, decide, context)
        changed = [] if request.no_rollout else await self._roll_out(ref, context)
        outdated = find_outdated(self._access.view, namespace, name, kind=self._kind) if request.no_rollout else []
        return SetValueResult(
            revision=0 if changed else written.revision,
            version=written.answer["version"],
            created=written.answer["created"],
            workloads=changed,
            outdated=[workload.record.name for workload in outdated],
            pending=written.answer.get("pending", False),
        )

    def decide_set(
        self,
        view: View,
        ref: Ref,
        value: bytes,
        options: WriteOptions,
        *,
        from_compose: bool = False,
        pending: bool = False,
    ) -> WriteDecision:
        """Authorize a new value, and return the change that stores it. No workload is updated."""
        namespace, name = ref
        self._check_prerequisites(view)
        if self._kind is Kind.SECRET:
            check_login_secret(view, namespace, name, value)
        else:
            check_page_config(view, namespace, name, value)
        require_readable(view, namespace, name, self._kind)
        existing = self._find(view, ref)
        check_revision(existing.mod_revision if existing else 0, options, f"{self._kind_name} {name}")
        unchanged = existing is not None and self._has_value(existing, value)
        for workload in find_outdated(view, namespace, name, 0 if unchanged else NEXT_VERSION.number, self._kind):
            self._require_allowed(view, workload, name)
        if existing is not None and unchanged:
            return WriteDecision(None, {"version": existing.newest.number, "created": False})
        return self._decide_version(
            view, existing, ref, value, from_compose=from_compose, pending=pending and existing is not None
        )

    async def delete(self, ref: Ref, options: WriteOptions, content: bytes, context: Any) -> int:
        """Delete all versions of a secret or config, and return the store revision of the deletion.

        Raises Conflict if the value is still in use.
        """
        namespace, name = ref

        def decide(view: View) -> WriteDecision:
            require_readable(view, namespace, name, self._kind)
            existing = self.get(view, ref)
            check_revision(existing.mod_revision, options, f"{self._kind_name} {name}")
            if users := find_uses(view, namespace, name, self._kind).users:
                more = f" and {len(users) - 3} more" if len(users) > 3 else ""
                field = "`files` or `errorPage`" if self._kind is Kind.CONFIG else "`secrets` or `basicAuth`"
                raise Conflict(
                    f"{self._kind_name} {name} is in use by {', '.join(users[:3])}{more}",
                    hint=f"remove the references to this {self._kind_name} from the workloads ({field} field), "
                    "then wait for the rollout to finish",
                )
            store_key = key_of(self._kind, namespace, name)
            change = Change(
                puts=(self._event("Deleted", ref, "deleted"),),
                deletes=(store_key,),
                preconditions=(Precondition(store_key, existing.mod_revision),),
                reason=f"delete {self._kind_name} {namespace}/{name}",
            )
            return WriteDecision(change, {})

        return (await self._access.write(options, content, decide, context, allow_low_space=True)).revision

    def get(self, view: View, ref: Ref) -> StoredSecret:
        """Return the stored secret or configuration file, or raise NotFound."""
        stored = self._find(view, ref)
        if stored is None:
            namespace, name = ref
            hint = f"run `cloudless {self._kind_name} list -n {namespace}` to see the available names"
            raise NotFound(f"{self._kind_name} {name} does not exist in namespace {namespace}", hint=hint)
        return stored

    def compare(self, view: View, ref: Ref, value: bytes) -> bool:
        """Return whether the latest version of a secret or config equals `value`.

        Raises NotFound if nothing is stored under `ref`, and Denied if the caller would not be allowed to call `set`.
        """
        namespace, name = ref
        stored = self.get(view, ref)
        for workload in find_outdated(view, namespace, name, NEXT_VERSION.number, self._kind):
            self._require_allowed(view, workload, name)
        return self._has_value(stored, value)

    def _has_value(self, stored: StoredSecret, value: bytes) -> bool:
        return hmac.compare_digest(self._decrypt(stored.record, stored.newest), value)

    def _find(self, view: View, ref: Ref) -> StoredSecret | None:
        return find_secret(view, *ref, self._kind)

    def _check_value(self, value: bytes) -> None:
        limit = LIMITS[self._kind].value_bytes_max
        if not value:
            raise InvalidSpec(
                [FieldViolation("value", f"must not be empty; a {self._kind_name} must contain at least 1 byte")]
            )
        if len(value) > limit:
            raise InvalidSpec(
                [FieldViolation("value", f"must be at most {limit} bytes long, but has {len(value)} bytes")]
            )

    def _decide_version(
        self, view: View, existing: StoredSecret | None, ref: Ref, value: bytes, *, from_compose: bool, pending: bool
    ) -> WriteDecision:
        namespace, name = ref
        replaced = existing.newest if existing is not None and from_compose else None
        uses = find_uses(view, namespace, name, self._kind)
        record_class = ConfigRecord if self._kind is Kind.CONFIG else SecretRecord
        record = existing.record if existing is not None else record_class(namespace=namespace, name=name)
        # Never reuse a version number that is still referenced, even if that version has been deleted.
        number = 1 + max((*(entry.number for entry in record.versions), *uses.needed, *uses.wished), default=0)
        encrypted, key_name = self._encrypt(value, namespace, name, number)
        version = SecretVersion(
            number=number,
            sealed=encrypted,
            sealed_with=key_name,
            created_at_ms=self._access.clock.wall_ms(),
            created_by=current_actor(),
            id=self._access.ids.new(),
            restorable_from=(replaced.restorable_from or replaced.number) if replaced is not None else 0,
            pending=pending,
        )
        store_key = key_of(self._kind, namespace, name)
        message = f"version {number}{', pending until its release' if pending else ''}"
        change = Change(
            puts=(
                PutRecord(store_key, add_version(view, record, version, uses.needed, uses.wished, self._kind)),
                self._event("Set", ref, message),
            ),
            preconditions=(Precondition(store_key, existing.mod_revision if existing else 0),),
            reason=f"{self._kind_name} {namespace}/{name}: {message}",
        )
        return WriteDecision(change, {"version": number, "created": True, "pending": pending})

    def _event(self, action: str, ref: Ref, message: str) -> PutRecord:
        return self._access.event(f"{self._kind_name.capitalize()}{action}", "/".join((self._kind_name, *ref)), message)

    async def _roll_out(self, ref: Ref, context: Any) -> list[str]:
        """Update workloads to the latest version of a secret or config. Return the names of the updated workloads."""
        updated: dict[str, None] = {}

        def decide(view: View) -> WriteDecision:
            stored, outdated = self._find(view, ref), find_outdated(view, *ref, kind=self._kind)
            if stored is None or not outdated:
                return WriteDecision(None, {"workloads": []})
            return self._decide_rollout(view, stored, outdated[:ROLLOUT_BATCH_SIZE])

        while find_outdated(self._access.view, *ref, kind=self._kind):
            written = await self._access.write(WriteOptions(), self._kind_name.encode(), decide, context)
            updated |= dict.fromkeys(written.answer["workloads"])
        return sorted(updated)

    def _decide_rollout(self, view: View, stored: StoredSecret, outdated: Iterable[Workload]) -> WriteDecision:
        updates: list[SpecChange] = []
        events: list[PutRecord] = []
        size = 0
        name, version = stored.record.name, stored.newest
        message = f"updated the workload to use version {version.number} of {self._kind_name} {name}"
        for workload in outdated:
            self._require_allowed(view, workload, name)
            record = workload.record
            changed = plan_version_change(view, record, name, version, self._access.clock.wall_ms(), self._kind)
            size += sum(len(encode_record(item)) for item in (changed.record, *(put.record for put in changed.puts)))
            if updates and size > ROLLOUT_BATCH_BYTES_MAX:
                break
            updates.append(changed)
            events.append(self._access.event("WorkloadApplied", f"workload/{record.namespace}/{record.name}", message))
        names = [update.record.name for update in updates]
        return WriteDecision(build_write(view, updates, events, message), {"workloads": names})

    def _require_allowed(self, view: View, workload: Workload, name: str) -> None:
        """Raise Denied if the caller may not update the workload to a new version of the secret or config."""
        after = plan_version_change(view, workload.record, name, NEXT_VERSION, 0, self._kind).record
        authorize_change(view, workload.record, after)
