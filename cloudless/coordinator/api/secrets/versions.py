"""Set and delete what is kept in versions: secrets and configuration files.

A new version is written first, then given to the workloads that name it, a few at a time. If that is interrupted, the
same request again, or setting the same value again, goes on with those that are left. Several values that belong
together are set without that, then given to a workload by one restart.
"""

from __future__ import annotations

import hmac
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from typing import Any

from cloudless.coordinator.api.access import Access, Decided, check_revision
from cloudless.coordinator.identity.caller import current_actor, require_allowed
from cloudless.core import keys
from cloudless.core.identity.privileges import judge_change
from cloudless.core.keys import Kind
from cloudless.core.manifest import DEFAULT_NAMESPACE
from cloudless.core.model import ConfigRecord, SecretRecord, SecretVersion, WorkloadRecord
from cloudless.core.network.logins import check_login_secret
from cloudless.core.plan import Change, Precondition, PutRecord
from cloudless.core.secrets import (
    LIMITS,
    Held,
    add_version,
    find_outdated,
    find_secret,
    find_uses,
    give_version,
    key_of,
    relying,
    require_name,
    require_readable,
)
from cloudless.core.state import View, Workload
from cloudless.errors import Conflict, InvalidSpec, NotFound, Problem
from cloudless.rpc.codec import encode_record
from cloudless.rpc.v1.common_pb2 import WriteOptions
from cloudless.rpc.v1.secret_pb2 import SetConfigRequest, SetSecretRequest

NEXT = SecretVersion(number=-1, sealed=b"", sealed_with="")
"""Stands for a version that nobody has yet."""
WORKLOADS_AT_ONCE = 20
ROLLED_OUT_BYTES_MAX = 600_000
"""Of workloads that get a new version at once, so that one transaction takes them."""


@dataclass(frozen=True, slots=True)
class Outcome:
    """What came of setting a value. `revision` is 0 if later writes followed.

    `workloads` have their tasks replaced; `outdated` keep an older version, because no rollout was wanted.
    """

    revision: int
    version: int
    created: bool
    workloads: list[str]
    outdated: list[str]


Ref = tuple[str, str]
"""Namespace and name."""
Request = SetSecretRequest | SetConfigRequest


