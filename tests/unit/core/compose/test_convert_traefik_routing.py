"""Traefik routers without a host, excluded paths, sticky cookies, regex redirects and load balancer options."""

import json

import pytest

from tests.unit.core.compose.converting import Converted

TRAEFIK = {"image": "traefik:v3.1", "ports": ["80:80"], "volumes": ["/var/run/docker.sock:/var/run/docker.sock"]}
HOST_RULE = "routers.web.rule=Host(`app.test`)"
STICKY = "services.web.loadbalancer.sticky"


@pytest.fixture
def convert(tmp_path):
    def convert(labels, traefik=None, **facts):
        services = {
            name: {"image": name, "expose": [80], "labels": [f"traefik.http.{label}" for label in service_labels]}
            for name, service_labels in labels.items()
        }
        document = {"services": services | ({"proxy": traefik} if traefik else {})}
        return Converted(tmp_path, json.dumps(document, indent=1), **facts)

    return convert


def list_urls(converted, service):
    return sorted(route["host"] + route.get("path", "") for route in converted[service].get("ingress", ()))


def join_messages(converted, outcome):
    return "\n".join(converted.said(outcome).values())


@pytest.mark.parametrize("rule", ["PathPrefix(`/`)", "HostRegexp(`^.+$$`)", "HostRegexp(`{any:.+}`)"])
def test_a_router_without_a_host_becomes_a_route_for_any_host(convert, rule):
    converted = convert({"web": [f"routers.web.rule={rule}"]})
    assert converted["web"]["ingress"] == [{"host": "*", "port": "tcp-80", "allowHttp": True}]
    assert "not valid for any name" in join_messages(converted, "differs")


def test_a_named_host_reaches_the_routers_without_a_host_as_in_traefik(convert):
    console = "Host(`app.test`) && !PathPrefix(`/v1`) && !PathPrefix(`/.well-known`) && !HeaderRegexp(`x-site`, `.+`)"
    converted = convert(
        {
            "api": ["routers.api.rule=PathPrefix(`/`)"],
            "realtime": ["routers.realtime.rule=PathPrefix(`/v1/realtime`)"],
            "console": [f"routers.console.rule={console}"],
            "docs": ["routers.docs.rule=Host(`docs.test`) && PathPrefix(`/v1`)"],
        }
    )
    assert list_urls(converted, "api") == ["*", "app.test/.well-known", "app.test/v1", "docs.test"]
    assert list_urls(converted, "realtime") == ["*/v1/realtime", "app.test/v1/realtime"]
    assert (list_urls(converted, "console"), list_urls(converted, "docs")) == (["app.test"], ["docs.test/v1"])
    assert "requests with x-site also match" in join_messages(converted, "differs")


@pytest.mark.parametrize(("priority", "urls"), [(1, ["*/api"]), (100, ["*/api", "app.test/api"])])
def test_the_priority_decides_between_a_named_host_and_any_host(convert, priority, urls):
    api = ["routers.api.rule=PathPrefix(`/api`)", f"routers.api.priority={priority}"]
    assert list_urls(convert({"web": [HOST_RULE], "api": api}), "api") == urls


@pytest.mark.parametrize(
    ("rule", "message"),
    [
        ("Host(`app.test`) && !PathPrefix(`/admin`)", "only if another router"),
        ("Host(`app.test`) && !Header(`X-Blocked`, `1`)", "cannot match headers"),
        ("PathPrefix(`/a/b`) && !PathPrefix(`/a`)", "matches no request"),
        ("Host(``)", "needs a host name"),
    ],
)
def test_a_rule_is_rejected_if_a_route_would_expose_more(convert, rule, message):
    assert message in join_messages(convert({"web": [f"routers.web.rule={rule}"]}), "refused")


def test_a_router_that_redirects_all_hosts_to_https_does_not_expose_its_service(convert):
    redirect = [
        "routers.all.rule=HostRegexp(`.+`)",
        "routers.all.middlewares=up",
        "middlewares.up.redirectscheme.scheme=https",
    ]
    assert list_urls(convert({"web": [HOST_RULE, *redirect]}), "web") == ["app.test"]


