"""A rejected apply or plan reports all problems together, each with its workload and field."""

import json

import pytest
from google.rpc.status_pb2 import Status

from cloudless import __version__
from cloudless.adapters.grpc.error_status import to_status
from cloudless.cli.output.errors import show_error
from cloudless.client.transport.errors import to_error
from cloudless.coordinator.httpapi.problem_details import describe_error
from cloudless.core.manifest import version_gates
from cloudless.core.manifest.declarations import SPEC
from cloudless.core.manifest.fields.declaration import Since, locate_fields
from cloudless.core.versions import level_of
from cloudless.errors import Conflict, Denied, FieldViolation, InvalidSpec
from cloudless.rpc.v1 import workload_pb2 as pb
from cloudless.rpc.v1.common_pb2 import ErrorDetail
from tests.harness.virtual_time import virtually
from tests.unit.coordinator.api.privileges_fixtures import BOUND, CONTEXT, be, serving

PORTS = [{"name": "admin", "containerPort": 81}, {"name": "http", "containerPort": 80, "publish": 8000}]
TAKEN = {"ports": PORTS, "ingress": [{"host": "shop.example.com", "port": "http"}], "aliases": ["www"]}
MISSING_SECRET = {"secrets": [{"name": "password", "env": "PASSWORD"}]}


def write_manifests(**specs):
    return "\n---\n".join(
        json.dumps(
            {
                "apiVersion": "cloudless/v1",
                "kind": "Workload",
                "metadata": {"name": name},
                "spec": {"image": "nginx", **spec},
            }
        )
        for name, spec in specs.items()
    )


async def apply(api, **specs):
    await api.workloads.ApplyWorkload(pb.ApplyWorkloadRequest(manifest=write_manifests(**specs)), CONTEXT)


async def plan(api, **specs):
    await api.workloads.PlanWorkload(pb.PlanWorkloadRequest(manifest=write_manifests(**specs)), CONTEXT)


def list_locations(error):
    return [(problem.workload, problem.field) for problem in error.problems]


@pytest.mark.parametrize("send", [apply, plan])
@virtually
async def test_the_problems_of_all_workloads_are_returned_together_and_nothing_is_stored(send):
    async with serving(level_of(__version__)) as api:
        await apply(api, old=TAKEN)
        be(BOUND)
        with pytest.raises(InvalidSpec) as raised:
            await send(
                api,
                web={**TAKEN, **MISSING_SECRET, "volumes": [{"name": "site", "mountPath": "/site", "folder": "site"}]},
                valid={},
                admin={"hostPid": True, "hostIpc": True, "priority": 50, "after": ["worker"]},
                worker={"after": ["admin"]},
            )
        assert list_locations(raised.value) == [
            ("default/web", "spec.volumes[0].folder"),
            ("default/web", "spec.secrets[0].name"),
            ("default/admin", "spec.priority"),
            ("default/admin", "spec.hostPid"),
            ("default/admin", "spec.hostIpc"),
            ("default/admin", "spec.after"),
            ("default/worker", "spec.after"),
            ("default/web", "spec.ports[1].publish"),
            ("default/web", "spec.aliases[0]"),
            ("default/web", "spec.ingress[0]"),
        ]
        assert list(api.cluster.replica.machine.workloads) == [("default", "old")]


@virtually
async def test_a_field_above_the_feature_level_neither_hides_nor_invents_problems(monkeypatch):
    after = next(located for located in locate_fields(SPEC) if located.path == "after")
    monkeypatch.setattr(version_gates, "_GATES", [(after, Since("99.0", affects_agents=False))])
    async with serving(level_of(__version__)) as api:
        be(BOUND)
        with pytest.raises(InvalidSpec) as raised:
            await apply(api, web={"image": None, "command": ["run"], "after": ["db"], **MISSING_SECRET})
        assert list_locations(raised.value) == [("default/web", "spec.after"), ("default/web", "spec.secrets[0].name")]