class Versions:
    """Those of one `kind`.

    `seal(value, namespace, name, number)` returns what is stored and the key's name, `unseal` the value again.
    `require` raises Conflict if there can be none yet.
    """

    def __init__(
        self,
        access: Access,
        kind: Kind,
        seal: Callable[[bytes, str, str, int], tuple[bytes, str]],
        unseal: Callable[[SecretRecord, SecretVersion], bytes],
        require: Callable[[View], None],
    ) -> None:
        self._access = access
        self._kind = kind
        self._word = kind.value
        self._seal = seal
        self._unseal = unseal
        self._require = require

    def read_ref(self, namespace: str, name: str) -> Ref:
        """Return namespace and name. Raises InvalidSpec."""
        namespace = namespace or DEFAULT_NAMESPACE
        if not keys.NAME_PATTERN.fullmatch(namespace):
            raise InvalidSpec([Problem("namespace", "must be a name of a-z, 0-9, '-' and '.', at most 63 long")])
        require_name(name)
        return namespace, name

    async def set(self, ref: Ref, request: Request, content: bytes, context: Any) -> Outcome:
        """Make a version, unless the newest has this value, and have it rolled out. `content` tells requests apart."""
        namespace, name = ref
        value, options = bytes(request.value), request.options
        self._check_value(value)

        def decide(view: View) -> Decided:
            self._require(view)
            if self._kind is Kind.SECRET:
                check_login_secret(view, namespace, name, value)
            require_readable(view, namespace, name, self._kind)
            held = self._find(view, ref)
            check_revision(held.mod_revision if held else 0, options, f"{self._word} {name}")
            same = held is not None and self._has_value(held, value)
            for workload in find_outdated(view, namespace, name, 0 if same else NEXT.number, self._kind):
                self._require_allowed(view, workload, name)
            if held is not None and same:
                return Decided(None, {"version": held.newest.number, "created": False})
            return self._decide_version(view, held, ref, value)

        written = await self._access.write(options, content, decide, context)
        changed = [] if request.no_rollout else await self._roll_out(ref, context)
        outdated = find_outdated(self._access.view, namespace, name, kind=self._kind) if request.no_rollout else []
        return Outcome(
            revision=0 if changed else written.revision,
            version=written.answer["version"],
            created=written.answer["created"],
            workloads=changed,
            outdated=[workload.record.name for workload in outdated],
        )

    async def delete(self, ref: Ref, options: WriteOptions, content: bytes, context: Any) -> int:
        """Delete it with all its versions, unless it is named; return the revision."""
        namespace, name = ref

        def decide(view: View) -> Decided:
            require_readable(view, namespace, name, self._kind)
            held = self.get(view, ref)
            check_revision(held.mod_revision, options, f"{self._word} {name}")
            if users := find_uses(view, namespace, name, self._kind).users:
                more = f" and {len(users) - 3} more" if len(users) > 3 else ""
                field = "`files`" if self._kind is Kind.CONFIG else "`secrets` or `basicAuth`"
                raise Conflict(
                    f"{self._word} {name} is in use by {', '.join(users[:3])}{more}",
                    hint=f"take it out of {field} there first, and let that roll out",
                )
            place = key_of(self._kind, namespace, name)
            change = Change(
                puts=(self._event("Deleted", ref, "deleted"),),
                deletes=(place,),
                preconditions=(Precondition(place, held.mod_revision),),
                reason=f"delete {self._word} {namespace}/{name}",
            )
            return Decided(change, {})

        return (await self._access.write(options, content, decide, context, makes_room=True)).revision

    def get(self, view: View, ref: Ref) -> Held:
        """Return what is stored. Raises NotFound."""
        held = self._find(view, ref)
        if held is None:
            namespace, name = ref
            hint = f"see `cloudless {self._word} list -n {namespace}`"
            raise NotFound(f"there is no {self._word} {name} in namespace {namespace}", hint=hint)
        return held

    def compare(self, view: View, ref: Ref, value: bytes) -> bool:
        """Return whether the newest version has this value. Raises NotFound, or Denied if `set` would."""
        namespace, name = ref
        stored = self.get(view, ref)
        for workload in find_outdated(view, namespace, name, NEXT.number, self._kind):
            self._require_allowed(view, workload, name)
        return self._has_value(stored, value)

    def _has_value(self, stored: Held, value: bytes) -> bool:
        return hmac.compare_digest(self._unseal(stored.record, stored.newest), value)

    def _find(self, view: View, ref: Ref) -> Held | None:
        return find_secret(view, *ref, self._kind)

    def _check_value(self, value: bytes) -> None:
        limit = LIMITS[self._kind].value_bytes_max
        if not value:
            raise InvalidSpec([Problem("value", f"is empty: a {self._word} has at least 1 byte")])
        if len(value) > limit:
            raise InvalidSpec([Problem("value", f"has {len(value)} bytes; the limit is {limit}")])

    def _decide_version(self, view: View, held: Held | None, ref: Ref, value: bytes) -> Decided:
        namespace, name = ref
        uses = find_uses(view, namespace, name, self._kind)
        record_class = ConfigRecord if self._kind is Kind.CONFIG else SecretRecord
        record = held.record if held is not None else record_class(namespace=namespace, name=name)
        # A number that is named is not used again, though what had it may have been deleted meanwhile.
        number = 1 + max((*(one.number for one in record.versions), *uses.needed, *uses.wished), default=0)
        sealed, sealed_with = self._seal(value, namespace, name, number)
        version = SecretVersion(
            number=number,
            sealed=sealed,
            sealed_with=sealed_with,
            created_at_ms=self._access.clock.wall_ms(),
            created_by=current_actor(),
            id=self._access.ids.new(),
        )
        place = key_of(self._kind, namespace, name)
        what = f"version {number}"
        change = Change(
            puts=(
                PutRecord(place, add_version(view, record, version, uses.needed, uses.wished, self._kind)),
                self._event("Set", ref, what),
            ),
            preconditions=(Precondition(place, held.mod_revision if held else 0),),
            reason=f"{self._word} {namespace}/{name}: {what}",
        )
        return Decided(change, {"version": number, "created": True})

    def _event(self, what: str, ref: Ref, words: str) -> PutRecord:
        return self._access.event(f"{self._word.capitalize()}{what}", "/".join((self._word, *ref)), words)

    async def _roll_out(self, ref: Ref, context: Any) -> list[str]:
        """Give the newest version to all workloads that name it; return their names."""
        done: dict[str, None] = {}

        def decide(view: View) -> Decided:
            held, outdated = self._find(view, ref), find_outdated(view, *ref, kind=self._kind)
            if held is None or not outdated:
                return Decided(None, {"workloads": []})
            return self._decide_rollout(view, held, outdated[:WORKLOADS_AT_ONCE])

        while find_outdated(self._access.view, *ref, kind=self._kind):
            written = await self._access.write(WriteOptions(), self._word.encode(), decide, context)
            done |= dict.fromkeys(written.answer["workloads"])
        return sorted(done)

    def _decide_rollout(self, view: View, held: Held, outdated: Iterable[Workload]) -> Decided:
        puts: list[PutRecord] = []
        deletes: list[str] = []
        preconditions: list[Precondition] = []
        changes: list[tuple[WorkloadRecord, WorkloadRecord]] = []
        size = 0
        name, version = held.record.name, held.newest
        what = f"gets version {version.number} of {self._word} {name}"
        for workload in outdated:
            self._require_allowed(view, workload, name)
            record = workload.record
            changed = give_version(view, record, name, version, self._access.clock.wall_ms(), self._kind)
            key = keys.workload(record.namespace, record.name)
            written = [PutRecord(key, changed.record), *changed.puts]
            size += sum(len(encode_record(put.record)) for put in written)
            if changes and size > ROLLED_OUT_BYTES_MAX:
                break
            puts += written
            puts.append(self._access.event("WorkloadApplied", f"workload/{record.namespace}/{record.name}", what))
            deletes += changed.deletes
            preconditions.append(Precondition(key, workload.mod_revision))
            changes.append((record, changed.record))
        change = Change(puts=tuple(puts), deletes=tuple(deletes), preconditions=tuple(preconditions), reason=what)
        return Decided(relying(view, change, changes), {"workloads": [after.name for _, after in changes]})

    def _require_allowed(self, view: View, workload: Workload, name: str) -> None:
        """Raise Denied if the caller may not change what the workload's tasks run with."""
        after = give_version(view, workload.record, name, NEXT, 0, self._kind).record
        require_allowed(lambda caller: judge_change(view, caller, workload.record, after))
