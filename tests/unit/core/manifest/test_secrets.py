"""Which secrets a manifest names, which files it has, and how they are written back."""

import pytest

from cloudless.core.manifest import diff_fields, diff_values, parse_manifest
from cloudless.core.manifest.serialization import write_spec
from cloudless.core.manifest.warnings import find_warnings
from cloudless.core.model import SecretUse
from cloudless.core.scheduling.required_features import needed_features
from cloudless.errors import InvalidSpec


def read(secrets, **spec):
    spec = {"command": ["run"], "secrets": secrets, **spec}
    document = {"apiVersion": "cloudless/v1", "kind": "Workload", "metadata": {"name": "web"}, "spec": spec}
    return parse_manifest(document).spec


def test_a_name_alone_is_a_file_of_that_name():
    spec = read(["db_password", {"name": "tls", "file": "server.key"}, {"name": "api", "env": "API_KEY"}])
    assert spec.secrets == (
        SecretUse(name="db_password", file="db_password"),
        SecretUse(name="tls", file="server.key"),
        SecretUse(name="api", env="API_KEY"),
    )
    written = write_spec(spec)["secrets"]
    assert written == [
        {"name": "db_password"},
        {"name": "tls", "file": "server.key"},
        {"name": "api", "env": "API_KEY"},
    ]
    assert read(written) == spec
    assert "secrets" in needed_features(spec)


@pytest.mark.parametrize(
    ("secrets", "field"),
    [
        (["../etc/passwd"], "spec.secrets[0].name"),
        ([{"file": "x"}], "spec.secrets[0].name"),
        ([{"name": "a", "file": "x/y"}], "spec.secrets[0].file"),
        ([{"name": "a", "env": "A-B"}], "spec.secrets[0].env"),
        ([{"name": "a", "env": "A", "file": "b"}], "spec.secrets[0].env"),
        (["a", "a"], "spec.secrets[1].file"),
        ([{"name": "a", "env": "A"}, {"name": "b", "env": "A"}], "spec.secrets[1].env"),
        ([{"name": "a", "env": "MODE"}], "spec.secrets[0].env"),
        ([{"name": "a", "version": 1}], "spec.secrets[0]"),
        ([7], "spec.secrets[0]"),
        ("db", "spec.secrets"),
    ],
)
def test_errors_are_reported_by_field(secrets, field):
    with pytest.raises(InvalidSpec) as refused:
        read(secrets, env={"MODE": "fast"})
    assert [problem.field for problem in refused.value.problems] == [field]


def test_another_version_is_a_difference_though_no_manifest_says_it():
    before, after = (read(["db"]), read(["db"]))
    object.__setattr__(after, "secrets", (SecretUse(name="db", file="db", version=2),))
    assert diff_fields(before, after) == ("secrets[].version",)
    assert diff_values(before, after) == (("secrets[].version", '{"db": 0}', '{"db": 2}'),)


def test_a_variable_of_a_container_is_warned_of():
    assert find_warnings(read([{"name": "a", "env": "A"}])) == ()
    (warning,) = find_warnings(read([{"name": "a", "env": "A"}], command=[], image="web:1"))
    assert "Docker stores environment variables in plaintext" in warning


@pytest.mark.parametrize(
    ("files", "image", "field"),
    [
        ([{"path": "a", "content": "1"}, {"path": "b"}], "", ""),
        ([{"path": "/etc/a"}], "web:1", ""),
        ([{"path": "/etc/a"}], "", "files[0].path"),
        ([{"path": "a"}], "web:1", "files[0].path"),
        ([{"path": "../a"}], "", "files[0].path"),
        ([{"path": "/etc/../a"}], "web:1", "files[0].path"),
        ([{"path": "a"}, {"path": "a"}], "", "files[1].path"),
        ([{"path": "a", "content": "$(CLOUDLESS_PORT_X)"}], "", "files[0].content"),
        ([{"path": "a", "content": "x" * 60_000}], "", ""),
        ([{"path": "a", "config": "app.conf"}], "", ""),
        ([{"path": "a", "config": "app.conf", "content": ""}], "", "files[0].config"),
        ([{"path": "a", "config": "../app"}], "", "files[0].config"),
        ([{"path": "a", "config": ""}], "", "files[0].config"),
    ],
)
def test_files_have_the_paths_that_their_executor_can_give_them(files, image, field):
    def read_them():
        return read([], files=files, **({"image": image, "command": []} if image else {}))

    if not field:
        spec = read_them()
        written = write_spec(spec)
        assert read(written.pop("secrets", []), **written).files == spec.files
        assert "files" in needed_features(spec)
        return
    with pytest.raises(InvalidSpec) as refused:
        read_them()
    assert [problem.field for problem in refused.value.problems] == [f"spec.{field}"]