@pytest.mark.parametrize(
    ("spec", "error_class"), [(MISSING_SECRET, InvalidSpec), ({"ports": PORTS}, Conflict), ({"hostPid": True}, Denied)]
)
@virtually
async def test_the_first_problem_determines_the_error_code(spec, error_class):
    async with serving(level_of(__version__)) as api:
        await apply(api, old=TAKEN)
        be(BOUND)
        for later, count in (({}, 1), ({"aliases": ["www"], "ports": PORTS[:1]}, 2)):
            with pytest.raises(error_class) as raised:
                await apply(api, first=spec, second=later)
            assert len(raised.value.problems) == count


@virtually
async def test_an_invalid_field_is_reported_with_its_workload_if_the_name_is_valid():
    async with serving(level_of(__version__)) as api:
        with pytest.raises(InvalidSpec) as raised:
            await apply(api, web={"replicas": -1}, **{"Bad Name": {}})
        assert list_locations(raised.value) == [
            ("default/web", "document 1: spec.replicas"),
            ("", "document 2: metadata.name"),
        ]


def test_the_cli_prints_each_problem_with_its_workload(capsys):
    problems = [
        FieldViolation("spec.aliases[0]", "is taken", "shop/web"),
        FieldViolation("db.yaml: spec.x", "is unknown", "shop/db"),
    ]
    show_error(Conflict("two conflicts", problems=problems))
    show_error(Conflict("one conflict", problems=problems[:1]))
    assert capsys.readouterr().err.splitlines() == [
        "error: refused: 2 problems",
        "  workload shop/web: spec.aliases[0]: is taken",
        "  db.yaml: spec.x: is unknown",
        "error: one conflict",
    ]


def test_problems_keep_their_workload_over_grpc_and_http():
    error = Conflict(
        "two conflicts", problems=[FieldViolation("spec.aliases[0]", "is taken", "shop/web"), FieldViolation("", "x")]
    )
    detail = ErrorDetail()
    Status.FromString(to_status(error, "c1").trailing_metadata[0][1]).details[0].Unpack(detail)
    received = to_error(detail)
    assert (type(received), received.problems) == (Conflict, error.problems)
    assert describe_error(error, "c1", 1)["problems"] == [
        {"field": "spec.aliases[0]", "message": "is taken", "workload": "shop/web"},
        {"field": "", "message": "x"},
    ]


def test_reason_codes_and_lines_are_sent_over_grpc_and_http():
    error = Conflict("x", problems=[FieldViolation("", "x", reason_code="invalid-key/a", line=3)]).with_reason(
        "port-reserved"
    )
    detail = ErrorDetail()
    Status.FromString(to_status(error, "c1").trailing_metadata[0][1]).details[0].Unpack(detail)
    document = describe_error(to_error(detail), "c1", 1)
    assert document["reasonCode"] == "port-reserved"
    assert document["problems"] == [{"field": "", "message": "x", "reasonCode": "invalid-key/a", "line": 3}]


def test_many_problems_fit_in_the_metadata_of_a_grpc_status():
    problems = [FieldViolation("spec.x", "is taken", f"{'n' * 63}/{'w' * 63}")] * 500
    status = to_status(Conflict("é" * 5000, hint="é" * 5000, problems=problems), "c1")
    assert len(status.trailing_metadata[0][1]) * 4 / 3 + len(status.details.encode()) * 3 < 8000


@pytest.mark.parametrize("spec", [{"ports": PORTS}, {"hostPid": True}])
@virtually
async def test_a_conflict_or_a_denial_keeps_its_message_and_problems_over_grpc(spec):
    async with serving(level_of(__version__)) as api:
        await apply(api, old=TAKEN)
        be(BOUND)
        with pytest.raises((Conflict, Denied)) as raised:
            await apply(api, web=spec)
    detail = ErrorDetail()
    Status.FromString(to_status(raised.value, "c1").trailing_metadata[0][1]).details[0].Unpack(detail)
    assert (detail.message, list(detail.problems)) == (raised.value.message, [])
    assert to_error(detail).problems == raised.value.problems