@pytest.mark.parametrize(
    ("label", "fields"),
    [
        (f"{STICKY}=true", {"sticky": True}),
        (f"{STICKY}.cookie=true", {"sticky": True}),
        (f"{STICKY}.cookie.httpOnly=true", {"sticky": True}),
        (f"{STICKY}.cookie.name=lb", {"sticky": True, "stickyCookie": "lb"}),
        (f"{STICKY}.cookie=false", {}),
    ],
)
def test_a_sticky_cookie_becomes_a_field_of_the_route(convert, label, fields):
    (route,) = convert({"web": [HOST_RULE, label]})["web"]["ingress"]
    assert route == {"host": "app.test", "port": "tcp-80", "allowHttp": True, **fields}


def redirecting(regex, replacement):
    return {
        "web": [
            "routers.web.rule=Host(`app.test`) || Host(`www.app.test`)",
            "routers.web.middlewares=move",
            f"middlewares.move.redirectregex.regex={regex}".replace("$", "$$"),
            f"middlewares.move.redirectregex.replacement={replacement}".replace("$", "$$"),
        ]
    }


@pytest.mark.parametrize(
    ("regex", "replacement", "redirects"),
    [
        (r"^https?://www\.(.+)", "https://${1}", {"www.app.test": "https://app.test"}),
        (r"^https?://(?:www\.)?(.+)", "https://www.$1", {"app.test": "https://www.app.test"}),
        (r"^https://app\.test/(.*)$", "https://new.test/${1}", {"app.test": "https://new.test"}),
        (r"^https://app\.test/(.*)", "https://new.test", {"app.test": "https://new.test/"}),
        (r"^http://(.*)", "https://$1", {}),
        (
            r"https://(app.test)/.well-known/(?:card|cal)dav",
            "https://${1}/remote.php/dav/",
            {f"app.test/.well-known/{name}": "/remote.php/dav/" for name in ("carddav", "caldav")},
        ),
    ],
)
def test_common_regex_redirects_become_routes(convert, regex, replacement, redirects):
    routes = convert(redirecting(regex, replacement))["web"]["ingress"]
    assert {
        route["host"] + route.get("path", ""): route["redirect"] for route in routes if "redirect" in route
    } == redirects
    assert {route["host"] for route in routes if "path" not in route} == {"app.test", "www.app.test"}
    assert all(route.get("allowHttp", False) == bool(redirects) for route in routes)


@pytest.mark.parametrize(
    ("regex", "replacement"),
    [
        (r"^https://([^/]+)/blog/(\d+)", "https://$1/posts/$2"),
        (r"^https://app\.test/(.*)", "https://new.test/sub/$1"),
        (r"^https://app\.test/$", "https://app.test/start"),
        (r"^https://(.*)\.php", "https://$1"),
        (r"^https://(.*", "https://$1"),
        (r"^https://(.*)", "https://$2"),
    ],
)
def test_other_regex_redirects_are_rejected(convert, regex, replacement):
    assert list(convert(redirecting(regex, replacement)).said("refused")) == [
        "services.web.labels.traefik.http.middlewares.move.redirectregex.regex"
    ]


def test_the_load_balancer_options_of_traefik_are_reported_with_the_equivalent_command(convert):
    traefik = TRAEFIK | {
        "command": [
            "--entrypoints.web.address=:80",
            "--entryPoints.web.forwardedHeaders.trustedIPs=10.0.0.1, 10.0.0.2",
        ],
        "environment": {"TRAEFIK_ENTRYPOINTS_WEB_PROXYPROTOCOL_INSECURE": "true"},
    }
    messages = join_messages(convert({"web": [HOST_RULE]}, traefik), "differs")
    assert "`cloudless network set --trusted-proxies 10.0.0.1,10.0.0.2`" in messages
    assert "`cloudless network set --proxy-protocol-from LOAD_BALANCER_ADDRESSES`" in messages


