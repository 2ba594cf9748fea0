"""PlanCompose previews a self-contained project, writes nothing, and cannot reach the coordinator's host."""

import json
import pickle
import select
import socket
from types import SimpleNamespace

import pytest
import yaml

from cloudless.adapters.compose_yaml import parse_documents
from cloudless.adapters.manifest_reader import compose_process, process
from cloudless.adapters.yaml_documents import TEXT_BYTES_MAX, dump_yaml
from cloudless.coordinator.api.compose_plan import handler
from cloudless.coordinator.api.compose_plan.handler import ComposePlanHandler
from cloudless.coordinator.api.registry_images.resolver import ImageResolver
from cloudless.coordinator.api.secrets.configs import ConfigHandlers
from cloudless.coordinator.api.secrets.service import SecretHandlers
from cloudless.coordinator.api.workloads import WorkloadHandlers
from cloudless.coordinator.identity.caller import AuthenticatedCaller, set_current_caller
from cloudless.coordinator.identity.request_attributes import find_facts
from cloudless.coordinator.workers.manifest_cache import parse_inline
from cloudless.core import keys
from cloudless.core.compose.self_contained.conversion import convert_submitted
from cloudless.core.identity.authorization import Allowed, Caller, authorize
from cloudless.core.model import (
    ArtifactHolder,
    ArtifactKind,
    ArtifactRecord,
    ArtifactVersion,
    ClusterRecord,
    NodeStatus,
    Reachability,
    RestorePhase,
    RestoreSource,
    Role,
    VolumeRecord,
    VolumeRestore,
)
from cloudless.errors import InvalidSpec, TooLarge
from cloudless.rpc.v1.compose_pb2 import PlanComposeRequest
from cloudless.rpc.v1.secret_pb2 import SetConfigRequest, SetSecretRequest
from cloudless.rpc.v1.workload_pb2 import ApplyWorkloadRequest
from tests.harness.builders import build_node
from tests.unit.coordinator.identity.serving import CLUSTER_ID, context, serving
from tests.unit.coordinator.releases.fake_nodes import FakeNodeImages
from tests.waiting import DEADLINE_S

CANARY = "canary-7f3a"
SHOP = """\
services:
  web:
    image: nginx:${TAG:-1}
    depends_on: {api: {condition: service_started, restart: true}}
  api:
    image: api:${API_TAG:-1}
    env_file: api.env
  db:
    image: db
"""
FILES = {"api.env": "MODE=live\n"}
WITH_VALUES = """\
services:
  web: {image: x, secrets: [key], configs: [conf]}
secrets:
  key: {environment: KEY}
configs:
  conf: {file: app.conf}
"""


class Coordinator:
    def __init__(self, service):
        self.service = service
        self.workloads = WorkloadHandlers(service.access)
        resolver = ImageResolver(service.access, FakeNodeImages())
        parts = SimpleNamespace(
            access=service.access, read_manifests=parse_inline, image_resolver=resolver, dialer=None
        )
        self._plan = ComposePlanHandler(parts, self.workloads).PlanCompose

    async def plan(self, text, *, caller=None, project="shop", **fields):
        revision = self.service.view.revision
        set_current_caller(caller and AuthenticatedCaller(caller, None))
        try:
            response = await self._plan(PlanComposeRequest(project=project, compose_file=text, **fields), context())
        finally:
            set_current_caller(None)
        await self.service.cluster.replica.linearize(timeout_s=DEADLINE_S)
        assert self.service.view.revision == revision, "planning must not write"
        response.ClearField("header")
        return response

    async def deploy(self, text, **fields):
        response = await self.plan(text, **fields)
        assert not response.problems
        await self.apply("---\n".join(service.manifest for service in response.services if service.manifest))

    async def apply(self, manifest):
        await self.workloads.ApplyWorkload(ApplyWorkloadRequest(manifest=manifest), context())

    async def set_secret(self, name, value):
        request = SetSecretRequest(namespace="shop", name=name, value=value, no_rollout=True)
        await SecretHandlers(self.service.access, self.service.issuer).SetSecret(request, context())

    async def set_config(self, name, value):
        request = SetConfigRequest(namespace="shop", name=name, value=value, no_rollout=True)
        await ConfigHandlers(self.service.access).SetConfig(request, context())


