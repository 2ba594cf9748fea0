"""The number of sequential requests before the first page is shown. The coordinator is a fake."""

import re
from urllib.parse import urlsplit

import pytest

from cloudless.adapters.http.console_assets import DIRECTORY
from tests.integration.console_crowd import crowd
from tests.integration.console_page import SHOWN_MS

pytestmark = pytest.mark.integration
LINKED_FILES = re.findall(r'(?:href|src)="([\w/]+\.(?:js|css))"', (DIRECTORY / "index.html").read_text())


class HeldRequests:
    """Holds all requests of a page, so that a test can answer them one round trip at a time."""

    def __init__(self, page):
        self._page = page
        self._routes = []
        page.route("**/*", lambda route: self._routes.append(route))

    def release(self, *paths):
        """Wait until all paths have been requested, and only then let those requests through."""
        for _ in range(SHOWN_MS // 50):
            if set(paths) <= {urlsplit(route.request.url).path for route in self._routes}:
                break
            self._page.wait_for_timeout(50)
        held, self._routes = self._routes, []
        assert set(paths) <= {urlsplit(route.request.url).path for route in held}
        for route in held:
            if urlsplit(route.request.url).path in paths:
                route.continue_()
            else:
                self._routes.append(route)


@pytest.mark.parametrize("count", [1, 20])
@pytest.mark.parametrize("namespaces", [(), ("shop",)])
def test_the_projects_are_shown_after_four_round_trips_and_are_live_after_five(browser, count, namespaces):
    services = [{"name": f"web{number}", "state": "RUNNING", "desired": 1, "ready": 1} for number in range(count)]
    project = {"namespace": "shop", "services": services, "routes": [], "volumes": []}
    with (
        crowd(tasks_count=count, projects=[project], namespaces=namespaces) as (_, address),
        browser.new_context() as context,
    ):
        page = context.new_page()
        page.set_default_timeout(SHOWN_MS)
        requests = HeldRequests(page)
        page.evaluate("url => { setTimeout(() => location.assign(url)) }", f"{address}console/")
        requests.release("/console/")
        requests.release(*(f"/console/{name}" for name in LINKED_FILES))
        requests.release("/v1/whoami", "/openapi.json", "/v1/previews")
        requests.release("/v1/projects", "/v1/cluster/status")
        page.locator("[data-project=shop]").get_by_text("web0").wait_for()
        requests.release("/v1/nodes", "/v1/workloads", "/v1/tasks", "/v1/events")
        page.wait_for_selector("#link[data-phase=live]")
