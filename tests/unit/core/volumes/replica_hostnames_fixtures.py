"""The setup that `test_replica_hostnames` shares with other test modules."""

from dataclasses import replace

from cloudless.core import keys
from cloudless.core.model import ClusterRecord, ExecutorKind
from tests.harness.builders import build_workload
from tests.unit.core.backups.restores.restores import CAPACITY, DATA, TARGET, RestoreStage, snapshot


class ContainerStage(RestoreStage):
    """A container without an assigned host name is named after its task."""

    @classmethod
    def deploy(cls, annotations=(), volumes=(DATA,), replicas=1, **spec):
        stage = cls()
        stage.cluster.put(keys.CLUSTER, ClusterRecord(id="c", feature_level="0.15"))
        stage.cluster.put(keys.backup_target(TARGET.name), TARGET)
        for number in range(2):
            stage.cluster.add_node(f"n{number}", capacity=CAPACITY, agent_id=f"a{number}", executors=("docker",))
        workload = build_workload(replicas=replicas, executor=ExecutorKind.DOCKER, image="app", volumes=volumes, **spec)
        stage.cluster.add_workload(replace(workload, annotations=dict(annotations)))
        stage.go_on()
        return stage

    def obey(self):
        super().obey()
        for task in self.active():
            if not task.observed.hostname:
                name = task.desired.hostname or task.desired.spec.container.hostname or task.id
                self.cluster.report(task.id, task.state, hostname=name)

    def update(self, **spec):
        before = self.active()
        self.cluster.update_workload(command=("run", str(self.view.revision)), **spec)
        self.go_on()
        assert not {task.id for task in before} & {task.id for task in self.active()}

    def back_up(self, hostnames):
        volume = self.volume()
        self.add_directory(volume.node_id, volume.id, volume.name, volume.created_at_ms)
        self.set_backups(snapshot("first", hostnames=hostnames))

    def names(self):
        return [task.observed.hostname for task in sorted(self.active(), key=lambda task: task.desired.slot)]
