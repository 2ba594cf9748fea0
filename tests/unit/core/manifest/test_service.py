"""Parsing, validation, redaction and rollback of aliases, service ports and routes."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from cloudless.core.manifest import diff_fields, redact_record, restore_redacted_values, same_task_template
from cloudless.core.manifest.serialization import write_spec
from cloudless.core.model import RouteTls, ServicePort, WorkloadRecord
from cloudless.core.network.external_access.endpoint_reservations import Field, list_claims
from cloudless.core.tasks.task_template import with_template
from cloudless.errors import InvalidSpec
from tests.unit.core.manifest.samples import read

WEB = {"image": "i", "ports": [{"name": "http", "containerPort": 80}]}


def valid(**fields):
    spec, problems = read(WEB | fields)
    assert not problems
    return spec


@pytest.mark.parametrize(
    ("written", "field", "stored"),
    [
        ({"host": "App.Example.COM."}, "hosts", ("app.example.com",)),
        ({"host": "*.Bücher.example"}, "hosts", ("*.xn--bcher-kva.example",)),
        ({"host": "faß.example"}, "hosts", ("xn--fa-hia.example",)),
        ({"path": "/"}, "paths", ()),
        ({"paths": ["/api/", "/API", "/b"]}, "paths", ("/api", "/b")),
        ({}, "port", "http"),
        ({"port": 80}, "port", "http"),
        ({"tls": False}, "tls", RouteTls.NONE),
        ({"redirect": "B.test"}, "redirect", "b.test"),
        ({"redirect": "b.test/New?x=1"}, "redirect", "https://b.test/New?x=1"),
        ({"path": "/old", "redirect": "/new"}, "redirect", "/new"),
        ({"host": "*"}, "hosts", ("*",)),
        ({"sticky": True, "stickyCookie": "_lb.1"}, "sticky_cookie", "_lb.1"),
        ({"maxBodySize": "1.5Ki"}, "body_bytes_max", 1536),
        ({"maxBodySize": False}, "body_bytes_max", 0),
    ],
)
def test_a_route_is_stored_in_one_form_which_reads_back(written, field, stored):
    spec = valid(ingress=[{"host": "a.test"} | written])
    assert getattr(spec.service.routes[0], field) == stored
    assert read(write_spec(spec)) == (spec, [])


@pytest.mark.parametrize(
    ("written", "said"),
    [
        ({"host": None}, "host: is missing"),
        ({"host": "https://a.test/"}, "without a scheme, port or path"),
        ({"host": "a.test:8443"}, "without a scheme, port or path"),
        ({"host": "10.0.0.1"}, "use ports[].publish"),
        ({"host": "*.com"}, "only as the first label"),
        ({"host": "a.*.test"}, "only as the first label"),
        *(({"host": host}, "must be a host name") for host in ("", "a..b", "a\n", "{a}.test", "a" * 64, "\ud800", 7)),
        ({"hosts": ["b.test"]}, "cannot be combined with `hosts`"),
        ({"path": "api"}, "starts with /"),
        ({"path": "/api/*"}, "subpaths are matched automatically"),
        *(({"path": path}, "without a query") for path in ("/a?b", "//", "/a/../b", "/%2e", "/{a}")),
        ({"paths": [f"/{n}" for n in range(17)]}, "at most 16"),
        ({"port": "web"}, "one of the workload's declared TCP ports (http"),
        ({"redirect": "https://a.test"}, "redirects back"),
        ({"redirect": "ftp://b.test"}, "a host name or a URL"),
        ({"redirect": "https://b.test/{uri}"}, "without placeholders"),
        ({"redirect": "b.test", "port": "http"}, "cannot be combined with `redirect`"),
        ({"requestHeaders": {"X-*": ""}}, "must be a string of letters"),
        ({"requestHeaders": {"A": "b\r\nC: d"}}, "one line"),
        ({"requestHeaders": {"A": "b", "a": "c"}}, "twice"),
        ({"requestHeaders": {"Upgrade": "websocket"}}, "the proxy sets this header"),
        ({"requestHeaders": {f"H{n}": "x" * 4000 for n in range(9)}}, "the limit is 32768"),
        ({"basicAuth": None}, "basicAuth: is missing"),
        ({"maxBodySize": 10}, "with a unit"),
        ({"host": "*", "tls": "own"}, "list the host names"),
        ({"allowFrom": []}, "at least one address"),
        ({"allowFrom": None}, "is empty"),
        ({"allowFrom": [""]}, "must be an IP address"),
        ({"allowFrom": [10]}, "must be an IP address"),
        ({"forwardAuth": None}, "is empty"),
        ({"forwardAuth": {}}, "is missing"),
        ({"forwardAuth": "http://sso"}, "must be a mapping"),
        ({"forwardAuth": {"url": "http://127.0.0.1/"}}, "a service in the cluster"),
        ({"forwardAuth": {"url": "http://sso/{env.HOME}"}}, "percent-encoded"),
        ({"forwardAuth": {"url": "http://sso", "copyHeaders": ["Remote-*"]}}, "must be a header name"),
        ({"stickyCookie": "lb"}, "requires `sticky: true`"),
        ({"sticky": True, "stickyCookie": "a=b"}, "must be a cookie name"),
        ({"sticky": True, "redirect": "b.test"}, "cannot be combined with `redirect`"),
        ({"stripPrefix": True}, "use stripPath instead"),
    ],
)
def test_an_invalid_route_has_one_error_with_a_hint(written, said):
    (problem,) = read(WEB | {"ingress": [{"host": "a.test"} | written]})[1]
    assert said in problem


@pytest.mark.parametrize(
    ("fields", "said"),
    [
        ({"ports": ["8000:80"]}, "use {name: main, containerPort: 80, publish: 8000}"),
        ({"ports": ["127.0.0.1:53:53/udp"]}, "use {name: main, containerPort: 53, protocol: udp}"),
        ({"ports": [{"name": "a", "nodePort": 1}]}, "use publish instead"),
        (
            {"ports": [{"name": "a", "hostPort": 1, "publish": 1}]},
            "`publish` and `hostPort` must not be the same port",
        ),
        ({"ports": [{"name": "a", "containerPort": 1}, {"name": "b", "port": 1}]}, "used by another port"),
        ({"ports": [{"name": "a", "protocol": "udp"}], "ingress": ["a.test"]}, "no TCP port"),
        ({"ports": [{"name": "a"}, {"name": "b"}], "ingress": ["a.test"]}, "TCP ports (a, b)"),
        ({"ingress": ["a.test", "A.test"]}, "already used by ingress[0]"),
        ({"ingress": ["a.test", {"host": "a.test", "path": "/a", "tls": "own"}]}, "one TLS certificate"),
        ({"aliases": ["example.com"]}, "must be a name of 1 to 63 letters"),
        ({"aliases": ["db"], "ports": []}, "requires `spec.ports` or `discoverPorts`"),
    ],
)
def test_ports_aliases_and_routes_have_to_fit_together(fields, said):
    (problem,) = read(WEB | fields)[1]
    assert said in problem


def test_none_of_it_replaces_a_task():
    after = valid(ports=[WEB["ports"][0] | {"port": 1, "publish": 2}], aliases=["www"], ingress=["a.test"])
    assert same_task_template(valid(), after)
    assert diff_fields(valid(), after) == ("aliases", "ingress", "ports[].port", "ports[].publish")


def test_credentials_in_headers_are_hidden_and_come_back_to_their_own_routes():
    routes = [{"host": host, "requestHeaders": {"X-Api-Key": f"tiger-{host}", "X-Team": "shop"}} for host in "ab"]
    spec = valid(ingress=routes)
    shown = write_spec(redact_record(WorkloadRecord(namespace="n", name="w", uid="u", spec=spec)).spec)["ingress"]
    assert shown[0]["requestHeaders"] == {"X-Api-Key": "[redacted]", "X-Team": "shop"}
    assert restore_redacted_values(valid(ingress=shown[::-1]), spec) == valid(ingress=routes[::-1])
    with pytest.raises(
        InvalidSpec, match="is a placeholder for a hidden value, but cloudless cannot find the original value"
    ):
        restore_redacted_values(valid(ingress=[shown[0] | {"host": "c"}]), spec)


def test_a_rollback_takes_routes_and_numbers_to_the_port_of_the_old_name():
    back = with_template(valid(ports=[{"name": "web", "publish": 9}], ingress=["a.test"]), valid())
    assert back.service.ports == (ServicePort(name="http", published=9),)
    assert back.service.routes[0].port == "http"


def test_among_several_ports_a_rollback_goes_by_what_was_and_does_not_guess():
    old = valid(ports=[{"name": "a", "publish": 9}, {"name": "admin"}], ingress=[{"host": "old", "port": "a"}])
    ports = [{"name": "b", "publish": 9}, {"name": "c", "publish": 10}]
    new = valid(ports=ports, ingress=[{"host": "old", "port": "b"}, {"host": "new", "port": "c"}])
    assert with_template(new, old) == old


@st.composite
def specs(draw):
    names = draw(st.lists(st.sampled_from("abcd"), unique=True, max_size=3))
    numbers = iter(draw(st.permutations([*range(1, 7), *[0] * 6])))
    ports = [
        {"name": name, "protocol": draw(st.sampled_from(["tcp", "udp"]))}
        | {field: next(numbers) for field in ("hostPort", "containerPort", "port", "publish")}
        for name in names
    ]
    routes = [{"host": f"h{n}", "port": port["name"]} for n, port in enumerate(ports) if port["protocol"] == "tcp"]
    return valid(ports=ports, ingress=routes, aliases=["www"] if ports else [])


@pytest.mark.extended
@given(specs(), specs())
def test_any_rollback_leaves_a_valid_manifest_whose_only_new_claims_are_host_ports(present, earlier):
    back = with_template(present, earlier)
    assert read(write_spec(back)) == (back, [])
    assert {claim.field for claim in set(list_claims(back)) - set(list_claims(present))} <= {Field.HOST_PORT}
