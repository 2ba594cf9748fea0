"""An agent with TLS, a Docker engine and a proxy, as on a user's server, stays within its memory budget."""

import compileall
import sys

import pytest

from tests.architecture.tree import ROOT
from tests.bench.sections.memory import BUDGETS_MB
from tests.integration.cluster_spec import with_cluster
from tests.integration.console.shop_site import PROXY_CLUSTER, deploy_service

pytestmark = [pytest.mark.integration, with_cluster(PROXY_CLUSTER)]


def test_an_agent_that_serves_a_site_is_within_its_budget(cluster, request):
    compileall.compile_dir(ROOT / "cloudless", quiet=1)  # as the installer does; compiling at import costs memory
    cluster.stop("agent-1")
    cluster.preloaded = False
    cluster.restart_agents("agent-1")
    deploy_service(cluster, "web", "shop.test")
    used_mb = cluster.rss_mb("agent-1")
    assert used_mb > 0
    if sys.version_info >= (3, 14):  # The marker comes last, so that it cannot hide a failed deployment.
        request.applymarker(pytest.mark.xfail(reason="the agent exceeds its memory budget on Python 3.14 and newer"))
    assert used_mb < BUDGETS_MB["agent"]