@pytest.fixture
async def coordinator(tmp_path, monkeypatch):
    """Converts in this process, which is faster and lets the conversion see this process's environment."""

    async def convert(submitted, facts):
        converted = convert_submitted(submitted, facts, parse_documents, dump_yaml)
        assert CANARY.encode() not in pickle.dumps(converted)
        return converted

    monkeypatch.setattr(handler, "convert_in_subprocess", convert)
    async with serving(tmp_path / "coordinator") as service:
        await service.cluster.put(keys.CLUSTER, ClusterRecord(id=CLUSTER_ID, feature_level="0.15"))
        await service.cluster.replica.linearize(timeout_s=DEADLINE_S)
        yield Coordinator(service)


@pytest.fixture
def with_subprocess(coordinator, monkeypatch):
    monkeypatch.setattr(handler, "convert_in_subprocess", compose_process.convert_in_subprocess)
    monkeypatch.setattr(process, "PARSE_TIMEOUT_S", DEADLINE_S)  # the machine may be busy


def list_actions(response):
    assert not response.problems
    return [(service.service, service.action, service.restart_reason) for service in response.services]


def list_locations(response):
    assert not response.services
    return [(problem.service, problem.field, problem.file, problem.line) for problem in response.problems]


def list_requirements(response):
    return [(item.kind, item.path or item.name, list(item.services), item.certain) for item in response.requirements]


def build_manifest(name, namespace, **spec):
    metadata = {"name": name, "namespace": namespace}
    return json.dumps({"apiVersion": "cloudless/v1", "kind": "Workload", "metadata": metadata, "spec": spec})


# --- steps --------------------------------------------------------------------------------------


@pytest.mark.usefixtures("with_subprocess")
async def test_a_new_project_is_resolved_from_the_files_and_variables_in_the_request(coordinator):
    files = {**FILES, ".env": "TAG=2\nAPI_TAG=2\n", "compose.override.yaml": "services: {db: {image: db:3}}"}
    response = await coordinator.plan(SHOP, project="my_shop", files=files, variables={"TAG": "3"})
    assert list_actions(response) == [("api", "create", ""), ("web", "create", ""), ("db", "create", "")]
    specs = [yaml.safe_load(service.manifest)["spec"] for service in response.services]
    assert [spec["image"] for spec in specs] == ["api:2", "nginx:3", "db:3"]
    assert specs[0]["env"] == {"MODE": "live"}
    assert response.namespace == "my-shop"
    assert "will not restart after a crash" in response.warnings[0]


async def test_a_deployed_project_is_unchanged(coordinator):
    await coordinator.deploy(SHOP, files=FILES)
    response = await coordinator.plan(SHOP, files=FILES)
    assert {(service.action, service.may_change) for service in response.services} == {("unchanged", False)}


async def test_a_change_lists_its_fields_restarts_dependents_and_leaves_orphans(coordinator):
    await coordinator.deploy(SHOP, files=FILES)
    response = await coordinator.plan(SHOP.partition("  db:")[0], files=FILES, variables={"API_TAG": "2"})
    assert list_actions(response) == [("api", "change", ""), ("web", "restart", "dependency"), ("db", "orphan", "")]
    fields = response.services[0].plan.fields
    assert [(field.path, field.before, field.after) for field in fields] == [("image", "api:1", "api:2")]


async def test_scaling_a_dependency_does_not_restart_its_dependents(coordinator):
    await coordinator.deploy(SHOP, files=FILES)
    response = await coordinator.plan(SHOP.replace("    env_file", "    scale: 2\n    env_file"), files=FILES)
    assert list_actions(response)[:2] == [("api", "change", ""), ("web", "unchanged", "")]


async def test_builds_and_uploads_are_listed(coordinator):
    text = WITH_VALUES.replace("image: x", "build: ., volumes: ['./site:/site:ro', '../../data:/data', '~/logs:/logs']")
    response = await coordinator.plan(text, files={"app.conf": "a", "site/index.html": ""}, variables={"KEY": CANARY})
    assert list_requirements(response) == [
        ("image", "shop-web", ["web"], True),
        ("folder", "./site", ["web"], True),
        ("folder", "../../data", ["web"], True),
        ("folder", "~/logs", ["web"], True),
        ("secret", "key", ["web"], True),
        ("config", "./app.conf", ["web"], True),
    ]
    assert "compose-request" not in str(response)


