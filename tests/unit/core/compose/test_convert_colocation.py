"""Services that only work on one machine are put in one placement group, or are pinned to one node."""

import pytest
import yaml

from cloudless.core.compose.convert.inputs_and_outputs import DeployedService
from cloudless.core.compose.convert.placement import NODE_LABEL
from cloudless.core.compose.plan.placement import describe_separations
from tests.unit.core.compose.converting import Converted

HOST = {"network_mode": "host"}
GATEWAY = {"extra_hosts": ["host.docker.internal:host-gateway"]}
SOCKET = {"volumes": ["/var/run/docker.sock:/tmp/docker.sock:ro"]}


@pytest.fixture
def convert(tmp_path):
    def convert_services(services, volumes=(), **facts):
        document = {
            "services": {name: {"image": "x", "restart": "always", **keys} for name, keys in services.items()},
            "volumes": {name: {} for name in volumes},
        }
        return Converted(tmp_path, yaml.safe_dump(document, sort_keys=False), **facts)

    return convert_services


def mounting(*mounts):
    return {"volumes": list(mounts)}


def constrained(*constraints, **deploy):
    return {"deploy": {"placement": {"constraints": list(constraints)}, **deploy}}


def list_groups(converted):
    groups = {}
    for service in converted.conversion.manifests:
        if group := converted[service].get("placement", {}).get("group"):
            groups.setdefault(group, []).append(service)
    return groups


def find_pin(converted, service):
    return converted[service].get("placement", {}).get("nodeSelector", {}).get(NODE_LABEL)


@pytest.mark.parametrize(
    ("first", "second", "reason"),
    [
        (HOST, HOST, "a and b use the host's network"),
        (HOST, GATEWAY, "a and b use the host's network"),
        (HOST | {"environment": {"URL": "http://localhost:81/"}}, {"ports": ["81:80"]}, "a reaches port 81 of b"),
        (HOST | {"environment": {"DB_HOST": "127.0.0.1"}}, {"ports": ["81:80"]}, "a reaches port 81 of b"),
        (HOST, {"ports": ["127.0.0.1:81:80"]}, "a reaches port 81 of b"),
        (GATEWAY | {"command": "run host.docker.internal:81"}, {"ports": ["81:80"]}, "a reaches port 81 of b"),
        (mounting("/run/shop:/s"), mounting("/var/run/shop/db.sock:/s:ro"), "a and b share /run/shop/db.sock"),
        (mounting("/srv/data:/d"), mounting("/srv/data:/d:ro"), "a and b share /srv/data"),
        (mounting("/dev/shm:/dev/shm"), mounting("/dev/shm:/dev/shm"), "a and b share /dev/shm"),
    ],
)
def test_services_that_communicate_through_their_host_share_a_group(convert, first, second, reason):
    converted = convert({"a": first, "b": second, "other": {}})
    assert list_groups(converted) == {"a": ["a", "b"]}
    assert "antiAffinity" not in converted["a"]["placement"]
    assert "antiAffinity" in converted["other"]["placement"]
    assert f"shares a node with a, because {reason}" in converted.conversion.placement_reasons["b"]
    assert converted.conversion.placement_reasons["other"] == "can run on any node"


@pytest.mark.parametrize(
    ("first", "second"),
    [
        (HOST, {}),
        (HOST | {"environment": {"URL": "http://localhost:810"}}, {"ports": ["81:80"]}),
        ({"environment": {"URL": "http://localhost:81"}}, {"ports": ["81:80"]}),
        (mounting("/etc/localtime:/etc/localtime"), mounting("/etc/localtime:/etc/localtime")),
        (mounting("/run/dbus:/run/dbus:ro"), mounting("/run/dbus:/run/dbus:ro")),
        (mounting("/run/a:/s"), mounting("/run/ab:/s")),
        (mounting("/:/host:ro"), mounting("/run/a:/s")),
        (HOST | {"deploy": {"mode": "global"}}, HOST),
        (SOCKET | {"deploy": {"labels": ["stack=yes"]}}, {}),
    ],
)
def test_independent_services_stay_spread(convert, first, second):
    converted = convert({"a": first, "b": second})
    assert (list_groups(converted), converted.conversion.warnings) == ({}, ())


