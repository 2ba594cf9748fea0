"""Labels for Traefik become routes, and nothing that guards a site is lost on the way."""

import json

import pytest

from cloudless.core.compose.convert.traefik.rules import Match, parse_rule
from tests.unit.core.compose.converting import Converted

RULE = "routers.web.rule=Host(`app.test`)"
PORT = "services.web.loadbalancer.server.port=80"
ROUTE = {"host": "app.test", "port": "tcp-80"}
BCRYPT = "$$2y$$05$$" + "a" * 53
TRAEFIK = {"image": "traefik:v3.1", "ports": ["80:80"], "volumes": ["/var/run/docker.sock:/var/run/docker.sock"]}


@pytest.fixture
def convert(tmp_path):
    def convert(*labels, traefik=None, others=None, **facts):
        whole = (f"traefik.{one}" if one.startswith("tcp.") else f"traefik.http.{one}" for one in labels)
        services = {"web": {"image": "web", "labels": ["traefik.enable=true", *whole]}, **(others or {})}
        if traefik:
            services["proxy"] = traefik
            services["web"]["depends_on"] = ["proxy"]
        return Converted(tmp_path, json.dumps({"services": services}, indent=1), **facts)

    return convert


def test_a_plain_router_gets_https_too(convert):
    made = convert(RULE, PORT)
    assert made["web"]["ingress"] == [{**ROUTE, "allowHttp": True}]
    assert made["web"]["ports"] == [{"name": "tcp-80", "containerPort": 80}]
    assert "containerLabels" not in made["web"]


@pytest.mark.parametrize(
    "labels",
    [
        ["routers.web.tls.certResolver=le"],
        ["routers.web.entrypoints=websecure"],
        [
            "routers.web.middlewares=up@docker",
            "middlewares.up.redirectscheme.scheme=https",
            "routers.safe.rule=Host(`app.test`)",
            "routers.safe.tls=true",
        ],
    ],
)
def test_a_site_that_had_only_https_keeps_to_it(convert, labels):
    assert convert(RULE, PORT, *labels)["web"]["ingress"] == [ROUTE]


def test_the_clusters_proxy_takes_the_place_of_traefik(convert):
    redirect = "--entrypoints.web.http.redirections.entrypoint.to=websecure"
    made = convert(RULE, PORT, traefik={**TRAEFIK, "command": [redirect]})
    assert (list(made.conversion.manifests), list(made.said("differs"))) == (["web"], ["services.proxy"])
    assert made["web"]["ingress"] == [ROUTE]
    assert "after" not in made["web"]


def test_middlewares_become_fields_of_the_route(convert):
    made = convert(
        "routers.web.rule=Host(`app.test`) && PathPrefix(`/api`)",
        "routers.web.tls=true",
        "routers.web.middlewares=all",
        "middlewares.all.chain.middlewares=strip, auth,safe,all",
        "middlewares.strip.stripprefix.prefixes=/api",
        f"middlewares.auth.basicauth.users=ann:{BCRYPT},bob:{BCRYPT}",
        "middlewares.safe.headers.stsSeconds=60",
        "middlewares.safe.headers.stsPreload=true",
        "middlewares.safe.headers.customRequestHeaders.X-Team=shop",
        "middlewares.idle.ratelimit.average=1",
        "services.web.loadbalancer.server.scheme=h2c",
        PORT,
    )
    assert made["web"]["ingress"] == [
        {
            **ROUTE,
            "path": "/api",
            "stripPath": True,
            "protocol": "GRPC",
            "basicAuth": "logins-auth",
            "requestHeaders": {"X-Team": "shop"},
            "responseHeaders": {"Strict-Transport-Security": "max-age=60; preload"},
        }
    ]
    assert [line[:8] for line in made.needs.secrets["logins-auth"].text.splitlines()] == ["ann:$2y$", "bob:$2y$"]


@pytest.mark.parametrize(
    ("labels", "words"),
    [
        (["middlewares.guard.ipallowlist.sourcerange="], "at least one address"),
        (["middlewares.guard.ipallowlist.ipstrategy.depth=1"], "--trusted-proxies"),
        (["middlewares.guard.forwardauth.address=https://sso.example.com"], "a service in the cluster"),
        (["middlewares.guard.forwardauth.address="], "a service in the cluster"),
        (["middlewares.guard.forwardauth.trustForwardHeader=true"], "needs an `address`"),
        (["middlewares.guard.digestauth.users=ann:realm:hash"], "is not supported"),
        (["middlewares.guard.basicauth.users=ann:$$apr1$$x$$y"], "htpasswd -nB"),
        ([], "is not defined by any label in this project"),
    ],
)
def test_a_guard_that_routes_lack_is_refused(convert, labels, words):
    (said,) = convert(RULE, PORT, "routers.web.middlewares=guard", *labels).said("refused").values()
    assert words in said


