"""An agent with TLS, a Docker engine and a proxy, as on a user's server, stays within its memory budget."""

import compileall

import pytest

from tests.architecture.tree import ROOT
from tests.bench.sections.memory import BUDGETS_MB
from tests.integration.cluster_spec import with_cluster
from tests.integration.console.shop_site import PROXY_CLUSTER, deploy_service

pytestmark = [pytest.mark.integration, with_cluster(PROXY_CLUSTER)]


def test_an_agent_that_serves_a_site_is_within_its_budget(cluster):
    compileall.compile_dir(ROOT / "cloudless", quiet=1)  # as the installer does; compiling at import costs memory
    cluster.stop("agent-1")
    cluster.preloaded = False
    cluster.restart_agents("agent-1")
    deploy_service(cluster, "web", "shop.test")
    assert 0 < cluster.rss_mb("agent-1") < BUDGETS_MB["agent"]