@pytest.mark.parametrize(
    ("fields", "may_change"),
    [("", True), (", build: .", False), (", build: ., pull_policy: build", True), (", pull_policy: always", False)],
)
async def test_a_pushed_image_is_a_requirement_if_up_can_push_it_again(coordinator, fields, may_change):
    await coordinator.service.cluster.put(keys.node_info("n1"), build_node("n1", agent_id="disk"))
    await coordinator.service.cluster.put(keys.node_status("n1"), NodeStatus(reachability=Reachability.REACHABLE))
    version = ArtifactVersion(digest="v1", holders=(ArtifactHolder(node_id="n1", agent_id="disk"),))
    record = ArtifactRecord(namespace="shop", kind=ArtifactKind.IMAGE, name="app:1", versions=(version,))
    await coordinator.service.cluster.put(keys.artifact("shop", ArtifactKind.IMAGE.value, "app:1"), record)
    text = f"services: {{web: {{image: 'app:1'{fields}}}}}"
    await coordinator.service.cluster.replica.linearize(timeout_s=DEADLINE_S)
    await coordinator.deploy(text)
    response = await coordinator.plan(text)
    assert (response.services[0].action, response.services[0].may_change) == ("unchanged", may_change)
    assert list_requirements(response) == [("image", "app:1", ["web"], False)] * may_change


@pytest.mark.parametrize(
    ("node_id", "disk", "is_built"), [("n1", "disk", False), ("n1", "wiped", True), ("removed", "disk", True)]
)
async def test_an_image_is_built_again_unless_an_unreachable_node_has_it(coordinator, node_id, disk, is_built):
    await coordinator.service.cluster.put(keys.node_info("n1"), build_node("n1", agent_id="disk"))
    await coordinator.service.cluster.put(keys.node_status("n1"), NodeStatus(reachability=Reachability.UNREACHABLE))
    version = ArtifactVersion(digest="v1", holders=(ArtifactHolder(node_id=node_id, agent_id=disk),))
    record = ArtifactRecord(namespace="shop", kind=ArtifactKind.IMAGE, name="app:1", versions=(version,))
    await coordinator.service.cluster.put(keys.artifact("shop", ArtifactKind.IMAGE.value, "app:1"), record)
    await coordinator.service.cluster.replica.linearize(timeout_s=DEADLINE_S)
    response = await coordinator.plan("services: {web: {image: 'app:1', build: .}}")
    assert list_requirements(response) == [("image", "app:1", ["web"], True)] * is_built


@pytest.mark.parametrize("field", ["volumes", "files", "secrets", "ingress"])
async def test_a_null_list_in_x_cloudless_is_omitted(coordinator, field):
    response = await coordinator.plan("services: {web: {image: x, x-cloudless: {FIELD: null}}}".replace("FIELD", field))
    assert list_actions(response) == [("web", "create", "")]
    assert field not in yaml.safe_load(response.services[0].manifest)["spec"]


async def test_control_characters_in_notes_and_warnings_are_escaped(coordinator):
    response = await coordinator.plan('services: {web: {image: x, volumes: ["./a\\e[2J:/a"]}}')
    text = "".join((*response.notes, *response.warnings))
    assert "./a\\u001b[2J" in text
    assert "\x1b" not in text


async def test_a_volume_keeps_its_recorded_claim(coordinator):
    record = {"name": "shop", "origins": [], "services": [], "volumes": [], "folders": []}
    record["claims"] = [{"name": "shop_data", "claim": "old-data"}]
    await coordinator.set_config("compose.project", json.dumps(record).encode())
    response = await coordinator.plan("services: {db: {image: x, volumes: ['data:/data']}}\nvolumes: {data: }")
    assert yaml.safe_load(response.services[0].manifest)["spec"]["volumes"][0]["claim"] == "old-data"


async def test_a_secret_that_another_workload_uses_causes_a_warning(coordinator):
    await coordinator.set_secret("key", b"shared")
    await coordinator.apply(build_manifest("report", "shop", image="x", secrets=["key"]))
    response = await coordinator.plan(WITH_VALUES, files={"app.conf": "a"}, variables={"KEY": CANARY})
    assert (
        "does not replace secret key, because workloads outside this project use it (report)" in response.warnings[-1]
    )


