"""What the engine is asked to create, what is read from its answers, and what its refusals mean: no engine needed."""

from __future__ import annotations

from typing import Any

import pytest

from cloudless.adapters.docker.container_config import build_container_config, container_name
from cloudless.adapters.docker.container_state import read_container
from cloudless.adapters.docker.engine_errors import EngineApiError, classify_pull_error, classify_start_error
from cloudless.adapters.docker.engine_features import starts_with_init
from cloudless.core.model import (
    ContainerSettings,
    Device,
    Dns,
    Limits,
    Port,
    PortProtocol,
    Probe,
    ProbeKind,
    Resources,
    Rlimit,
    SecurityContext,
    SidecarOf,
    TaskSpec,
    Volume,
)
from cloudless.core.tasks.gpus import Gpu, GpuVendor
from cloudless.errors import ExecutorUnavailable, ImageMissing, PermanentError, PortTaken, TemporaryError
from cloudless.ports import ImageLogin, InjectedFiles, StartRequest


def create(**spec: Any) -> dict[str, Any]:
    request = {name: spec.pop(name) for name in ("ports_given", "env_given", "labels") if name in spec}
    return build_container_config(
        StartRequest(
            task_id="t1",
            attempt=2,
            spec=TaskSpec(image="web:1", **spec),
            env=request.get("env_given", {}),
            ports=request.get("ports_given", {}),
            labels=request.get("labels", {}),
        ),
        "agent-1",
    )


def test_a_container_carries_whose_it_is() -> None:
    labels = create(labels={"workload": "web", "namespace": "default"}, ports_given={"http": 20_001})["Labels"]
    assert labels == {
        "cloudless.task": "t1",
        "cloudless.attempt": "2",
        "cloudless.agent_id": "agent-1",
        "cloudless.ports": '{"http": 20001}',
        "cloudless.workload": "web",
        "cloudless.namespace": "default",
    }
    assert container_name("t1", 2) == "cloudless-t1-2"


def test_a_label_cannot_pretend_another_task() -> None:
    assert create(labels={"task": "t9", "agent_id": "other"})["Labels"]["cloudless.task"] == "t1"


@pytest.mark.parametrize(("grace_s", "timeout_s"), [(0, 5), (0.5, 5), (10, 10), (10.4, 11)])
def test_the_stop_timeout_covers_the_grace_period_and_has_a_minimum(grace_s, timeout_s) -> None:
    assert create(stop_grace_s=grace_s)["StopTimeout"] == timeout_s


def test_without_command_and_arguments_the_image_decides() -> None:
    document = create()
    assert document["Image"] == "web:1"
    assert "Entrypoint" not in document
    assert "Cmd" not in document
    assert "User" not in document


def test_ports_are_published_and_the_task_receives_its_container_port_numbers() -> None:
    document = create(
        command=("serve", "--port=$(CLOUDLESS_PORT_HTTP)"),
        args=("$(CLOUDLESS_PORT_DNS)",),
        env={"AT": ":$(CLOUDLESS_PORT_HTTP)", "CLOUDLESS_NODE_ID": "forged"},
        env_given={"CLOUDLESS_NODE_ID": "n1"},
        ports=(Port(name="http", container_port=80), Port(name="dns", protocol=PortProtocol.UDP)),
        ports_given={"http": 20_001, "dns": 20_002},
    )
    assert document["HostConfig"]["PortBindings"] == {
        "80/tcp": [{"HostPort": "20001"}],
        "20002/udp": [{"HostPort": "20002"}],
    }
    assert document["ExposedPorts"] == {"80/tcp": {}, "20002/udp": {}}
    assert document["Entrypoint"] == ["serve", "--port=80"]
    assert document["Cmd"] == ["20002"]
    assert {"AT=:80", "CLOUDLESS_PORT_HTTP=80", "CLOUDLESS_NODE_ID=n1", "CLOUDLESS_TASK_ID=t1"} <= {*document["Env"]}


def test_a_cpu_limit_below_what_the_kernel_knows_is_raised_to_that() -> None:
    assert create(limits=Limits(cpu_millicores=1))["HostConfig"]["CpuQuota"] == 1_000


