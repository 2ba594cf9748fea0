"""The backup RPCs store nothing if there is nothing to change, and keep the backups of namespaces apart."""

import inspect
from contextlib import nullcontext
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest

from cloudless.client.transport import rpc_catalog as rpc
from cloudless.coordinator.api.backups.recovery.handlers import RecoveryHandlers
from cloudless.coordinator.api.backups.volumes import backups, export, files, policies, recovery_key, restores, targets
from cloudless.coordinator.api.monitoring.notifications import NotificationHandlers
from cloudless.coordinator.identity.request_attributes import find_facts
from cloudless.core.identity.authorization import Allowed, Caller, authorize
from cloudless.core.model import Role
from cloudless.errors import Conflict, InvalidSpec, NotFound
from cloudless.rpc.v1 import volume_backup_pb2, volume_restore_pb2
from tests.harness.virtual_time import virtually
from tests.unit.coordinator.backups.volumes.backup_rig import WRITER, backup_rig
from tests.unit.coordinator.identity.serving import context

HANDLERS = (
    NotificationHandlers,
    RecoveryHandlers,
    backups.VolumeBackupHandlers,
    export.ExportHandler,
    files.BackupFileHandlers,
    policies.PolicyHandlers,
    recovery_key.RecoveryKeyHandlers,
    restores.RestoreHandlers,
    targets.TargetHandlers,
)
TARGET = {"url": "s3://bucket/prefix", "credentials": WRITER}
WRITES = [
    (rpc.DELETE_DESTINATION, {"name": "ping"}, (NotFound, "ping")),
    (rpc.DELETE_BACKUP_TARGET, {"name": "offsite"}, (NotFound, "offsite")),
    (rpc.DELETE_VOLUME_BACKUPS, {"volume": "data", "all": True}, (NotFound, "no matching backups")),
    (rpc.RESTORE_VOLUME_BACKUP, {"name": "data"}, (NotFound, "no backup")),
    (rpc.CONFIRM_RECOVERY_KEY, {}, (InvalidSpec, "not the recovery key")),
    (rpc.COMPLETE_RECOVERY, TARGET, (Conflict, "was not restored")),
    (rpc.CANCEL_VOLUME_RESTORE, {"name": "data"}, None),
    (rpc.RESUME_AUTOMATION, {}, None),
]


@pytest.fixture(autouse=True)
def without_agents(monkeypatch):
    monkeypatch.setattr(restores, "measure_free_space", AsyncMock(return_value={}))


async def call(rig, method, **fields):
    name, service = method.path.rpartition("/")[2], rig.service
    parts = SimpleNamespace(access=service.access, issuer=service.issuer, dialer=None, backup_repositories=object())
    (handler,) = (candidate(parts) for candidate in HANDLERS if hasattr(candidate, name))
    result = getattr(handler, name)(method.request(**fields), context())
    return [message async for message in result] if inspect.isasyncgen(result) else await result


@virtually
async def test_a_request_without_an_object_stores_nothing(tmp_path):
    async with backup_rig(tmp_path) as rig:
        revision = rig.view.revision
        for method, fields, rejection in WRITES:
            with pytest.raises(rejection[0], match=rejection[1]) if rejection else nullcontext():
                await call(rig, method, **fields)
            assert rig.view.revision == revision, method


@pytest.mark.parametrize("module", [volume_backup_pb2, volume_restore_pb2])
@pytest.mark.parametrize("namespace", ["", "default", "shop"])
def test_a_restricted_user_is_authorized_only_for_the_own_namespace(module, namespace):
    (service,) = module.DESCRIPTOR.services_by_name.values()
    for method in service.methods:
        path, is_namespaced = f"{service.full_name}/{method.name}", "namespace" in method.input_type.fields_by_name
        facts = find_facts(path, SimpleNamespace(namespace=namespace))
        decision = authorize(Caller("ann", Role.OPERATOR, ("shop",)), path, facts)
        is_own_list = method.name == "ListVolumeBackups" and not namespace  # the handler omits the other namespaces
        assert isinstance(decision, Allowed) == (is_own_list or (is_namespaced and namespace == "shop")), path


@virtually
async def test_names_and_ids_do_not_select_the_data_of_another_namespace(tmp_path):
    async with backup_rig(tmp_path) as rig:
        await rig.protect()
        await rig.put_volume("data", "shop")
        (backup_id,) = rig.stored_snapshots
        for method, fields in (
            (rpc.RESTORE_VOLUME_BACKUP, {"name": "data"}),
            (rpc.RESTORE_VOLUME_BACKUP, {"name": "data", "id": backup_id, "new_name": "copy"}),
            (rpc.RESTORE_VOLUME_BACKUP, {"name": "default/data"}),
            (rpc.RESTORE_VOLUME_BACKUP, {"name": "", "id": backup_id}),
            (rpc.LIST_BACKUP_FILES, {"name": "", "id": backup_id}),
            (rpc.DOWNLOAD_BACKUP_FILE, {"name": "data", "id": backup_id}),
            (rpc.EXPORT_VOLUME, {"name": "data", "id": rig.repository.volume_id}),
            (rpc.RUN_VOLUME_BACKUP, {"volume": "data", "verify": True}),
        ):
            with pytest.raises((NotFound, InvalidSpec)):
                await call(rig, method, namespace="shop", **fields)