@pytest.mark.parametrize("path", ["/var/run/docker.sock", "/run/user/1000/docker.sock", "/var/run"])
def test_a_client_of_the_docker_engine_keeps_the_whole_project_on_its_node(convert, path):
    converted = convert({"web": {"scale": 3}, "proxy": mounting(f"{path}:/docker:ro"), "db": {}})
    assert list_groups(converted) == {"db": ["web", "proxy", "db"]}


def test_a_service_that_shares_a_volume_with_a_member_joins_the_group(convert):
    services = {"a": HOST, "b": HOST | mounting("data:/d"), "backup": mounting("data:/d:ro")}
    services |= {"c": mounting("other:/d"), "d": mounting("other:/d")}
    assert list_groups(convert(services, ["data", "other"])) == {"a": ["a", "b", "backup"]}


def test_a_group_keeps_its_deployed_name_and_separate_groups_get_different_names(convert):
    services = {"a": HOST, "b": HOST, "c": mounting("/run/x:/x"), "d": mounting("/run/x:/x")}
    deployed = dict.fromkeys("bcd", DeployedService(group="old"))
    assert list_groups(convert(services, deployed=deployed)) == {"old": ["a", "b"], "c": ["c", "d"]}


def test_deployed_services_that_work_through_a_published_port_are_not_moved(convert):
    services = {"a": HOST, "b": {"ports": ["127.0.0.1:81:80"]}}
    assert list_groups(convert(services, deployed=dict.fromkeys("ab", DeployedService()))) == {}
    assert list_groups(convert(services, deployed=dict.fromkeys("ab", DeployedService(group="a")))) == {"a": ["a", "b"]}


def test_a_host_port_is_reachable_only_on_its_node(convert):
    services, deployed = {"a": HOST, "b": {"ports": ["81:80"]}}, dict.fromkeys("ab", DeployedService())
    assert list_groups(convert(services, deployed=deployed, can_publish_ports=False)) == {"a": ["a", "b"]}


@pytest.mark.parametrize("other", ["node.id == n2", "node.id != n1"])
def test_constraints_that_separate_linked_services_are_kept_with_a_warning(convert, other):
    converted = convert({"a": HOST | constrained("node.id == n1"), "b": HOST | constrained(other)})
    assert converted["b"]["placement"]["affinity"]["nodes"]["required"][0]["values"] == [other[-2:]]
    (warning,) = converted.conversion.warnings
    assert warning.startswith("the placement of services a and b puts them on different nodes, although a and b use")


@pytest.mark.parametrize(
    "spread",
    [
        {"scale": 2},
        {"deploy": {"placement": {"max_replicas_per_node": 1}}},
        {"x-cloudless": {"placement": {"spreadTopology": "node"}}},
    ],
)
def test_a_service_that_the_file_spreads_joins_no_group(convert, spread):
    converted = convert({"a": HOST, "b": HOST, "c": HOST | spread})
    assert list_groups(converted) == {"a": ["a", "b"]}
    (warning,) = converted.conversion.warnings
    assert warning.startswith("the Compose file places service c independently, although a, b and c use")


def test_a_new_service_mounts_a_shared_path_from_the_node_of_the_deployed_service(convert):
    services = {"new": mounting("/srv/data/in:/d"), "old": mounting("/srv/data:/d"), "other": mounting("/srv/x:/d")}
    nodes = {"new": "here", "old": "far", "other": "here"}
    converted = convert(services, nodes=nodes, deployed={"old": DeployedService(pinned_node="far")})
    assert [find_pin(converted, service) for service in services] == ["far", "far", "here"]
    assert converted.conversion.placement_reasons["other"] == "mounts /srv/x from the node"


def test_a_shared_path_is_mounted_from_the_node_that_a_constraint_selects(convert):
    converted = convert(
        {"a": mounting("/srv/d:/d"), "b": mounting("/srv/d:/d") | constrained("node.id == n2")}, nodes={}
    )
    assert find_pin(converted, "a") == "n2"