@pytest.mark.parametrize(
    ("asked", "image", "own"),
    [
        ({}, {"Entrypoint": ["/init"], "Cmd": ["web"]}, True),
        ({}, {"Cmd": ["/usr/bin/tini", "--", "web"]}, True),
        ({"Entrypoint": ["web"]}, {"Entrypoint": ["/init"]}, False),
        ({"Entrypoint": ["dumb-init", "web"]}, {}, True),
        ({"Cmd": ["-v"]}, {"Entrypoint": ["web"], "Cmd": ["init"]}, False),
        ({}, {}, False),
        ({"Entrypoint": []}, {"Entrypoint": ["/init"], "Cmd": ["serve"]}, False),
        ({"Entrypoint": [""], "Cmd": ["/init"]}, {"Entrypoint": ["sh"]}, True),
    ],
)
def test_an_image_that_starts_with_an_init_process_is_detected(asked: Any, image: Any, own: bool) -> None:
    assert starts_with_init(asked, image) is own


def test_limits_volumes_and_bounds_become_the_engines() -> None:
    config = create(
        requests=Resources(cpu_millicores=500),
        limits=Limits(cpu_millicores=1500, memory_mb=64, pids=20),
        volumes=(
            Volume(name="data", mount_path="/data", host_path="/srv/data", read_only=True),
            Volume(name="scratch", mount_path="/scratch"),
            Volume(name="fast", mount_path="/fast", size_mb=8),
        ),
        security_context=SecurityContext(
            read_only_root=True,
            add_capabilities=("NET_ADMIN",),
            drop_capabilities=("ALL",),
            private_tmp=True,
            rlimits=(Rlimit(name="nofile", soft=10, hard=20),),
        ),
    )["HostConfig"]
    assert (config["CpuPeriod"], config["CpuQuota"]) == (100_000, 150_000)
    assert config["Memory"] == config["MemorySwap"] == 64 * 1024 * 1024
    assert (config["PidsLimit"], config["CpuShares"]) == (20, 512)
    assert (config["ReadonlyRootfs"], config["CapAdd"], config["CapDrop"]) == (True, ["NET_ADMIN"], ["ALL"])
    assert config["Ulimits"] == [{"Name": "nofile", "Soft": 10, "Hard": 20}]
    assert config["Tmpfs"] == {"/tmp": "mode=1777"}
    bind, own, bounded = config["Mounts"]
    assert bind == {"Target": "/data", "ReadOnly": True, "Type": "bind", "Source": "/srv/data"}
    assert (own["Type"], own["Source"], own["ReadOnly"]) == ("volume", "cloudless-t1-scratch", False)
    assert own["VolumeOptions"]["Labels"]["cloudless.task"] == "t1"
    assert "size=8m" in bounded["VolumeOptions"]["DriverConfig"]["Options"]["o"]
    assert config["RestartPolicy"] == {"Name": "no"}


def test_a_container_that_says_nothing_is_as_the_engine_has_it() -> None:
    document = create()
    assert not document.keys() & {"WorkingDir", "StopSignal", "Hostname", "Tty", "OpenStdin"}
    settings = {
        "ExtraHosts",
        "Dns",
        "DnsSearch",
        "DnsOptions",
        "ShmSize",
        "Sysctls",
        "NetworkMode",
        "Privileged",
        "Devices",
    }
    assert not document["HostConfig"].keys() & settings


def test_settings_of_the_container_become_the_engines() -> None:
    document = create(
        working_dir="/srv",
        stop_signal="SIGINT",
        log_size_mb=3,
        ports=(Port(name="http"),),
        ports_given={"http": 8080},
        security_context=SecurityContext(privileged=True),
        container=ContainerSettings(
            hostname="web",
            tty=True,
            stdin=True,
            extra_hosts={"db": "10.0.0.7", "gate": "host-gateway"},
            dns=Dns(servers=("10.0.0.53",), search=("example.com",), options=("ndots:2",)),
            shm_mb=256,
            sysctls={"kernel.shmmax": "1"},
            host_network=True,
            devices=(Device(path="/dev/zigbee", container_path="/dev/ttyUSB0"),),
            labels={"traefik.enable": "true", "cloudless.task": "t9"},
        ),
    )
    assert (document["WorkingDir"], document["StopSignal"], document["Hostname"]) == ("/srv", "SIGINT", "web")
    assert document["Labels"]["traefik.enable"] == "true"
    assert document["Labels"]["cloudless.task"] == "t1"
    assert (document["Tty"], document["OpenStdin"]) == (True, True)
    config = document["HostConfig"]
    assert config["LogConfig"]["Config"] == {"max-size": "1536k", "max-file": "2", "tag": "cloudless/__t1_2"}
    assert config["ExtraHosts"] == ["db:10.0.0.7", "gate:host-gateway"]
    assert (config["Dns"], config["DnsSearch"], config["DnsOptions"]) == (["10.0.0.53"], ["example.com"], ["ndots:2"])
    (device,) = config["Devices"]
    assert (device["PathOnHost"], device["PathInContainer"]) == ("/dev/zigbee", "/dev/ttyUSB0")
    assert (config["ShmSize"], config["Sysctls"]) == (256 * 1024 * 1024, {"kernel.shmmax": "1"})
    assert (config["NetworkMode"], config["Privileged"], config["PortBindings"]) == ("host", True, {})


