"""The console shows the risks of a manifest, and accepts them after a typed confirmation."""

import pytest

from tests.integration.cluster import manifest_of
from tests.integration.cluster_spec import with_cluster
from tests.integration.console.dialog_steps import click, submit, wait_for_text
from tests.integration.console.team import SHARED_CONSOLE_CLUSTER

pytestmark = [pytest.mark.integration, with_cluster(SHARED_CONSOLE_CLUSTER)]


def test_a_manifest_that_opens_a_database_needs_its_name_typed(team):
    team.cluster.apply(manifest_of("cache", replicas=0))
    page = team.open("projects/default/deploy?workload=cache")
    opened = manifest_of("cache", replicas=0, ports=[{"name": "redis", "hostPort": 6379}])
    page.get_by_label("manifest.yaml").fill(opened)
    click(page, "Review changes")
    wait_for_text(page, "workload cache would open Redis to everyone on port 6379")
    submit(page, "Deploy", {"Type cache to confirm": "cache"})
    page.wait_for_selector("[data-step=result]")
    assert "6379" in team.run("workload get cache -o yaml")
    team.run("workload delete cache --yes")
