"""The setup that `test_undelete` shares with other test modules."""

from dataclasses import replace

from cloudless.core import keys
from cloudless.core.model import ClusterRecord, HeldVolume, TrashedVolume
from cloudless.core.plan import Change, PutRecord
from cloudless.core.volumes.lifecycle_operations import delete
from cloudless.core.volumes.trash_restoration import UndeleteRequest, plan_restore, record_restore
from tests.unit.core.volumes.user_operations_fixtures import NAME, PLACE, carry_out, idle

REQUEST = UndeleteRequest(request_id="r1", namespace="default", name=NAME, new_name=NAME)


class Case:
    """A cluster with an unused volume. The methods simulate the volume's agent."""

    def __init__(self):
        self.stage, self.volume = idle()
        self.view, self.node_id = self.stage.cluster.machine, self.volume.node_id
        self.held = HeldVolume(id=self.volume.id, namespace="default", name=NAME)
        self.put(keys.CLUSTER, ClusterRecord(id="c", feature_level="0.15"))

    @property
    def spec(self):
        return self.view.nodes[self.node_id].spec

    def put(self, key, record):
        carry_out(self.stage, Change(puts=(PutRecord(key, record),)))

    def report(self, **fields):
        self.put(keys.node_info(self.node_id), replace(self.view.nodes[self.node_id].info, **fields))

    def report_trashed(self, *others, **fields):
        entry = TrashedVolume(volume=self.held, deleted_at_ms=5, expires_at_ms=9, **fields)
        self.report(volumes=(), trash=(entry, *others))

    def delete(self, **options):
        deletion = delete(self.view, *PLACE, 1, **options)
        carry_out(self.stage, deletion.change)
        return deletion

    def start_task(self):
        self.stage.cluster.update_workload(replicas=1)
        self.stage.go_on()
        return self.stage.only().desired.volume_ids["data"]

    def undelete(self, **fields):
        restore = plan_restore(self.view, replace(REQUEST, **fields), 1)
        carry_out(self.stage, record_restore(self.view, restore))
        return restore