@pytest.mark.parametrize(
    ("security", "user"),
    [
        (SecurityContext(run_as_user=7), "7"),
        (SecurityContext(run_as_user_name="web", run_as_group=9), "web:9"),
        (SecurityContext(run_as_user=0, run_as_group=9), "0:9"),
    ],
)
def test_the_user_is_given_by_numbers(security: SecurityContext, user: str) -> None:
    assert create(security_context=security)["User"] == user


def test_a_group_without_a_user_is_refused() -> None:
    with pytest.raises(PermanentError, match="runAsUser"):
        create(security_context=SecurityContext(run_as_group=9))


def test_a_task_without_an_image_can_never_start() -> None:
    with pytest.raises(PermanentError, match="no image"):
        build_container_config(StartRequest(task_id="t1", attempt=1, spec=TaskSpec()), "agent-1")


@pytest.mark.parametrize("task_id", ["", "..", "a/b", "x" * 200])
def test_a_task_id_cannot_name_another_container(task_id: str) -> None:
    with pytest.raises(PermanentError):
        container_name(task_id, 1)


# --- what the engine tells ----------------------------------------------------------------------


def document(memory: int = 0, **state: Any) -> dict[str, Any]:
    return {
        "Id": "c1",
        "Config": {
            "Labels": {
                "cloudless.task": "t1",
                "cloudless.attempt": "2",
                "cloudless.agent_id": "agent-1",
                "cloudless.ports": '{"http": 20001}',
            }
        },
        "HostConfig": {"Memory": memory},
        "State": {
            "Running": False,
            "StartedAt": "2026-01-01T00:00:00.123456789Z",
            "FinishedAt": "2026-01-01T00:00:02.123456789Z",
            "ExitCode": 0,
            **state,
        },
    }


def test_a_living_container_is_read() -> None:
    container = read_container(document(Running=True, Pid=77, FinishedAt="0001-01-01T00:00:00Z"), 1_767_225_605_123)
    assert container is not None
    instance = container.instance
    assert (instance.task_id, instance.attempt, instance.running, instance.pid) == ("t1", 2, True, 77)
    assert (instance.started_at_ms, instance.ran_s) == (1_767_225_600_123, 5.0)
    assert instance.ports == {"http": 20_001}
    assert (container.owner, container.started, container.stop_signal) == ("agent-1", True, "SIGTERM")


@pytest.mark.parametrize(
    ("told", "code", "number"),
    [(0, 0, 0), (3, 3, 0), (143, -1, 15), (137, -1, 9), (128, 128, 0), (160, 160, 0), (255, 255, 0)],
)
def test_exit_codes_above_128_are_signals(told: int, code: int, number: int) -> None:
    container = read_container(document(ExitCode=told), 0)
    assert container is not None
    assert (container.instance.exit_code, container.instance.signal) == (code, number)
    assert container.instance.ran_s == 2.0


def test_a_lack_of_memory_is_named_with_its_limit() -> None:
    killed = read_container(document(64 * 1024 * 1024, ExitCode=137, OOMKilled=True), 0)
    survived = read_container(document(64 * 1024 * 1024, ExitCode=1, OOMKilled=True), 0)
    assert killed is not None
    assert killed.instance.message == "the task was killed because it ran out of memory (limit 64 MB)"
    assert survived is not None
    assert "one of its processes ran out of memory and was killed (limit 64 MB)" in survived.instance.message


def test_a_container_that_never_ran_is_told_apart() -> None:
    container = read_container(document(StartedAt="0001-01-01T00:00:00Z", FinishedAt="0001-01-01T00:00:00Z"), 0)
    assert container is not None
    assert not container.started


@pytest.mark.parametrize("labels", [{}, {"cloudless.task": "t1"}, {"cloudless.task": "t1", "cloudless.attempt": "x"}])
def test_what_has_other_labels_is_no_attempt(labels: dict[str, str]) -> None:
    assert read_container({"Config": {"Labels": labels}, "State": {}}, 0) is None