def test_restrictions_and_compression_become_fields_of_the_route(convert):
    labels = [
        HOST_RULE,
        "routers.web.middlewares=office,sso,gzip",
        "middlewares.office.ipAllowList.sourceRange=192.0.2.0/24, 2001:db8::1",
        "middlewares.sso.forwardAuth.address=http://sso:9091/verify",
        "middlewares.sso.forwardAuth.authResponseHeaders=Remote-User,Remote-Groups",
        "middlewares.gzip.compress=true",
    ]
    (route,) = convert({"web": labels})["web"]["ingress"]
    assert (route["allowFrom"], route["compress"]) == (["192.0.2.0/24", "2001:db8::1"], True)
    assert route["forwardAuth"] == {"url": "http://sso:9091/verify", "copyHeaders": ["Remote-User", "Remote-Groups"]}


@pytest.mark.parametrize(("prefix", "is_rejected"), [("/admin", True), ("/admin/", False)])
def test_a_private_prefix_beside_a_public_router_must_be_a_whole_segment(convert, prefix, is_rejected):
    labels = [
        HOST_RULE,
        f"routers.admin.rule=Host(`app.test`) && PathPrefix(`{prefix}`)",
        "routers.admin.middlewares=office",
        "middlewares.office.ipallowlist.sourcerange=192.0.2.0/24",
    ]
    assert ("/admin.php" in join_messages(convert({"web": labels}), "refused")) == is_rejected


def test_a_project_whose_labels_cannot_be_converted_can_run_its_own_traefik(convert):
    labels = {"web": [HOST_RULE, "routers.web.middlewares=sso", "middlewares.sso.plugin.oidc.url=http://auth"]}
    assert "x-cloudless-keep: true" in join_messages(convert(labels, TRAEFIK), "refused")

    converted = convert(labels, TRAEFIK | {"x-cloudless-keep": True})
    assert converted["web"]["containerLabels"]["traefik.http.routers.web.middlewares"] == "sso"
    assert "ingress" not in converted["web"]
    assert converted["proxy"]["image"] == TRAEFIK["image"]


def test_the_tasks_of_a_service_share_one_service_in_a_kept_traefik(convert):
    port = "services.api.loadbalancer.server.port"
    labels = {"my_web": [HOST_RULE], "api": ["routers.api.rule=Host(`api.test`)", f"{port}=80"], "db": []}
    converted = convert(labels, TRAEFIK | {"x-cloudless-keep": True})
    services = {
        name: [key for key in converted[name].get("containerLabels", ()) if ".services." in key] for name in labels
    }
    assert services == {
        "my_web": ["traefik.http.services.my-web-shop.loadbalancer.passhostheader"],
        "api": [f"traefik.http.{port}"],
        "db": [],
    }


def test_a_sidecar_keeps_its_labels_for_a_kept_traefik(tmp_path):
    labels = {"traefik.http.services.web.loadbalancer.server.port": "80"}
    services = {
        "proxy": TRAEFIK | {"x-cloudless-keep": True},
        "vpn": {"image": "vpn"},
        "web": {"image": "web", "network_mode": "service:vpn", "labels": labels},
    }
    converted = Converted(tmp_path, json.dumps({"services": services}, indent=1))
    assert (converted["web"].get("containerLabels"), converted["vpn"].get("containerLabels")) == (labels, None)


def test_a_kept_traefik_gets_the_exposed_port_of_a_service_on_an_internal_network(tmp_path):
    services = {
        "proxy": TRAEFIK | {"x-cloudless-keep": True, "networks": ["default", "back"]},
        "web": {"image": "web", "expose": [9000, 8000], "networks": ["back"], "labels": [f"traefik.http.{HOST_RULE}"]},
    }
    document = {"services": services, "networks": {"back": {"internal": True}}}
    labels = Converted(tmp_path, json.dumps(document, indent=1))["web"]["containerLabels"]
    assert labels["traefik.http.services.web-shop.loadbalancer.server.port"] == "8000"
