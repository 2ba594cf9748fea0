"""Conversion of shared and internal networks, network modes and static addresses."""

import pytest

from cloudless.core.compose.convert.network_features.facts import NetworkFacts, build_network_facts
from cloudless.core.model import ServiceSpec
from tests.unit.core.compose.converting import Converted

RESTRICTED = NetworkFacts(is_restricted=True)
ROUTED = """
    services:
      app:
        image: app
        networks: [proxy, data]
        labels:
          - traefik.docker.network=proxy
          - traefik.http.routers.app.rule=Host(`app.example.com`)
          - traefik.http.services.app.loadbalancer.server.port=80
    networks: {proxy: {external: true}, data: {external: true}}
"""
INTERNAL = """
    services:
      db: {image: db, networks: [inner], ports: ["5432:5432"]}
      web: {image: web, networks: [inner, default], ports: ["80:80"]}
    networks: {inner: {internal: true}}
"""
ADDRESS = "services.dns.networks.inner.ipv4_address"


@pytest.fixture
def convert(tmp_path):
    return lambda text, files=(), **facts: Converted(tmp_path, text, files, **facts)


def joining(declaration, service=""):
    return f"services: {{app: {{image: app, networks: [net], {service}}}}}\nnetworks: {{net: {declaration}}}"


def others(**services):
    return build_network_facts("shop", services.items(), sees_all=True, is_privileged=False)


def static(client=""):
    return f"""
        services:
          dns: {{image: dns, networks: {{inner: {{ipv4_address: 10.77.0.5, ipv6_address: "fd00::5"}}}}}}
          app: {{image: app, networks: [inner], {client}}}
        networks: {{inner: {{ipam: {{config: [{{subnet: 10.77.0.0/24}}]}}}}}}
    """


@pytest.mark.parametrize(
    ("declaration", "shared"),
    [
        ("{}", None),
        ("{name: shop_net}", None),
        ("{name: Data_Net}", ["Data_Net"]),
        ("{external: true}", ["net"]),
        ("{external: true, name: data}", ["data"]),
    ],
)
def test_a_named_or_external_network_is_shared(convert, declaration, shared):
    spec = convert(joining(declaration))["app"]
    assert (spec["networks"], spec.get("sharedNetworks")) == (["net"], shared)


def test_an_ignored_external_network_stays_private(convert):
    assert "sharedNetworks" not in convert(joining("{external: true}"), ignored=("external",))["app"]


def test_an_external_network_can_be_the_default_network_of_another_project(convert):
    text, blog = joining("{external: true, name: my_blog_default}"), {"my-blog": ServiceSpec(networks=("default",))}
    assert convert(text, networks=others(**blog))["app"]["sharedNetworks"] == ["my-blog/default"]
    blog_is_down = others(shop=ServiceSpec(shared_networks=("my-blog/default",)))
    assert convert(text, networks=blog_is_down)["app"]["sharedNetworks"] == ["my-blog/default"]
    # A namespace cannot take over an existing shared network by choosing a matching name.
    declared = others(**blog, data=ServiceSpec(shared_networks=("my_blog_default",)))
    assert convert(text, networks=declared)["app"]["sharedNetworks"] == ["my_blog_default"]


def test_an_external_network_without_other_members_gets_a_note_unless_it_leads_to_traefik(convert):
    converted = convert(ROUTED, networks=others())
    assert converted["app"]["sharedNetworks"] == ["proxy", "data"]
    assert [path for path in converted.said("differs") if path.startswith("networks")] == ["networks.data.external"]
    joined = convert(ROUTED, networks=others(db=ServiceSpec(shared_networks=("data",))))
    assert "networks.data.external" in joined.said("honoured")


def test_a_restricted_user_keeps_named_networks_private_and_cannot_join_external_networks(convert):
    named = convert(joining("{name: data}"), networks=RESTRICTED)
    assert "sharedNetworks" not in named["app"]
    assert "restricted to namespaces" in named.said("differs")["networks.net.name"]
    assert list(convert(ROUTED, networks=RESTRICTED).said("refused")) == ["networks.data.external"]
    granted = NetworkFacts(is_restricted=True, shared=frozenset({"data"}))
    assert convert(ROUTED, networks=granted)["app"]["sharedNetworks"] == ["data"]


def test_a_restricted_user_learns_nothing_about_other_namespaces():
    services = [("blog", ServiceSpec(networks=("default",), shared_networks=("data",)))]
    assert build_network_facts("shop", services, sees_all=False, is_privileged=False) == RESTRICTED