# --- what refusals mean -------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("status", "message", "exit_code", "error"),
    [
        (500, "driver failed: Bind for 0.0.0.0:80 failed: port is already allocated", 128, PortTaken),
        (500, "listen tcp4 0.0.0.0:80: bind: address already in use", 128, PortTaken),
        (400, 'exec: "nope": executable file not found in $PATH: unknown', 127, PermanentError),
        (404, "runc create failed: no such file or directory", 127, PermanentError),
        (400, "bind source path does not exist: /nowhere", 0, PermanentError),
        (404, "No such image: web:1", 0, TemporaryError),
        (500, "context deadline exceeded", 0, TemporaryError),
    ],
)
def test_a_refused_start_is_typed(status: int, message: str, exit_code: int, error: type[Exception]) -> None:
    assert type(classify_start_error(EngineApiError(status, message), exit_code, "nope")) is error


@pytest.mark.parametrize(
    ("message", "error"),
    [
        ("manifest for web:1 not found: manifest unknown: manifest unknown", ImageMissing),
        ("pull access denied for web, repository does not exist or may require 'docker login'", ImageMissing),
        ("Get https://registry/v2/: unauthorized: authentication required", ImageMissing),
        ("toomanyrequests: You have reached your pull rate limit", TemporaryError),
        ("dial tcp: lookup registry.example on 127.0.0.53:53: no such host", TemporaryError),
        ("net/http: request canceled while waiting for connection", TemporaryError),
    ],
)
def test_a_failed_pull_is_missing_or_temporary(message: str, error: type[Exception]) -> None:
    found = classify_pull_error("web:1", message)
    assert type(found) is error
    assert "web:1" in str(found)


def test_a_registry_that_refuses_is_named_with_the_command_that_helps() -> None:
    refusal = "error from registry: denied"
    unset = classify_pull_error("ghcr.io/team/web:1", refusal)
    assert (
        "does not exist or requires authentication (to log in, run `cloudless registry login ghcr.io`)"
        in str(unset)[:120]
    )
    login = ImageLogin(registry="ghcr.io", username="ci", command="cloudless registry login ghcr.io -n team")
    found = classify_pull_error("ghcr.io/team/web:1", refusal, login)
    cure = "to update the credentials, run `cloudless registry login ghcr.io -n team`"
    assert str(found).startswith(f"registry ghcr.io rejected the credentials of user ci; {cure}")
    of_helper = str(classify_pull_error("ghcr.io/team/web:1", refusal, ImageLogin(registry="ghcr.io", helper="cloud")))
    assert "rejected the credentials of docker-credential-cloud (" in of_helper


def test_a_misspelt_image_is_not_blamed_on_the_login():
    refusal = "pull access denied for ngnix, repository does not exist or may require 'docker login'"
    found = classify_pull_error("ngnix", refusal, ImageLogin(registry="docker.io", username="ci", command="c"))
    assert str(found).startswith("image ngnix does not exist, or user ci is not allowed to pull it")


def test_injected_files_are_mounted_read_only_and_their_path_is_passed_to_the_task() -> None:
    spec = TaskSpec(image="web:1", command=("run", "--key=$(CLOUDLESS_SECRETS)/key"))
    env = {"CLOUDLESS_SECRETS": "/run/secrets"}
    given = (InjectedFiles("/run/x/t1", {}, {"": "/run/secrets"}), InjectedFiles("/run/y/t1", {}, {"0": "/etc/a.conf"}))
    request = StartRequest(task_id="t1", attempt=1, spec=spec, env=env, injected_files=given)
    document = build_container_config(request, "agent-1")
    assert document["Entrypoint"] == ["run", "--key=/run/secrets/key"]
    assert document["HostConfig"]["Mounts"] == [
        {"Type": "bind", "Source": "/run/x/t1", "Target": "/run/secrets", "ReadOnly": True},
        {"Type": "bind", "Source": "/run/y/t1/0", "Target": "/etc/a.conf", "ReadOnly": True},
    ]


def test_a_container_has_its_gpus_and_no_others() -> None:
    nvidia = tuple(Gpu(name, GpuVendor.NVIDIA, (f"/dev/{name}",)) for name in ("GPU-a", "GPU-b"))
    amd = Gpu("GPU-1", GpuVendor.AMD, ("/dev/kfd", "/dev/dri/renderD128"), (44, 105))
    own = ContainerSettings(devices=(Device(path="/dev/snd"),))

    def host_config(*gpus: Gpu) -> dict[str, Any]:
        request = StartRequest(task_id="t1", attempt=1, spec=TaskSpec(image="web:1", container=own), gpus=gpus)
        config: dict[str, Any] = build_container_config(request, "agent-1")["HostConfig"]
        return config

    # As `docker run --gpus '"device=GPU-a,GPU-b"'` asks.
    assert host_config(*nvidia)["DeviceRequests"] == [
        {"Driver": "nvidia", "DeviceIDs": ["GPU-a", "GPU-b"], "Capabilities": [["gpu"]]}
    ]
    given = host_config(amd)
    assert [device["PathOnHost"] for device in given["Devices"]] == ["/dev/snd", "/dev/dri/renderD128", "/dev/kfd"]
    assert given["GroupAdd"] == ["44", "105"]
    assert not {"DeviceRequests", "GroupAdd"} & host_config().keys()