async def test_a_volume_that_would_start_empty_causes_a_warning(coordinator):
    text = "services: {db: {image: x, volumes: ['data:/data']}}\nvolumes: {data: {name: shared, external: true}}"
    await coordinator.deploy(text.replace("image: x", "image: x, deploy: {placement: {constraints: [node.id == n1]}}"))
    response = await coordinator.plan(text.replace(", external: true", ""))
    assert response.warnings[-1].startswith("volume shared would start empty")


# --- problems -----------------------------------------------------------------------------------


async def test_the_problems_of_all_files_have_a_service_a_field_and_a_line(coordinator):
    text = "include: [more.yaml]\nservices:\n  web:\n    image: x\n    ports: [http]\n"
    response = await coordinator.plan(text, files={"more.yaml": "services:\n  db:\n    image: ${IMAGE:?set it}\n"})
    assert list_locations(response) == [
        ("web", "services.web.ports[0]", "compose.yaml", 5),
        ("db", "services.db.image", "more.yaml", 3),
    ]


async def test_conversion_problems_and_cluster_problems_are_returned_together(coordinator):
    ports = [{"name": "http", "containerPort": 80, "publish": 8000}]
    await coordinator.apply(build_manifest("other", "default", image="x", ports=ports))
    await coordinator.apply(build_manifest("cache", "shop", image="x"))
    text = """\
services:
  web:
    image: x
    ports: ["8000:80"]
  api:
    image: x
    imgae: y
  cache: {image: x, secrets: [key]}
secrets:
  key: {external: true}
"""
    assert sorted(list_locations(await coordinator.plan(text))) == [
        ("", "secrets.key", "compose.yaml", 10),
        ("api", "services.api.imgae", "compose.yaml", 7),
        ("cache", "services.cache", "compose.yaml", 8),
        ("web", "services.web.ports[0]", "compose.yaml", 4),
    ]


async def test_another_project_in_the_namespace_is_a_problem(coordinator):
    await coordinator.deploy(SHOP, files=FILES)
    (problem,) = (await coordinator.plan(SHOP, project="blog", namespace="shop", files=FILES)).problems
    assert problem.message == "namespace shop contains project shop, not project blog"


@pytest.mark.parametrize(
    "text",
    [
        "[",
        "text",
        "services: {web: {image: x, x-cloudless: {after: 5}}}",
        "services: {web: {image: x, x-cloudless: {volumes: [5], secrets: 5}}}",
        "services: {web: {image: x, secrets: [key]}}\nsecrets: {key: {file: empty}}",
        "include: [compose.yaml]\nservices: {web: {image: x}}",
    ],
)
async def test_an_invalid_file_is_a_problem_and_not_an_error(coordinator, text):
    assert list_locations(await coordinator.plan(text, files={"empty": ""}))


@pytest.mark.parametrize(
    ("fields", "field"),
    [
        ({"project": ""}, "project"),
        ({"project": "Shop"}, "project"),
        ({"namespace": "a/b"}, "namespace"),
        *(({"files": {name: ""}}, "files") for name in ("", "/etc/a", "../a", "a/../b", "a\0", "compose.yaml")),
        ({"files": {str(number): "" for number in range(1001)}}, "files"),
    ],
)
async def test_a_malformed_request_is_rejected(coordinator, fields, field):
    with pytest.raises(InvalidSpec) as raised:
        await coordinator.plan(SHOP, **fields)
    assert [problem.field for problem in raised.value.problems] == [field]


# --- isolation ----------------------------------------------------------------------------------

READERS = {
    "include": "include: [PATH]\nservices: {web: {image: x}}",
    "include env_file": "include: [{path: more.yaml, env_file: PATH}]\nservices: {web: {image: x}}",
    "include directory": "include: [{path: more.yaml, project_directory: PATH/..}]\nservices: {web: {image: x}}",
    "extends": "services: {web: {extends: {file: PATH, service: base}}}",
    "env_file": "services: {web: {image: x, env_file: PATH}}",
    "optional env_file": "services: {web: {image: x, env_file: [{path: PATH, required: false}]}}",
    "label_file": "services: {web: {image: x, label_file: PATH}}",
    "secrets.file": "services: {web: {image: x, secrets: [key]}}\nsecrets: {key: {file: PATH}}",
    "configs.file": "services: {web: {image: x, configs: [conf]}}\nconfigs: {conf: {file: PATH}}",
    "bind mount": "services: {web: {image: x, volumes: [{type: bind, source: PATH, target: /data}]}}",
    "build": "services: {web: {build: {context: PATH, dockerfile: PATH}}}",
}
MORE = {"more.yaml": "services: {db: {image: 'db${NAME}'}}"}


