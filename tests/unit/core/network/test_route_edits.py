"""An added route inherits the options on which the other routes of its service agree."""

import pytest

from cloudless.core.network.external_access.route_edits import RouteAction, RouteEdit, edit_ingress
from tests.unit.core.manifest.samples import read


def add_route(*options):
    entries = [{"host": f"site{number}.test", **fields} for number, fields in enumerate(options)]
    spec, problems = read({"image": "web", "ports": [{"name": "http", "containerPort": 80}], "ingress": entries})
    assert problems == []
    added = edit_ingress(entries, spec, RouteEdit(action=RouteAction.ADD, host="new.test", port="http"))[-1]
    return {key: value for key, value in added.items() if key not in ("host", "port")}


@pytest.mark.parametrize(
    ("name", "alias", "value"),
    [("holdTimeout", "hold_timeout", "5s"), ("errorPage", "error_page", "page"), ("requestLog", "request_log", False)],
)
def test_a_common_option_is_inherited_in_either_spelling(name, alias, value):
    assert add_route({name: value}) == {name: value}
    assert add_route({alias: value}) == {name: value}
    assert add_route({name: value}, {alias: value}) == {name: value}
    assert add_route({alias: value}, {}) == {}


def test_an_option_without_a_service_default_is_not_inherited():
    assert add_route({"sticky": True}) == {}
