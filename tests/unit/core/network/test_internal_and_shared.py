"""The rules for internal containers whose address is unknown, and the Docker networks of shared networks."""

from cloudless.adapters.name_server.query_resolver import DnsClient, RecordTable
from cloudless.core.model import ContainerSettings, ExecutorKind, TaskDesired, TaskSpec, TaskState
from cloudless.core.network.internal_dns.clients import build_clients
from cloudless.core.network.internal_dns.docker_aliases import plan_aliases
from cloudless.core.network.internal_dns.docker_networks import bridge_name
from cloudless.core.network.kernel.egress import plan_egress
from cloudless.core.network.kernel.host_network import Host, HostRoute
from cloudless.core.network.network_membership import list_members
from cloudless.core.network.service_map import MappedService, ServiceMap
from cloudless.core.tasks.state_machine_types import LocalTask

SERVICES = ServiceMap(
    service_range="10.218.0.0/16",
    name_server="10.218.0.1",
    services=(MappedService(namespace="shop", name="web", address="10.218.0.2"),),
)


def list_internal_members(state, reserved):
    spec = TaskSpec(executor=ExecutorKind.DOCKER, container=ContainerSettings(internal_only=True))
    owner = {"namespace": "shop", "workload": "db", "workload_uid": "u", "task_generation": 1, "slot": 0}
    task = LocalTask(desired=TaskDesired(id="t", node_id="n", spec=spec, **owner), state=state, attempt=1)
    return list_members(SERVICES, [task], reserved, {})


def test_the_whole_bridge_is_restricted_only_while_a_running_container_has_an_unknown_address():
    def plan_guard(state, reserved):
        return plan_egress(SERVICES, Host(node_id="n"), list_internal_members(state, reserved)).guard

    bridge = f'iifname "{bridge_name("shop")}"'
    assert plan_guard(TaskState.STARTING, {}) == ()
    assert plan_guard(TaskState.STARTING, {"t/1": "10.219.1.9"}) == (
        f"{bridge} ip saddr 10.219.1.9 jump from_internal",
    )
    assert plan_guard(TaskState.RUNNING, {}) == (f"{bridge} jump from_internal",)


def test_unidentified_containers_get_no_external_dns_while_an_internal_container_has_an_unknown_address():
    clients = build_clients(SERVICES, {}, list_internal_members(TaskState.RUNNING, {}))
    table, empty = RecordTable(), {key: {} for key in ("searches", "names", "scoped", "private", "members", "routes")}
    table.update(domain="cloudless", address="", clients=clients, proxies=(), whole=True, **empty)
    forwards = [table.get_rules(DnsClient(f"{name}.cloudless", "10.219.1.9")).forwards for name in ("shop", "blog")]
    assert forwards == [False, True]


def test_only_assigned_service_addresses_are_allowed_if_the_range_overlaps_a_host_network():
    host = Host(node_id="n", routes=(HostRoute("10.218.0.0/24", "eth0", True),))
    rules = plan_egress(SERVICES, host, list_internal_members(TaskState.RUNNING, {})).chains["from_internal"].rules
    assert [rule for rule in rules if "10.218" in rule] == ["ip daddr 10.218.0.1 return", "ip daddr 10.218.0.2 return"]


def test_in_plain_mode_the_members_of_a_shared_network_join_the_same_docker_network():
    def plan(namespace, **networks):
        return plan_aliases(SERVICES, MappedService(namespace=namespace, name="db", **networks), ContainerSettings())

    shop = plan("shop", networks=("back",), shared_networks=("data", "blog/default"))
    blog = plan("blog", networks=("default",), shared_networks=("data",))
    assert [key for key in shop if "db" in shop[key] and "db" in blog.get(key, ())] == ["zz__data", "blog_default"]
