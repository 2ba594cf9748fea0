"""Whether a new coordinator or agent would have an identity here, before it is started; and could limit memory."""

import time

import pytest

from cloudless.adapters.pki.cluster_key_store import Vault, generate_key_material, to_bootstrap_file
from cloudless.adapters.process.cgroups import Hierarchy
from cloudless.cli.doctor import preflight
from cloudless.cli.doctor.fact_collection import collect_facts
from cloudless.cli.doctor.preflight import find_identity_problem, find_memory_limit_problem
from cloudless.core.monitoring.doctor import diagnose
from cloudless.settings import read_agent_settings, read_coordinator_settings


@pytest.fixture
def environ(tmp_path):
    return {"CLOUDLESS_NODE_ID": "c1", "CLOUDLESS_DATA_DIR": str(tmp_path / "data")}


def find_fault(environ, **more):
    return find_identity_problem(
        read_coordinator_settings({**environ, **{f"CLOUDLESS_{k}": v for k, v in more.items()}})
    )


def test_a_bootstrap_file_that_is_missing_or_damaged_is_named(environ, tmp_path):
    file = tmp_path / "founding"
    assert f"the bootstrap file {file} cannot be read" in find_fault(environ, BOOTSTRAP_FILE=str(file))
    assert find_fault(environ, BOOTSTRAP_FILE=str(file), JOIN_TOKEN="cl1.x") == "", "it was rightly deleted"
    file.write_text("{}")
    assert "cannot read the cluster key: the bootstrap file is malformed" in find_fault(
        environ, BOOTSTRAP_FILE=str(file)
    )
    holdings = generate_key_material("mine", time.time_ns() // 1_000_000)
    file.write_bytes(to_bootstrap_file(holdings))
    assert find_fault(environ, BOOTSTRAP_FILE=str(file)) == ""


def test_who_has_an_identity_needs_nothing_more(environ, tmp_path):
    assert "no join token" in find_fault(environ, RAFT_JOIN_ADDR="10.0.0.1:8080")
    assert "cannot read /nowhere" in find_fault(environ, JOIN_TOKEN_FILE="/nowhere")
    assert find_fault(environ, BOOTSTRAP="true") == ""
    assert find_fault(environ, TLS_ENABLED="false", ALLOW_PLAIN_NETWORK="true") == ""
    Vault(tmp_path / "data" / "identity").save(generate_key_material("mine", time.time_ns() // 1_000_000))
    assert find_fault(environ, RAFT_JOIN_ADDR="10.0.0.1:8080") == ""


def test_the_preflight_of_a_coordinator_finds_it(environ, tmp_path):
    wanted = {**environ, "CLOUDLESS_BOOTSTRAP_FILE": str(tmp_path / "founding"), "CLOUDLESS_BOOTSTRAP": "true"}
    facts = collect_facts((), 0.5, wanted, preflight="coordinator", named=False).facts
    assert "no-identity" in {finding.code for finding in diagnose(facts)}


@pytest.mark.parametrize(
    ("controllers", "parent", "is_told"),
    [
        ({"cpu", "pids"}, "", True),
        ({"cpu", "memory"}, "", False),
        ({"cpu", "pids"}, "none", False),
        (set(), "", False),
    ],
)
def test_an_agent_that_lacks_only_the_memory_controller_is_reported(
    environ, monkeypatch, tmp_path, controllers, parent, is_told
):
    monkeypatch.setattr(preflight, "detect_hierarchies", lambda: (Hierarchy(tmp_path, frozenset(controllers), True),))
    wanted = {**environ, "CLOUDLESS_COORDINATOR_ADDR": "10.0.0.1:8080"}
    settings = read_agent_settings({**wanted, **({"CLOUDLESS_CGROUP_PARENT": parent} if parent else {})})
    assert bool(find_memory_limit_problem(settings)) is is_told
