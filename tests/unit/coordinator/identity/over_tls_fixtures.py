"""The setup that `test_over_tls` shares with other test modules."""

from __future__ import annotations

import asyncio
import time
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from pathlib import Path
from typing import Any

import grpc
import grpc.aio

from cloudless import __version__
from cloudless.adapters.clock_and_ids import RandomIds, SystemClock
from cloudless.adapters.grpc.error_status import to_status
from cloudless.adapters.grpc.identity_client import call_identity_service
from cloudless.adapters.pki.cluster_key_store import KeyMaterial, generate_key_material
from cloudless.adapters.pki.coordinator_credentials import ensure_coordinator_credentials
from cloudless.adapters.pki.identity_dir import IdentityDir
from cloudless.client.transport.rpc_catalog import LIST_VOLUMES
from cloudless.coordinator.api.identity.ci_credentials import CiCredentialHandlers
from cloudless.coordinator.api.identity.enrollment import EnrollmentHandlers
from cloudless.coordinator.api.identity.handlers import IdentityAdmin
from cloudless.coordinator.api.state_access import StateAccess
from cloudless.coordinator.identity.audit import Auditor
from cloudless.coordinator.identity.authorizer import Authorizer
from cloudless.coordinator.identity.certificate_issuer import Issuer
from cloudless.coordinator.state.expiry_leases import RecordLeases, RollingLease
from cloudless.core import keys
from cloudless.core.model import ClusterRecord
from cloudless.core.versions import level_of
from cloudless.errors import CloudlessError
from cloudless.ports import Put, Txn
from cloudless.rpc.codec import encode_record
from cloudless.rpc.v1 import identity_pb2 as pb
from cloudless.rpc.v1 import objects_pb2
from tests.harness.memory_store import MemoryStore
from tests.harness.store_clients import build_store_clients
from tests.harness.virtual_time import running

CLUSTER_ID = "feedbeef"
LIFETIME_S = 36_000
METHODS = pb.DESCRIPTOR.services_by_name["IdentityService"].methods_by_name


async def _list_no_volumes(request: bytes, context: Any) -> bytes:
    return LIST_VOLUMES.response().SerializeToString()


class Service(grpc.GenericRpcHandler):
    """IdentityService behind a guard."""

    def __init__(self, guard: Authorizer, *parts: Any) -> None:
        self._guard = guard
        self._parts = parts

    def service(self, details: grpc.HandlerCallDetails) -> grpc.RpcMethodHandler | None:
        if details.method == LIST_VOLUMES.path:  # A grant checks the projects for clones.
            return grpc.unary_unary_rpc_method_handler(_list_no_volumes)
        name = details.method.rpartition("/")[2]
        handle = next((getattr(part, name) for part in self._parts if hasattr(part, name)), None)
        if handle is None:
            return None

        async def serve(request: Any, context: Any) -> Any:
            try:
                self._guard.enter(details.method.lstrip("/"), context)
                self._guard.check(details.method.lstrip("/"), request, context)
                return await handle(request, context)
            except CloudlessError as error:
                await context.abort_with_status(to_status(error, "c1"))

        return grpc.unary_unary_rpc_method_handler(
            serve,
            request_deserializer=getattr(pb, METHODS[name].input_type.name).FromString,
            response_serializer=lambda message: message.SerializeToString(),
        )


class Coordinator:
    """One coordinator with two listeners: `address` requires certificates and `join_address` does not."""

    def __init__(self, folder: Path, store: MemoryStore, lifetime_s: int = LIFETIME_S) -> None:
        now_ms = int(time.time() * 1000)
        self.holdings: KeyMaterial = generate_key_material(
            CLUSTER_ID, now_ms - 2 * LIFETIME_S * 1000, leaf_lifetime_s=lifetime_s
        )
        self._folder = folder
        self._store = store
        self._clock = SystemClock()
        self.replica, self.committer = build_store_clients(store, self._clock)
        self.address = self.join_address = ""
        # This server replaces its certificate on every handshake. gRPC can crash if another handshake starts during
        # a replacement (https://github.com/grpc/grpc/issues/36693), so clients connect one at a time.
        self._connection_lock = asyncio.Lock()

    @asynccontextmanager
    async def serving(self) -> AsyncIterator[None]:
        from cloudless.adapters.pki.cluster_key_store import Vault

        vault = Vault(self._folder / "pki")
        vault.save(self.holdings)
        self.issuer = issuer = Issuer(vault, self.replica.machine, self._clock)
        leases = RecordLeases(RollingLease(self._store, self._clock), RollingLease(self._store, self._clock))
        self.access = access = StateAccess("c1", self.replica, self.committer, leases, self._clock, RandomIds())
        auditor = Auditor("c1", self.committer, leases.events, self._clock, RandomIds())
        guard = Authorizer(lambda: self.replica.machine, lambda: CLUSTER_ID, on_denied=auditor.record_denial)
        self.admin = IdentityAdmin(access, issuer)
        handler = Service(guard, EnrollmentHandlers(access, issuer, auditor), self.admin, CiCredentialHandlers(self))
        async with AsyncExitStack() as stack:
            await stack.enter_async_context(running(self.replica.run(), self.committer.run(), auditor.run()))
            await self.replica.loaded.wait()
            puts = [Put(keys.CLUSTER, encode_record(ClusterRecord(id=CLUSTER_ID, feature_level=level_of(__version__))))]
            puts += [Put(keys.authority(record.id), encode_record(record)) for record in self.holdings.records]
            await self._store.txn(Txn(then=tuple(puts)), timeout_s=1)
            self.address = await self._listen(stack, handler, demanding=True)
            self.join_address = await self._listen(stack, handler, demanding=False)
            yield

    async def _listen(self, stack: AsyncExitStack, handler: Service, *, demanding: bool) -> str:
        server = grpc.aio.server(options=[("grpc.so_reuseport", 0)])
        server.add_generic_rpc_handlers((handler,))
        credentials = grpc.dynamic_ssl_server_credentials(
            self._configuration(), self._configuration, require_client_authentication=demanding
        )
        port = server.add_secure_port("127.0.0.1:0", credentials)
        await server.start()
        stack.push_async_callback(server.stop, 0)
        return f"127.0.0.1:{port}"

    def _configuration(self) -> Any:
        own = ensure_coordinator_credentials(
            self.holdings, "c1", IdentityDir(self._folder / "own"), int(time.time() * 1000)
        )
        return grpc.ssl_server_certificate_configuration([(own.key_pem, own.chain_pem)], own.roots_pem)

    async def token(self, **fields: Any) -> str:
        request = pb.CreateTokenRequest(**{"role": objects_pb2.ROLE_AGENT, **fields})
        return (await self.admin.CreateToken(request, None)).token

    async def ask(self, address: str, method: str, request: Any, answer: Any, roots_pem: bytes, own: Any) -> Any:
        """As in a runtime, renewals go to the listener that requires a certificate."""
        door = self.join_address if own is None else self.address
        async with self._connection_lock:
            return await call_identity_service(door, method, request, answer, roots_pem, own)
