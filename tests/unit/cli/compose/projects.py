"""Compose files, and workloads as a coordinator lists them."""

from pathlib import Path

import yaml

from cloudless.cli.client import methods
from cloudless.cli.compose.deployed import NAME_ANNOTATION
from cloudless.core.compose.names import PROJECT_LABEL, SERVICE_ANNOTATION
from cloudless.rpc.v1 import objects_pb2, volume_pb2, workload_pb2


def write(services, **rest):
    Path("compose.yaml").write_text(yaml.safe_dump({"services": services, **rest}, sort_keys=False))


def service(name, project="shop", **spec):
    record = objects_pb2.WorkloadRecord(
        namespace="shop",
        name=name,
        uid=name,
        labels={PROJECT_LABEL: "shop"} if project else {},
        annotations={SERVICE_ANNOTATION: name, NAME_ANNOTATION: project} if project else {},
        spec=objects_pb2.WorkloadSpec(**spec),
    )
    return workload_pb2.Workload(record=record)


def hold(coordinator, *workloads, volumes=()):
    """Let the coordinator have these, until they are deleted."""
    held = {one.record.name: one for one in workloads}

    def delete(request):
        del held[request.name]
        return workload_pb2.DeleteWorkloadResponse()

    coordinator.answer(methods.LIST_WORKLOADS, lambda _: workload_pb2.ListWorkloadsResponse(workloads=held.values()))
    coordinator.answer(methods.DELETE_WORKLOAD, delete)
    listed = [volume_pb2.PersistentVolume(namespace="shop", name=name, id=name, node_id="n1") for name in volumes]
    coordinator.answer(methods.LIST_VOLUMES, volume_pb2.ListVolumesResponse(volumes=listed))
    return held


def asked(coordinator, method):
    return [one for one in coordinator.requests if isinstance(one, method.request)]


def has_written(coordinator):
    writes = tuple(one.request for one in vars(methods).values() if isinstance(one, methods.Method) and one.writes)
    return any(isinstance(one, writes) and not getattr(one, "dry_run", False) for one in coordinator.requests)


def specs(text):
    return {one["metadata"]["name"]: one["spec"] for one in yaml.safe_load_all(text)}
