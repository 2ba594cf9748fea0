"""Compose files, and workloads as a coordinator lists them."""

import uuid
from pathlib import Path

import yaml
from google.protobuf.json_format import ParseDict

from cloudless import __version__
from cloudless.client.transport import rpc_catalog
from cloudless.core.compose.names import NAME_ANNOTATION, SERVICE_ANNOTATION
from cloudless.core.compose_labels import PROJECT_LABEL
from cloudless.core.versions import level_of
from cloudless.errors import NotFound
from cloudless.rpc.v1 import objects_pb2, secret_pb2, volume_pb2, workload_pb2

LEVEL = level_of(__version__)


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

    coordinator.answer(
        rpc_catalog.LIST_WORKLOADS, lambda _: workload_pb2.ListWorkloadsResponse(workloads=held.values())
    )
    coordinator.answer(rpc_catalog.DELETE_WORKLOAD, delete)
    listed = [volume_pb2.PersistentVolume(namespace="shop", name=name, id=name, node_id="n1") for name in volumes]
    coordinator.answer(rpc_catalog.LIST_VOLUMES, volume_pb2.ListVolumesResponse(volumes=listed))
    return held


def accept_manifests(request):
    """Answer an apply without storing anything."""
    return workload_pb2.ApplyWorkloadResponse(results=[{} for _ in yaml.safe_load_all(request.manifest)])


def asked(coordinator, method):
    return [one for one in coordinator.requests if isinstance(one, method.request)]


def has_written(coordinator):
    writes = tuple(
        one.request for one in vars(rpc_catalog).values() if isinstance(one, rpc_catalog.Method) and one.writes
    )
    return any(isinstance(one, writes) and not getattr(one, "dry_run", False) for one in coordinator.requests)


def specs(text):
    return {one["metadata"]["name"]: one["spec"] for one in yaml.safe_load_all(text)}


