"""`compose convert` and `config`, and the options of all commands."""

import json

import pytest
from click.testing import CliRunner

from cloudless.adapters.yaml_documents import load_documents
from cloudless.cli.main import cli
from cloudless.core.manifest.document import parse_manifests
from tests.unit.cli.compose.projects import specs, write


def compose(*words):
    return CliRunner().invoke(cli, ["compose", *words])


@pytest.mark.parametrize("form", ["yaml", "json"])
def test_what_is_printed_can_be_applied_and_the_rest_goes_to_stderr(folder, form):
    (folder / "site").mkdir()
    (folder / "key").write_text("hush")
    web = {"build": ".", "volumes": ["./site:/site:ro"], "secrets": ["key"], "environment": {"MODE": "022"}}
    write({"web": web, "copy": {"image": "x", "volumes_from": ["web"]}}, secrets={"key": {"file": "key"}})
    done = compose("convert", "-o", form)
    manifests = parse_manifests(load_documents(done.stdout))
    assert [(one.namespace, one.name) for one in manifests] == [("shop", "web"), ("shop", "copy")]
    assert manifests[0].spec.env == {"MODE": "022"}
    for step in ("image push -n shop shop-web", "folder push -n shop dir-site-", f"secret set -n shop key -f {folder}"):
        assert step in done.stderr
    assert "hush" not in done.output


def test_all_rejected_lines_are_reported_together_and_can_be_ignored():
    write({"a": {"image": "x", "runtime": "kata"}, "b": {"image": "x", "runtime": "kata"}})
    refused = compose("convert")
    assert (refused.exit_code, refused.stdout) == (2, "")
    assert "compose.yaml:4: services.a.runtime" in refused.stderr
    assert "compose.yaml:7: services.b.runtime" in refused.stderr
    assert "--ignore 'a.runtime'" in refused.stderr
    assert compose("--ignore", "a.runtime", "convert", "--ignore", "b.runtime").exit_code == 0
    (note,) = [
        line for line in compose("convert", "--ignore", "runtime").stderr.splitlines() if "ignored because" in line
    ]
    assert note.endswith("(also compose.yaml:7)")
    explained = compose("convert", "--explain", "-o", "json")
    assert explained.exit_code == 2
    assert {(one["line"], one["fate"]) for one in json.loads(explained.stdout)} >= {(3, "honoured"), (4, "refused")}


def test_a_named_service_brings_what_it_depends_on_and_no_other_lines():
    web = {"image": "x", "depends_on": ["db"], "profiles": ["late"]}
    write({"web": web, "db": {"image": "x"}, "odd": {"image": "x", "runtime": "kata"}})
    assert list(specs(compose("convert", "web").stdout)) == ["db", "web"]
    assert compose("convert", "wbe").exit_code == 4


def test_options_stand_before_or_after_the_command(folder):
    write({"web": {"image": "x", "ports": ["8080:80"]}})
    (folder / "more.yaml").write_text("services: {web: {image: y}}")
    done = compose("-f", "compose.yaml", "-n", "other", "convert", "-f", "more.yaml", "--port", "8080=8081")
    web = specs(done.stdout)["web"]
    assert (web["image"], web["ports"][0]["publish"]) == ("y", 8081)
    assert "namespace: other" in done.stdout
    assert "namespace: my-app" in compose("-p", "my_app", "convert").stdout
    assert compose("convert", "--port", "8080").exit_code == 2


def test_the_merged_file_means_the_same_when_it_is_read_again(folder):
    write({"web": {"image": "x", "command": "echo $$HOME"}})
    printed = compose("config").stdout
    (folder / "compose.yaml").write_text(printed)
    assert compose("config").stdout == printed
    assert compose("config", "--services").stdout == "web\n"


def test_external_networks_and_volumes_are_explained_without_a_cluster():
    external = {"data": {"external": True}}
    write({"web": {"image": "x", "networks": ["data"], "volumes": ["data:/data"]}}, networks=external, volumes=external)
    notes = compose("convert").stderr
    assert "the network data connects only projects in the cluster" in notes
    assert "the external Docker volume data is local to one node; `compose up` pins" in notes


def test_the_note_and_the_step_for_a_missing_folder_agree(folder):
    write({"web": {"image": "x", "volumes": ["./sites.d:/sites.d"]}})
    notes = compose("convert").stderr
    assert "is missing, so an empty directory is mounted" in notes
    assert f"the empty directory that is mounted, run `mkdir -p {folder}/sites.d && cloudless folder push" in notes