@pytest.mark.parametrize(
    ("traefik", "path"),
    [
        ({"command": ["--entryPoints.web.http.middlewares=sso@file"]}, "proxy.command[0]"),
        ({"command": ["--entrypoints.web.http.middlewares", "sso@file"]}, "proxy.command[0]"),
        ({"command": ["--entrypoints.web.http.tls.options=mutual@file"]}, "proxy.command[0]"),
        (
            {"environment": {"TRAEFIK_ENTRYPOINTS_WEB_HTTP_MIDDLEWARES": "sso@file"}},
            "proxy.environment.TRAEFIK_ENTRYPOINTS_WEB_HTTP_MIDDLEWARES",
        ),
        ({"ports": ["10.8.0.1:80:80"]}, "proxy.ports[0].host_ip"),
        (
            {"command": ["--entrypoints.web.address=:81"], "ports": ["80:80", "10.8.0.1:81:81"]},
            "proxy.ports[1].host_ip",
        ),
        ({"command": ["--entrypoints.web.address=:81"]}, "web.labels.traefik.http.routers.web.entrypoints"),
    ],
)
def test_a_guard_of_an_entry_point_is_refused_until_it_is_ignored(convert, traefik, path):
    labels, traefik = (RULE, PORT, "routers.web.entrypoints=web"), TRAEFIK | traefik
    assert list(convert(*labels, traefik=traefik).said("refused")) == [f"services.{path}"]
    assert convert(*labels, traefik=traefik, ignored=(path,))["web"]["ingress"]


def test_the_logins_of_an_entry_point_guard_its_routes(convert):
    traefik = TRAEFIK | {
        "command": ["--entrypoints.web.address=:80", "--entrypoints.web.http.middlewares=auth@docker"],
        "labels": [f"traefik.http.middlewares.auth.basicauth.users=ann:{BCRYPT}"],
    }
    assert convert(RULE, PORT, traefik=traefik)["web"]["ingress"][0]["basicAuth"] == "logins-auth"


def test_a_service_that_traefik_did_not_serve_gets_no_route(convert):
    admin = {"image": "admin", "expose": [80], "labels": ["traefik.http.routers.admin.rule=Host(`admin.test`)"]}
    traefik = TRAEFIK | {"command": ["--providers.docker.exposedByDefault=false"]}
    assert "ingress" not in convert(RULE, PORT, traefik=traefik, others={"admin": admin})["admin"]
    assert "ingress" in convert(RULE, PORT, traefik=TRAEFIK, others={"admin": admin})["admin"]


def test_a_router_that_passes_a_whole_port_on_publishes_it(convert):
    traefik = TRAEFIK | {"command": ["--entrypoints.web.address=:80", "--entrypoints.ssh.address=:2222"]}
    traefik["ports"] = ["80:80", "2022:2222"]
    labels = (RULE, PORT, "tcp.routers.ssh.entrypoints=ssh", "tcp.services.ssh.loadbalancer.server.port=22")
    made = convert(*labels, "tcp.routers.ssh.rule=HostSNI(`*`)", traefik=traefik)
    assert made["web"]["ports"][1] == {"name": "tcp-22", "containerPort": 22, "publish": 2022}
    assert convert(*labels, "tcp.routers.ssh.rule=HostSNI(`git.test`)", traefik=traefik).said("refused")


def test_without_a_port_the_lowest_of_the_image_is_taken(convert):
    assert convert(RULE, image_ports={"web": (3000, 80)})["web"]["ingress"][0]["port"] == "tcp-80"
    assert "loadbalancer.server.port" in "".join(convert(RULE).said("refused").values())


def test_a_rule_is_multiplied_out():
    assert parse_rule('(Host(`A.test`) || Host("b.test")) && PathPrefix(`/x/`, `/y`) || Host(`c.test`)') == [
        *(Match(host, path) for host in ("a.test", "b.test") for path in ("/x", "/y")),
        Match("c.test"),
    ]


@pytest.mark.parametrize(
    "rule",
    [
        "",
        "HostRegexp(`.+a`)",
        "Host(`a`) && !Header(`X-Forwarded-For`, `1`)",
        "Host(`a`) && Path(`/`)",
        "(Host(`a`)",
        "(" * 5000,
    ],
    ids=range(6),
)
def test_a_rule_that_no_route_keeps_is_refused(rule):
    with pytest.raises(ValueError, match="only Host and PathPrefix matchers"):
        parse_rule(rule)