@pytest.mark.parametrize(
    ("facts", "node"),
    [
        ({}, "here"),
        ({"deployed": {"ui": DeployedService(nodes=("running",))}}, "running"),
        ({"volume_nodes": {"data": "stored"}}, "stored"),
        ({"deployed": {"ui": DeployedService(pinned_node="pinned", nodes=("running",))}}, "pinned"),
    ],
)
def test_the_host_gateway_pins_a_service_to_this_machine_unless_it_is_deployed_elsewhere(convert, facts, node):
    converted = convert({"ui": GATEWAY | mounting("data:/d")}, ["data"], nodes={"ui": "here"}, **facts)
    assert find_pin(converted, "ui") == node
    assert f"pinned to node {node}" in converted.said("differs")["services.ui.extra_hosts[0]"]
    reason = "connects to the node as host.docker.internal; stays with volume data"
    assert converted.conversion.placement_reasons["ui"] == reason


def test_the_host_gateway_is_reported_as_different_if_no_node_is_this_machine(convert):
    converted = convert({"ui": GATEWAY}, nodes={})
    assert find_pin(converted, "ui") is None
    assert "may not be this machine" in converted.said("differs")["services.ui.extra_hosts[0]"]


def test_a_constraint_takes_precedence_over_the_host_gateway(convert):
    converted = convert({"ui": GATEWAY, "llm": HOST | constrained("node.labels.gpu == yes")}, nodes={"ui": "here"})
    assert (find_pin(converted, "ui"), list_groups(converted)) == (None, {"llm": ["ui", "llm"]})


def test_a_group_whose_volumes_are_on_different_nodes_gets_the_command_that_moves_them(convert):
    conversion = convert({"a": HOST | mounting("x:/x", "y:/y"), "b": HOST | mounting("z:/z")}, "xyz").conversion
    assert list(describe_separations(conversion, {"a": ["n1"]}, {"x": "n1", "y": "n1", "z": "n1"})) == []
    assert list(describe_separations(conversion, {"a": ["n1"]}, {"x": "n1", "y": "n1", "z": "n2"})) == [
        "these services are on different nodes (a on n1; b on n2), although a and b use the host's network; each "
        "service stays with its data until you run `cloudless volume move shop/z --to n1`"
    ]


def test_a_sidecar_shares_a_group_with_its_owner(convert):
    assert list_groups(convert({"vpn": {}, "app": {"network_mode": "service:vpn"}})) == {"app": ["vpn", "app"]}


def test_a_service_that_leaves_its_group_stays_pinned_to_its_host_path(convert):
    alone = mounting("/srv/data:/d") | {"x-cloudless": {"placement": {"group": ""}}}
    converted = convert({"proxy": SOCKET, "web": {}, "alone": alone}, nodes={"alone": "here"})
    assert (list_groups(converted), find_pin(converted, "alone")) == ({"proxy": ["proxy", "web"]}, "here")


def test_services_with_a_platform_can_share_a_group(convert):
    amd64 = HOST | {"platform": "linux/amd64"}
    converted = convert({"a": amd64, "b": amd64, "c": HOST})
    assert (list_groups(converted), converted.conversion.warnings) == ({"a": ["a", "b", "c"]}, ())


@pytest.mark.parametrize(
    ("keys", "facts"),
    [
        (mounting("/data"), {"volume_nodes": {"ui.image-volumes.0": "n1", "ui.image-volumes.1": "n2"}}),
        ({"deploy": {"replicas": 2}}, {"deployed": {"ui": DeployedService(nodes=("n1", "n2"))}}),
        ({"deploy": {"replicas": 2, "placement": {"max_replicas_per_node": 1}}}, {}),
    ],
)
def test_the_host_gateway_does_not_pin_a_service_that_needs_several_nodes(convert, keys, facts):
    converted = convert({"ui": GATEWAY | keys}, nodes={"ui": "here"}, **facts)
    assert find_pin(converted, "ui") is None
    assert "may not be this machine" in converted.said("differs")["services.ui.extra_hosts[0]"]


@pytest.mark.parametrize(("failover", "suffix"), [("auto", " with automatic failover"), ("manual", "")])
def test_the_plan_does_not_promise_manual_failover_because_an_existing_volume_may_keep_auto(convert, failover, suffix):
    mount = {"type": "volume", "source": "data", "target": "/d", "x-cloudless": {"protect": {"failover": failover}}}
    reason = convert({"db": mounting(mount)}, ["data"]).conversion.placement_reasons["db"]
    assert reason.endswith(f"has an asynchronous standby{suffix}")
