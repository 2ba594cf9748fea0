"""Pull, pin and roll back the images of Compose services."""

import pytest

from cloudless.client.transport.rpc_catalog import APPLY_WORKLOAD, GET_WORKLOAD
from cloudless.rpc.v1.workload_pb2 import ApplyWorkloadRequest, GetWorkloadRequest, ResolvedImages
from tests.docker_engine import IMAGE, image_layer
from tests.integration.cluster_spec import with_cluster
from tests.integration.compose_shell import COMPOSE_CLUSTER, QUICK, TIMEOUT_S
from tests.processes.image_registry import ImageRegistry

pytestmark = [pytest.mark.integration, pytest.mark.docker, with_cluster(COMPOSE_CLUSTER)]


def test_news_come_from_a_registry_by_pull_and_restart(shell):
    with ImageRegistry(image_layer("old")) as registry, ImageRegistry(image_layer("new")) as newer:
        shell.write("compose.yaml", f"services: {{web: {{image: '{registry.image}', command: sleep 999, {QUICK}}}}}")
        shell.compose("up", "-d")
        registry.blobs |= newer.blobs
        registry.manifest = newer.manifest
        assert f"pulled {registry.image} on agent-1, agent-2" in shell.compose("pull").stderr
        shell.compose("restart")
        assert shell.compose("exec", "web", "cat", "/etc/mark").stdout == "new"
        tasks = shell.tasks()
        shell.compose("up", "-d", "--pull", "always")
        assert shell.tasks() == tasks
        with ImageRegistry(image_layer("newest")) as newest:
            registry.blobs |= newest.blobs
            registry.manifest = newest.manifest
        shell.compose("up", "-d", "--pull", "always")
        assert shell.compose("exec", "web", "cat", "/etc/mark").stdout == "newest"
        shell.compose("rollback", "--yes")  # The registry no longer has that digest.
        assert shell.compose("exec", "web", "cat", "/etc/mark").stdout == "new"
        with ImageRegistry(bytes(1024)) as empty:
            registry.blobs |= empty.blobs
            registry.manifest = empty.manifest
        shell.compose("pull")
        assert "was rolled back" in shell.compose("restart", code=10).stderr
        assert shell.compose("exec", "web", "cat", "/etc/mark").stdout == "new"
        shell.write("compose.yaml", f"services: {{web: {{image: '{registry.address}/none:1'}}}}")
        assert "web: cannot pull image" in shell.compose("pull", code=7).stderr
        assert "no service was changed" in shell.compose("up", "-d", code=10).stderr


def test_adoption_pins_the_running_image_and_a_crash_keeps_it(shell):
    def read_digest():
        response = shell.cluster.call(GET_WORKLOAD, GetWorkloadRequest(namespace="adoption", name="web"))
        return response.workload.record.spec.registry_digest

    def list_containers():
        return shell.docker("ps", "--quiet", "--filter", "label=cloudless.namespace=adoption")

    with ImageRegistry(image_layer("adopted")) as registry, ImageRegistry(image_layer("later")) as newer:
        service = f"image: '{registry.image}', command: sleep 999, restart: always, {QUICK}"
        shell.write("compose.yaml", f"services: {{web: {{{service}}}}}")
        unresolved = ApplyWorkloadRequest(manifest=shell.compose("convert").stdout, images=ResolvedImages())
        shell.cluster.call(APPLY_WORKLOAD, unresolved)
        container = shell.cluster.until(list_containers, "the task runs")
        registry.blobs, registry.manifest = newer.blobs, newer.manifest
        shell.docker("pull", registry.image)
        shell.cluster.until(read_digest, "the digest is adopted")
    assert list_containers() == container
    shell.docker("kill", container)
    shell.cluster.until(lambda: list_containers() not in ("", container), "the task has restarted")
    assert shell.docker("exec", list_containers(), "cat", "/etc/mark") == "adopted"


def test_prefetch_keeps_the_old_task_until_the_new_image_is_on_its_node(shell):
    with ImageRegistry(image_layer("prefetched")) as registry:
        service = f"command: sleep 999, {QUICK}"
        shell.write("compose.yaml", f"services: {{web: {{image: '{IMAGE}', {service}}}}}")
        shell.compose("up", "-d")
        tasks = shell.tasks()
        pulled = f"services: {{web: {{image: '{registry.image}', pull_policy: always, {service}}}}}"
        shell.write("compose.yaml", pulled)
        registry.open.clear()
        with shell.start("compose", "up", "-d") as up:
            try:
                shell.cluster.until(lambda: registry.layers_asked, "the node pulls the image")
                assert shell.tasks() == tasks
                registry.forbidden["/v2/web/manifests"] = b"{}"  # The replacement cannot pull again.
            finally:
                registry.open.set()
            assert up.wait(TIMEOUT_S) == 0, up.communicate()
        assert shell.compose("exec", "web", "cat", "/etc/mark").stdout == "prefetched"

        registry.forbidden.clear()
        tasks, registry.login = shell.tasks(), "ann:secret"
        shell.write("compose.yaml", pulled.replace("sleep 999", "sleep 998"))
        failure = shell.compose("up", "-d", code=10).stderr
        assert "requires authentication" in failure
        registry.login = ""
        first_manifest = registry.manifest
        with ImageRegistry(image_layer("forbidden")) as newer:  # The tag resolves, but the download fails.
            registry.blobs |= newer.blobs
            registry.manifest = newer.manifest
        registry.forbidden[f"/v2/web/blobs/{next(iter(newer.blobs))}"] = b""
        shell.compose("up", "-d", code=10)
        reason = "web cannot fetch its new image"
        shell.cluster.until(lambda: reason in shell.compose("history", "-o", "json").stdout, "the release has failed")
        assert shell.tasks() == tasks
        registry.forbidden.clear()
        shell.compose("up", "-d")
        assert shell.tasks() != tasks
        shell.compose("plan")
        registry.manifest = first_manifest
        assert "a newer image of web" in shell.compose("plan", code=1).stdout
        shell.compose("restart")
        assert shell.compose("exec", "web", "cat", "/etc/mark").stdout == "prefetched"


def test_dependency_keeps_its_image_in_a_run_after_a_rollback(shell):
    shell.write("Dockerfile", f"FROM {IMAGE}\nCOPY version /version\n")
    shell.write(
        "compose.yaml",
        f"""
        services:
          api:
            <<: {{build: ., command: "sh -c 'grep good /version && exec sleep 999'", {QUICK}}}
            healthcheck: {{test: grep good /version, interval: 1s}}
          tool: {{image: "{IMAGE}", depends_on: [api], profiles: [tools]}}
        """,
    )
    shell.write("version", "good")
    shell.compose("up", "-d")
    shell.write("version", "bad")
    assert "rolled back" in shell.compose("up", "-d", "--build", code=10).stderr
    tasks = shell.compose("ps", "-q", "api").stdout
    shell.compose("run", "tool", "true")
    assert shell.compose("ps", "-q", "api").stdout == tasks
    shell.compose("stop")
    shell.compose("run", "tool", "true")
    assert shell.compose("exec", "api", "cat", "/version").stdout == "good"