@pytest.mark.parametrize("spelling", ["{directory}/host", "./host", "~/host", "../" * 12 + "{directory}/host"])
@pytest.mark.parametrize("reader", READERS)
async def test_a_file_on_the_host_does_not_affect_the_response(coordinator, tmp_path, monkeypatch, reader, spelling):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("HOME", str(tmp_path))
    text = READERS[reader].replace("PATH", spelling.format(directory=tmp_path))
    without_file = await coordinator.plan(text, files=MORE)
    is_yaml = reader in ("include", "extends")
    (tmp_path / "host").write_text(f"services: {{base: {{image: {CANARY}}}}}" if is_yaml else f"NAME={CANARY}")
    (tmp_path / ".env").write_text(f"NAME={CANARY}")
    assert await coordinator.plan(text, files=MORE) == without_file
    assert without_file.problems or without_file.services


async def test_a_file_that_is_not_in_the_request_is_a_problem(coordinator):
    response = await coordinator.plan(SHOP)
    assert list_locations(response) == [("api", "services.api.env_file[0]", "compose.yaml", 7)]
    assert "is not in the request; add it to `files`" in response.problems[0].message


@pytest.mark.parametrize(
    "text",
    [
        "services: {web: {image: 'x${NAME}'}}",
        "services: {web: {image: 'x${NAME:?required}'}}",
        "services: {web: {image: x, environment: [NAME]}}",
        "services: {web: {image: x, env_file: names.env}}",
        "services: {web: {build: {context: ., args: [NAME]}}}",
        "services: {web: {image: x, secrets: [key]}}\nsecrets: {key: {environment: NAME}}",
        "services: {web: {image: x, configs: [conf]}}\nconfigs: {conf: {environment: NAME}}",
    ],
)
async def test_a_variable_of_the_coordinator_does_not_affect_the_response(coordinator, monkeypatch, text):
    files = {"names.env": "NAME\nOTHER=${NAME}\n"}
    monkeypatch.delenv("NAME", raising=False)
    without_variable = await coordinator.plan(text, files=files)
    monkeypatch.setenv("NAME", CANARY)
    assert await coordinator.plan(text, files=files) == without_variable


@pytest.mark.parametrize("variable", ["COMPOSE_FILE", "COMPOSE_ENV_FILES"])
@pytest.mark.parametrize("value", ["{directory}/host", "-"])
async def test_compose_variables_cannot_select_a_file_on_the_host(coordinator, tmp_path, variable, value):
    (tmp_path / "host").write_text(f"services: {{web: {{image: {CANARY}}}}}")
    response = await coordinator.plan(SHOP, files=FILES, variables={variable: value.format(directory=tmp_path)})
    assert "is not in the request" in response.problems[0].message


async def test_a_url_is_never_fetched(coordinator):
    with socket.create_server(("127.0.0.1", 0)) as listener:
        address = f"127.0.0.1:{listener.getsockname()[1]}"
        for url in (f"http://{address}/compose.yaml", f"git://{address}/shop.git", f"oci://{address}/shop"):
            for text in READERS.values():
                await coordinator.plan(text.replace("PATH", f"'{url}'").replace("'/..", "/..'"), files=MORE)
        response = await coordinator.plan(f"services: {{web: {{image: '{address}/web', pull_policy: always}}}}")
        assert list_actions(response) == [("web", "create", "")]
        assert select.select([listener], [], [], 0)[0] == []


