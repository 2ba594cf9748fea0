"""The manifest fields `networkNames`, `trafficBeforeReady` and `dns.clusterFirst`."""

from __future__ import annotations

import pytest

from cloudless.core.manifest.serialization import write_spec
from cloudless.core.tasks.task_template import same_task_template
from tests.unit.core.manifest.samples import read

SERVICE_SETTINGS = [
    {"networkNames": {"aliases": [{"name": "a.test", "network": "back"}]}},
    {"networkNames": {"containers": ["a.test"]}},
    {"networkNames": {"links": {"a.test": "db"}}},
    {"trafficBeforeReady": True},
    {"trafficBeforeReady": False},
]


@pytest.mark.parametrize("fields", SERVICE_SETTINGS)
def test_a_service_setting_replaces_no_task(fields):
    (plain, _), (spec, problems) = read({"image": "i"}), read({"image": "i", **fields})
    assert (problems, write_spec(spec)) == ([], write_spec(plain) | fields)
    assert same_task_template(plain, spec)


def test_cluster_first_is_read():
    spec, problems = read({"image": "i", "dns": {"clusterFirst": True}})
    assert (problems, spec.container.dns.cluster_first) == ([], True)


@pytest.mark.parametrize("name", ["", "a b", "a..b", "*.test", "10.0.0.1", "localhost", "a@b", "a" * 64, 7])
def test_a_name_that_dns_cannot_resolve_is_rejected(name):
    names = {"aliases": [{"name": name}], "containers": [name], "links": {"a": name}}
    _, problems = read({"image": "i", "networkNames": names})
    assert {problem.partition(":")[0] for problem in problems} == {
        "spec.networkNames.aliases[0].name",
        "spec.networkNames.containers[0]",
        "spec.networkNames.links.a",
    }
