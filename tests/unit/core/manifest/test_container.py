"""How a manifest describes a container, and which values are rejected."""

import pytest

from cloudless.core.identity.privileges import find_privileges
from cloudless.core.manifest import diff_fields, parse_manifest
from cloudless.core.manifest.defaults import complete_spec
from cloudless.core.manifest.redaction.spec_redaction import redact_record, restore_redacted_values
from cloudless.core.manifest.serialization import write_spec
from cloudless.core.model import ContainerSettings, Device, Dns, WorkloadRecord
from cloudless.core.scheduling.required_features import needed_features
from cloudless.core.tasks.task_template import same_task_template
from cloudless.errors import InvalidSpec

IMAGE = {"image": "web:1"}
COMMAND = {"command": ["run"]}
SET = {
    "workingDir": "/srv",
    "stopSignal": "SIGINT",
    "logSize": "50Mi",
    "tty": True,
    "stdin": True,
    "hostname": "web",
    "extraHosts": {"db": "10.0.0.7", "host.docker.internal": "host-gateway"},
    "dns": {"servers": ["10.0.0.53"], "search": ["example.com"], "options": ["ndots:2"]},
    "shmSize": "256Mi",
    "sysctls": {"net.core.somaxconn": "1024"},
    "hostNetwork": True,
    "devices": [{"path": "/dev/zigbee", "containerPath": "/dev/ttyUSB0"}],
    "containerLabels": {"traefik.enable": "true"},
    "securityContext": {"privileged": True},
}
BY_NAME = {"securityContext": {"runAsUser": "postgres"}}
"""Every field, as it is also written back."""


def read(**spec):
    document = {"apiVersion": "cloudless/v1", "kind": "Workload", "metadata": {"name": "web"}, "spec": spec}
    return parse_manifest(document).spec


@pytest.mark.parametrize("name", SET)
def test_a_field_is_read_and_written_back_and_starts_a_rollout(name):
    before, after = read(**IMAGE), read(**IMAGE, **{name: SET[name]})
    assert write_spec(after)[name] == SET[name]
    assert read(**write_spec(after)) == after
    assert not same_task_template(before, after)
    assert diff_fields(before, after)


def test_what_sets_none_of_them_is_as_it_was():
    assert read(**IMAGE).container == ContainerSettings()
    assert needed_features(read(**IMAGE)) == ()


def test_short_forms_come_to_the_same():
    spec = read(
        **IMAGE,
        stopSignal="int",
        sysctls={"net.core.somaxconn": 1024},
        dns={"servers": ["0:0::1"]},
        devices=["/dev/snd"],
    )
    assert (spec.stop_signal, spec.container.sysctls) == ("SIGINT", {"net.core.somaxconn": "1024"})
    assert spec.container.devices == (Device(path="/dev/snd"),)
    assert spec.container.dns == Dns(servers=("::1",))


@pytest.mark.parametrize(
    ("spec", "field"),
    [
        ({"workingDir": "srv"}, "workingDir"),
        ({"stopSignal": "SIGSTOP"}, "stopSignal"),
        ({"stopSignal": 65}, "stopSignal"),
        ({"hostname": "a b"}, "hostname"),
        ({"hostname": "x" * 64}, "hostname"),
        ({"extraHosts": {"db": "db2"}}, "extraHosts.db"),
        ({"extraHosts": {"a b": "10.0.0.1"}}, "extraHosts"),
        ({"extraHosts": ["db:10.0.0.1"]}, "extraHosts"),
        ({"dns": {"servers": ["dns.example"]}}, "dns.servers[0]"),
        ({"dns": {"search": ["-"]}}, "dns.search[0]"),
        ({"dns": {"options": ["a b"]}}, "dns.options[0]"),
        ({"dns": {"nameservers": []}}, "dns"),
        ({"shmSize": "much"}, "shmSize"),
        ({"sysctls": {"vm.max_map_count": 262144}}, "sysctls"),
        ({"hostNetwork": True, "sysctls": {"net.core.somaxconn": 1}}, "sysctls.net.core.somaxconn"),
        ({"hostNetwork": True, "ports": [{"name": "http", "containerPort": 80}]}, "ports[0].containerPort"),
        ({"devices": ["/etc/passwd"]}, "devices[0].path"),
        ({"devices": ["/dev/../etc/passwd"]}, "devices[0].path"),
        ({"devices": ["/dev/ttyUSB0:/dev/ttyUSB1"]}, "devices[0].path"),
        ({"devices": [7]}, "devices[0]"),
        ({"devices": ["/dev/snd", {"path": "/dev/a", "containerPath": "/dev/snd"}]}, "devices[1]"),
        ({"containerLabels": {"cloudless.task": "t1"}}, "containerLabels.cloudless.task"),
    ],
)
def test_errors_are_reported_by_field(spec, field):
    with pytest.raises(InvalidSpec) as refused:
        read(**IMAGE, **spec)
    assert [problem.field for problem in refused.value.problems] == [f"spec.{field}"]


def test_a_user_is_said_by_name_or_number():
    for task in (IMAGE, COMMAND):
        spec = read(**task, **BY_NAME)
        assert spec.security_context.run_as_user_name == "postgres"
        assert write_spec(spec)["securityContext"]["runAsUser"] == "postgres"
        assert complete_spec(spec, (), None, "0.15").spec == spec
        assert find_privileges(spec) == (() if task == IMAGE else ("spec.securityContext.runAsUser: postgres",))
    assert read(**IMAGE, securityContext={"runAsUser": 0}).security_context.run_as_user == 0
    for wrong, words in (("a b", "name or number"), ("1000", "without quotes"), (-1, "must be between 0 and")):
        with pytest.raises(InvalidSpec, match=rf"spec\.securityContext\.runAsUser: .*{words}"):
            read(**IMAGE, securityContext={"runAsUser": wrong})
    with pytest.raises(InvalidSpec, match="cannot run as root \\(user root\\) when `runAsNonRoot` is true"):
        read(**IMAGE, securityContext={"runAsUser": "root", "runAsNonRoot": True})


@pytest.mark.parametrize("name", SET)
def test_a_process_has_a_directory_a_stop_signal_and_a_log_and_is_refused_the_rest(name):
    if name in ("workingDir", "stopSignal", "logSize"):
        assert read(**COMMAND, **{name: SET[name]})
        return
    with pytest.raises(InvalidSpec, match=rf"spec\.{name}.*: only the docker executor supports this field"):
        read(**COMMAND, **{name: SET[name]})


def test_a_password_in_a_label_is_hidden_and_comes_back():
    spec = read(
        **IMAGE, containerLabels={"db.url": "postgres://web:hunter22@db/x", "db.password": "hunter22", "a": "b"}
    )
    shown = redact_record(WorkloadRecord(namespace="n", name="web", uid="u", spec=spec)).spec
    assert "hunter22" not in str(shown.container.labels)
    assert shown.container.labels["a"] == "b"
    assert restore_redacted_values(shown, spec) == spec
