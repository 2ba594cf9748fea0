"""A route whose application fails is not listed as ready."""

from unittest.mock import AsyncMock, Mock

from cloudless.coordinator.api.network.ingress import IngressHandlers
from cloudless.coordinator.api.projects.handler import ProjectHandler
from cloudless.core.model.network.service_fault import APPLICATION_ERROR
from cloudless.core.monitoring.problem_groups.grouping import group_by_cause
from cloudless.rpc.v1 import network_pb2 as pb
from cloudless.rpc.v1.project_pb2 import ListProjectsRequest
from tests.unit.core.monitoring.problems.route_problems_fixtures import HOST, build_site, report


async def read_state(shop):
    access = Mock(read_view=AsyncMock(return_value=shop.view), header=lambda: None)
    access.clock.wall_ms = lambda: shop.now_ms
    (route,) = (await IngressHandlers(access, None, None).ListRoutes(pb.ListRoutesRequest(), None)).routes
    handler = ProjectHandler(Mock(access=access))
    handler._add_services = lambda view, projects: None
    (project,) = (await handler.ListProjects(ListProjectsRequest(), None)).projects
    assert project.routes[0].state == route.state
    return route.state


async def test_a_site_that_has_lost_its_database_is_failing_and_named_in_the_outage():
    shop = build_site()
    shop.cut_power("h1")
    assert await read_state(shop) == "READY"

    report(shop, "h3", APPLICATION_ERROR, route=HOST, status=502)
    assert await read_state(shop) == "FAILING"
    outage = group_by_cause(list(shop.problems().values()))["node-offline/h1"]
    assert outage.headline.startswith(f"{HOST} is down: ")