def test_external_links_need_a_shared_network(convert):
    linked = convert(joining("{external: true}", "external_links: [cache, 'blog-db-1:db']"))
    assert linked["app"]["networkNames"]["links"] == {"db": "blog-db-1"}
    assert "shares no network" in str(convert(joining("{}", "external_links: [cache]")).said("refused"))


def test_only_a_service_without_other_networks_is_isolated_and_publishes_nothing(convert):
    converted = convert(INTERNAL)
    assert (converted["db"]["internalOnly"], converted["db"].get("ports")) == (True, None)
    assert (converted["web"].get("internalOnly"), converted["web"]["ports"][0]["publish"]) == (None, 80)
    (warning,) = (text for text in converted.conversion.warnings if "are not published" in text)
    assert "the `ports` of service db" in warning
    assert "--ignore internal" in convert(INTERNAL, can_publish_ports=False).said("refused")["networks.inner.internal"]
    ignored = convert(INTERNAL, ignored=("internal",))["db"]
    assert (ignored.get("internalOnly"), ignored["ports"][0]["publish"]) == (None, 5432)


def test_the_network_modes_bridge_and_none_make_a_service_private(convert):
    converted = convert("""
        services:
          cache: {image: cache, network_mode: bridge}
          job: {image: job, network_mode: none, container_name: batch, ports: ["80:80"]}
          My_Job: {image: job, network_mode: none, hostname: worker}
    """)
    assert converted["cache"]["networks"] == ["docker-default-bridge"]
    assert (converted["job"]["noNetwork"], converted["job"]["networks"]) == (True, ["docker-no-network"])
    assert not converted["job"].keys() & {"ports", "discoverPorts"}


@pytest.mark.parametrize(
    ("client", "is_forwarded"),
    [
        ("", False),
        ("environment: {A: 10.77.0.50, B: 110.77.0.5, TRUSTED: 10.77.0.0/24}", False),
        ("dns: 10.77.0.5", True),
        ("command: 'connect 10.77.0.5:53'", True),
        ("environment: {PREFIX: 10.77.0}", True),
        ("volumes: ['./app.conf:/etc/app.conf:ro']", True),
    ],
)
def test_a_static_address_is_forwarded_if_something_may_refer_to_it(convert, client, is_forwarded):
    converted = convert(static(client), ["app.conf"])
    assert converted["dns"].get("staticAddresses") == ({"inner": "10.77.0.5"} if is_forwarded else None)
    assert ("omitted" not in converted.said("differs")[ADDRESS]) == is_forwarded


@pytest.mark.parametrize("facts", [{"can_publish_ports": False}, {"networks": RESTRICTED}])
def test_an_address_that_cannot_be_forwarded_is_rejected_only_if_the_file_refers_to_it(convert, facts):
    assert "services.app.dns" in convert(static("dns: 10.77.0.5"), **facts).said("refused")[ADDRESS]
    assert "staticAddresses" not in convert(static("volumes: ['./a:/a:ro']"), ["a"], **facts)["dns"]


def test_a_reference_to_a_static_ipv6_address_is_rejected(convert):
    [message] = convert(static("environment: {DNS: 'fd00::5'}")).said("refused").values()
    assert "services.app.environment.DNS" in message


def test_only_driver_options_that_change_nothing_are_accepted(convert):
    options = "{driver_opts: {com.docker.network.enable_ipv6: 'true', com.docker.network.bridge.enable_icc: '%s'}}"
    assert convert(joining(options % "true"))["app"]
    assert len(convert(joining(options % "false")).said("refused")) == 1


@pytest.mark.parametrize(
    "other", [ServiceSpec(networks=("blog-default",)), ServiceSpec(shared_networks=("my_blog_default",))]
)
def test_a_project_stays_in_the_network_that_it_has_joined_when_another_namespace_matches_the_name(convert, other):
    joined = {"my-blog": ServiceSpec(networks=("default",)), "shop": ServiceSpec(shared_networks=("my-blog/default",))}
    converted = convert(joining("{external: true, name: my_blog_default}"), networks=others(**joined, my=other))
    assert converted["app"]["sharedNetworks"] == ["my-blog/default"]


def test_an_external_network_gets_a_note_if_it_does_not_lead_to_the_project_that_its_name_refers_to(convert):
    facts = others(blog=ServiceSpec(networks=("default",)), wiki=ServiceSpec(shared_networks=("blog_default",)))
    declaration, fix = "{external: true, name: blog_default}", "x-cloudless: {sharedNetworks: [blog/default]}"
    assert fix in convert(joining(declaration), networks=facts).said("differs")["networks.net.external"]
    assert convert(joining(declaration, fix), networks=facts)["app"]["sharedNetworks"] == ["blog/default"]