@pytest.mark.parametrize(
    ("status", "message"),
    [
        (403, "error from registry: access forbidden"),
        (401, "error from registry: HTTP Basic: Access denied"),
        (403, "error from registry: any wording of the registry"),
        (0, "error from registry: Your authorization token has expired. Reauthenticate and try again."),
        (500, "unknown: unexpected status from HEAD request to https://r.example/v2/web/manifests/1: 403 Forbidden"),
        (500, 'error parsing HTTP 403 response body: unexpected end of JSON input: ""'),
    ],
)
def test_every_refusal_of_a_registry_suggests_a_login(status: int, message: str) -> None:
    error = classify_pull_error("r.example/web:1", message, status=status)
    assert type(error) is ImageMissing
    assert "cloudless registry login r.example" in str(error)


@pytest.mark.parametrize(
    ("status", "message"),
    [
        (500, 'Get "https://r.example/v2/": Forbidden'),
        (500, "x509: certificate has expired or is not yet valid"),
        (403, "error from registry: You have reached your unauthenticated pull rate limit."),
    ],
)
def test_a_proxy_a_certificate_or_a_rate_limit_is_not_blamed_on_the_login(status: int, message: str) -> None:
    assert type(classify_pull_error("r.example/web:1", message, status=status)) is TemporaryError


def test_the_rate_limit_of_anonymous_pulls_suggests_a_login_of_the_cluster() -> None:
    error = classify_pull_error("nginx:1", "toomanyrequests: You have reached your unauthenticated pull rate limit.")
    assert type(error) is TemporaryError
    assert "run `cloudless registry login docker.io`" in error.message


@pytest.mark.parametrize(
    ("program", "score", "may_lower", "expected"),
    [
        ("web", 0, True, None),
        ("mongod", 0, True, -500),
        ("mongod", 9, False, 9),
        ("mongod", 0, False, None),
        ("web", -100, False, None),
    ],
)
def test_the_kernel_kills_a_database_last_if_the_host_permits_that(monkeypatch, program, score, may_lower, expected):
    monkeypatch.setattr("cloudless.adapters.docker.container_config.has_lowered_oom_score", lambda: may_lower)
    config = create(args=(program,), container=ContainerSettings(oom_score_adj=score))
    assert config["HostConfig"].get("OomScoreAdj") == expected


def test_the_engine_does_not_run_an_image_healthcheck_that_is_replaced_or_disabled() -> None:
    command, of_image = Probe(kind=ProbeKind.EXEC, command=("ok",)), Probe(kind=ProbeKind.EXEC, of_image=True)
    assert create(readiness_probe=command)["Healthcheck"] == {"Test": ["NONE"]}
    assert "Healthcheck" not in create(readiness_probe=command, liveness_probe=of_image)
    assert "Healthcheck" not in create()
    assert create(container=ContainerSettings(no_healthcheck=True))["Healthcheck"] == {"Test": ["NONE"]}


def test_a_sidecar_joins_the_container_of_its_owner_and_never_gets_a_network_of_its_own() -> None:
    container = ContainerSettings(sidecar_of=SidecarOf(workload="vpn", network=True, pid=True))
    request = StartRequest(
        task_id="t1", attempt=1, spec=TaskSpec(image="web:1", container=container), owner=("vpn-a", 3)
    )
    config = build_container_config(request, "a1")["HostConfig"]
    assert config["NetworkMode"] == config["PidMode"] == "container:cloudless-vpn-a-3"
    assert "IpcMode" not in config
    with pytest.raises(PermanentError, match="not bound to a task of workload vpn"):
        create(container=container)


@pytest.mark.parametrize(
    "message",
    [
        "cannot join network of a non running container: 0123abcd",
        "cannot join network namespace of a non running container: container cloudless-vpn-a-3 is exited",
        "Container 0123abcd is not running",
        "No such container: cloudless-vpn-a-3",
    ],
)
def test_a_sidecar_waits_if_its_owner_exits_during_its_start(message: str) -> None:
    assert type(classify_start_error(EngineApiError(409, message), 0, "")) is ExecutorUnavailable