class Cluster:
    """Makes a fake coordinator remember applied workloads, their volumes, secrets and configuration files."""

    def __init__(self, coordinator):
        self.workloads, self.volumes, self.configs, self.secrets = {}, {}, {}, {}
        self.warnings = []
        self.user = "ann"
        answers = {
            rpc_catalog.APPLY_WORKLOAD: self._apply,
            rpc_catalog.PLAN_WORKLOAD: lambda _: workload_pb2.PlanWorkloadResponse(),
            rpc_catalog.GET_WORKLOAD: self._get_workload,
            rpc_catalog.LIST_WORKLOADS: self._list_workloads,
            rpc_catalog.DELETE_WORKLOAD: self._delete_workload,
            rpc_catalog.UPDATE_ROLLOUT: rpc_catalog.UPDATE_ROLLOUT.response(),
            rpc_catalog.LIST_VOLUMES: self._list_volumes,
            rpc_catalog.DELETE_VOLUME: self._delete_volume,
            rpc_catalog.SET_CONFIG: lambda request: self._set(self.configs, request, secret_pb2.SetConfigResponse),
            rpc_catalog.SET_SECRET: lambda request: self._set(self.secrets, request, secret_pb2.SetSecretResponse),
            rpc_catalog.LIST_CONFIGS: self.list_configs,
            rpc_catalog.LIST_SECRETS: lambda r: secret_pb2.ListSecretsResponse(secrets=self._list(self.secrets, r)),
            rpc_catalog.GET_CONFIG: self.get_config,
            rpc_catalog.COMPARE_SECRET: self._compare_secret,
            rpc_catalog.WHO_AM_I: lambda _: rpc_catalog.WHO_AM_I.response(name=self.user),
        }
        for method, answer in answers.items():
            coordinator.answer(method, answer)

    def add_volume(self, name, namespace="shop"):
        volume = volume_pb2.PersistentVolume(namespace=namespace, name=name, id=uuid.uuid4().hex, node_id="n1")
        self.volumes.setdefault((namespace, name), volume)

    def volume_names(self):
        return sorted(name for _, name in self.volumes)

    def claims(self, name, namespace="shop"):
        return [mount.get("claim") for mount in self.workloads[namespace, name]["spec"]["volumes"]]

    def list_configs(self, request):
        return secret_pb2.ListConfigsResponse(configs=self._list(self.configs, request))

    def get_config(self, request):
        versions = self.configs.get((request.namespace, request.name))
        return secret_pb2.GetConfigResponse(value=versions[-1]) if versions else NotFound("no such config")

    def _apply(self, request):
        manifests = list(yaml.safe_load_all(request.manifest))
        changed = [
            m for m in manifests if self.workloads.get((m["metadata"]["namespace"], m["metadata"]["name"]), m) != m
        ]
        for manifest in () if request.dry_run else manifests:
            namespace, name = manifest["metadata"]["namespace"], manifest["metadata"]["name"]
            self.workloads[namespace, name] = manifest
            for mount in manifest["spec"].get("volumes", ()):
                if mount.get("persistent") and manifest["spec"].get("replicas", 1):
                    self.add_volume(mount.get("claim") or f"{name}.{mount['name']}.0", namespace)
        results = [
            {"namespace": m["metadata"]["namespace"], "name": m["metadata"]["name"], "warnings": self.warnings}
            | ({"action": "changed"} if m in changed else {})
            for m in manifests
        ]
        return workload_pb2.ApplyWorkloadResponse(results=results)

    def _to_workload(self, manifest):
        spec, metadata = manifest["spec"], manifest["metadata"]
        workload = workload_pb2.Workload(record={**metadata, "uid": metadata["name"]})
        ParseDict({"replicas": spec.get("replicas", 1), "volumes": spec.get("volumes", [])}, workload.record.spec)
        workload.record.spec.image = spec.get("image", "")
        workload.record.spec.env.update(spec.get("env", {}))
        workload.record.spec.args.extend(spec.get("args", ()))
        return workload

    def _get_workload(self, request):
        manifest = self.workloads[request.namespace, request.name]
        return workload_pb2.GetWorkloadResponse(workload=self._to_workload(manifest), manifest=yaml.safe_dump(manifest))

    def _list_workloads(self, request):
        found = [manifest for key, manifest in self.workloads.items() if request.namespace in ("", key[0])]
        return workload_pb2.ListWorkloadsResponse(workloads=map(self._to_workload, found))

    def _delete_workload(self, request):
        del self.workloads[request.namespace, request.name]
        return workload_pb2.DeleteWorkloadResponse()

    def _list_volumes(self, request):
        found = [volume for volume in self.volumes.values() if volume.namespace == request.namespace]
        return volume_pb2.ListVolumesResponse(volumes=found)

    def _delete_volume(self, request):
        del self.volumes[request.namespace, request.name]
        return volume_pb2.DeleteVolumeResponse(node_ids=["n1"], undoable=not request.purge)

    def _compare_secret(self, request):
        return secret_pb2.CompareSecretResponse(
            equal=self.secrets[request.namespace, request.name][-1] == request.value
        )

    def _set(self, store, request, response):
        versions = store.setdefault((request.namespace, request.name), [])
        created = versions[-1:] != [request.value]
        versions += [request.value] * created
        return response(version=len(versions), created=created, pending=created and request.pending)

    def _list(self, store, request):
        def list_users(name, version):
            used = {key[1]: (*m["spec"].get("secrets", ()), *m["spec"].get("files", ())) for key, m in workloads}
            users = (user for user, items in used.items() if any(name in item.values() for item in items))
            return [{"workload": user, "version": version} for user in users]

        workloads = list(self.workloads.items())
        return [
            {"namespace": namespace, "name": name, "version": len(versions), "used_by": list_users(name, len(versions))}
            for (namespace, name), versions in store.items()
            if request.namespace in ("", namespace)
        ]