@pytest.mark.usefixtures("with_subprocess")
async def test_the_subprocess_has_no_access_to_the_host_either(coordinator, tmp_path, monkeypatch):
    monkeypatch.setenv("NAME", CANARY)
    (tmp_path / "host").write_text(f"OTHER={CANARY}")
    text = "services: {web: {image: x, environment: [NAME, PATH, LC_ALL], env_file: [{path: FILE, required: false}]}}"
    response = await coordinator.plan(text.replace("FILE", str(tmp_path / "host")))
    assert not yaml.safe_load(response.services[0].manifest)["spec"].get("env")


# --- resource limits ----------------------------------------------------------------------------


async def test_a_large_request_is_rejected(coordinator):
    with pytest.raises(TooLarge, match="the limit is 1048576 bytes"):
        await coordinator.plan(SHOP, files={"large": "x" * TEXT_BYTES_MAX})


@pytest.mark.usefixtures("with_subprocess")
async def test_expanding_aliases_are_a_problem(coordinator):
    levels = [f"x-{level}: &a{level} [{', '.join([f'*a{level - 1}'] * 9)}]" for level in range(1, 12)]
    response = await coordinator.plan("\n".join(["x-0: &a0 [x]", *levels, "services: {web: {image: x}}"]))
    assert "after its aliases are expanded" in response.problems[0].message


async def test_expanding_variables_are_a_problem(coordinator):
    dotenv = "V0=xxxxxxxx\n" + "".join(f"V{level}={f'${{V{level - 1}}}' * 9}\n" for level in range(1, 15))
    response = await coordinator.plan(SHOP, files={**FILES, ".env": dotenv})
    assert response.problems[0].file == ".env"


@pytest.mark.extended
@pytest.mark.usefixtures("with_subprocess")
async def test_an_expensive_project_exhausts_only_the_subprocess(coordinator):
    services = "".join(f"  s{number}: {{image: x}}\n" for number in range(30_000))
    with pytest.raises(TooLarge, match="the Compose project takes more than"):
        await coordinator.plan(f"services:\n{services}")


async def test_the_number_of_problems_is_limited(coordinator):
    response = await coordinator.plan(f"services: {{web: {{image: x, {', '.join(f'k{n}: 1' for n in range(205))}}}}}")
    assert [problem.message for problem in response.problems[200:]] == ["5 more problems are not shown"]


# --- permissions and secrets --------------------------------------------------------------------


@pytest.mark.parametrize(("namespace", "is_allowed"), [("shop", True), ("other", False), ("", False)])
def test_a_bound_user_can_plan_only_in_a_bound_namespace(namespace, is_allowed):
    method = "cloudless.rpc.v1.ComposeService/PlanCompose"
    facts = find_facts(method, PlanComposeRequest(project="shop", namespace=namespace))
    assert isinstance(authorize(Caller("bob", Role.VIEWER, ("shop",)), method, facts), Allowed) == is_allowed


async def test_the_file_cannot_select_another_namespace(coordinator):
    text = "name: other\nservices: {web: {image: x}}"
    response = await coordinator.plan(text, namespace="shop", variables={"COMPOSE_PROJECT_NAME": "other"})
    assert response.services[0].plan.namespace == "shop"


async def test_privileges_are_checked_for_the_caller(coordinator):
    text = "services:\n  web:\n    image: x\n    privileged: true\n"
    assert list_actions(await coordinator.plan(text, caller=Caller("ann", Role.OPERATOR))) == [("web", "create", "")]
    response = await coordinator.plan(text, namespace="shop", caller=Caller("bob", Role.OPERATOR, ("shop",)))
    assert list_locations(response) == [("web", "services.web.privileged", "compose.yaml", 4)]
    assert "privileged" in response.problems[0].message


async def test_a_conflict_does_not_name_a_workload_in_a_hidden_namespace(coordinator):
    ports = [{"name": "http", "containerPort": 80, "publish": 8000}]
    await coordinator.apply(build_manifest("payroll", "finance", image="x", ports=ports))
    text, caller = "services: {web: {image: x, ports: ['8000:80']}}", Caller("bob", Role.OPERATOR, ("shop",))
    response = await coordinator.plan(text, namespace="shop", caller=caller)
    assert "8000" in response.problems[0].message
    assert not any(name in str(response) for name in ("payroll", "finance"))


