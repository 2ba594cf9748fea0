"""The `mode`, `uid` and `gid` of secrets and files in manifests."""

import pytest

from cloudless.adapters.yaml_documents import dump_yaml, load_documents
from cloudless.core.identity.privileges import find_privileges
from cloudless.core.manifest import same_task_template
from cloudless.core.manifest.serialization import write_spec
from cloudless.core.scheduling.required_features import needed_features
from cloudless.core.tasks.node_features import RUN_AS_USER
from tests.unit.core.manifest import samples

CONTAINER, PROCESS = "image: db", "command: [run]"


def read(fields, task=CONTAINER):
    return samples.read(load_documents(f"{{{task}, secrets: [{{name: key, {fields}}}]}}")[0])


@pytest.mark.parametrize("written", ["0440", "0o440", '"0440"', '"440"', "288"])
def test_every_octal_form_and_the_decimal_value_give_the_same_mode(written):
    spec, problems = read(f"mode: {written}")
    assert (spec.secrets[0].mode, problems) == (0o440, [])


@pytest.mark.parametrize(
    ("fields", "message"),
    [
        (
            "mode: 400",
            'the unquoted mode 400 is parsed as a decimal number (octal 0620); put the mode in quotes, such as "0400"',
        ),
        ("mode: 644", 'such as "0644"'),
        ("mode: 04755", "set-user-ID"),
        ('mode: "2440"', "set-group-ID"),
        ("mode: 0480", "must be an octal file mode"),
        ("mode: -1", "must be an octal file mode"),
        ("mode: true", "must be an octal file mode"),
        ("mode: u=r", "must be an octal file mode"),
        ("uid: -1", "must be the name or number of a user"),
        ("uid: 4294967295", "must be the name or number of a user"),
        ('uid: "999:999"', "must be the name or number of a user"),
        ("gid: true", "must be the name or number of a group"),
        ("env: KEY, uid: 1", "apply only to secret files"),
    ],
)
def test_invalid_permissions_are_rejected(fields, message):
    (problem,) = read(fields)[1]
    assert message in str(problem)


@pytest.mark.parametrize("fields", ['mode: "0620", uid: "0999", gid: postgres', "mode: 0, uid: 0, gid: 0"])
def test_permissions_survive_writing_and_reading_the_manifest(fields):
    spec, _ = read(fields)
    assert samples.read(load_documents(dump_yaml(write_spec(spec)))[0]) == (spec, [])
    assert not same_task_template(spec, read("file: key")[0])


def test_another_owner_is_a_privilege_and_needs_a_root_agent_only_for_a_process():
    process, container = read("uid: root", PROCESS)[0], read("uid: root")[0]
    assert "spec.secrets[].uid: root" in find_privileges(process)
    assert RUN_AS_USER in needed_features(process)
    assert find_privileges(container) == ()
    assert RUN_AS_USER not in needed_features(container)
    assert RUN_AS_USER not in needed_features(read("mode: 0440", PROCESS)[0])