@pytest.fixture
async def deployed_values(coordinator):
    await coordinator.set_secret("key", CANARY.encode())
    await coordinator.set_config("conf", b"password=right")
    await coordinator.deploy(WITH_VALUES, files={"app.conf": "password=right"}, variables={"KEY": CANARY})

    async def plan(role, key=CANARY, conf="password=right"):
        fields = {"files": {"app.conf": conf}, "variables": {"KEY": key}}
        return await coordinator.plan(WITH_VALUES, caller=Caller("ann", role), **fields)

    return plan


@pytest.mark.parametrize("role", [Role.VIEWER, Role.ADMIN])
async def test_the_response_does_not_depend_on_the_value_of_a_secret(deployed_values, role):
    response = await deployed_values(role)
    assert await deployed_values(role, key="wrong") == response
    assert ("secret", "key", ["web"], False) in list_requirements(response)
    assert (response.services[0].action, response.services[0].may_change) == ("unchanged", True)


async def test_a_config_is_compared_for_an_operator_but_not_for_a_viewer(deployed_values):
    assert await deployed_values(Role.VIEWER, conf="password=wrong") == await deployed_values(Role.VIEWER)
    assert [item.kind for item in (await deployed_values(Role.OPERATOR)).requirements] == ["secret"]
    changed = await deployed_values(Role.OPERATOR, conf="password=wrong")
    assert list_actions(changed) == [("web", "restart", "new-values")]


async def test_a_service_with_an_outdated_secret_is_restarted(coordinator, deployed_values):
    await coordinator.set_secret("key", b"rotated")
    assert list_actions(await deployed_values(Role.VIEWER)) == [("web", "restart", "new-values")]


async def test_a_viewer_cannot_test_a_guess_of_a_password_variable(coordinator):
    text = SHOP.replace("env_file: api.env", "environment: [DB_PASSWORD]")
    await coordinator.deploy(text, variables={"DB_PASSWORD": "right-value"})

    async def guess(password):
        response = await coordinator.plan(text, variables={"DB_PASSWORD": password}, caller=Caller("ann", Role.VIEWER))
        return str(response).replace(password, "GUESS")

    assert await guess("wrong-value") == await guess("right-value")


async def test_a_viewer_gets_no_value_and_no_false_change_or_risk(coordinator):
    variables = "[LDAP_BIND, 'DATABASE_URL=postgres://app:$PW@db/app', 'OPTIONS=-v $UNSET', 'OPTIONAL=$UNSET']"
    text = f"services: {{web: {{image: x, environment: {variables}}}}}"
    await coordinator.deploy(text, variables={"LDAP_BIND": "Winter-2026", "PW": "tiger"})

    async def guess(value):
        variables = {"LDAP_BIND": value, "PW": "tiger"}
        response = await coordinator.plan(text, variables=variables, caller=Caller("ann", Role.VIEWER))
        assert (list_actions(response), list(response.risks)) == ([("web", "unchanged", "")], [])
        return str(response).replace(value, "GUESS")

    assert await guess("Summer-2027") == await guess("Winter-2026")


async def test_the_first_use_of_a_clone_is_a_risk_unless_all_networks_are_internal(coordinator):
    source = RestoreSource(repository_id="", snapshot_id="s", volume="data", namespace="production")
    restore = VolumeRestore(order="o", id="d", source=source, phase=RestorePhase.COMPLETED)
    volume = VolumeRecord(namespace="shop", name="data", id="d", node_id="n1", restore=restore)
    await coordinator.service.cluster.put(keys.volume("shop", "data"), volume)
    await coordinator.service.cluster.replica.linearize(timeout_s=DEADLINE_S)
    text = "services: {web: {image: x, volumes: ['data:/data'], networks: [inner]}}\nvolumes: {data: }\n"
    (risk,) = (await coordinator.plan(text + "networks: {inner: }")).risks
    assert risk.startswith("volume data is a clone of production/data")
    assert not (await coordinator.plan(text + "networks: {inner: {internal: true}}")).risks


async def test_shared_volumes_cause_one_warning(coordinator):
    services = "".join(f"  s{n}: {{image: x, restart: always, volumes: ['a:/a', 'b:/b', 'c:/c']}}\n" for n in range(8))
    (warning,) = (await coordinator.plan(f"services:\n{services}volumes: {{a: , b: , c: }}")).warnings
    assert "s7: volumes a, b, c will have more than one writer" in warning
    assert "`x-cloudless: {shared: true}`" in warning
