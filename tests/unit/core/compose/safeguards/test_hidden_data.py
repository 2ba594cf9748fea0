"""The risks of ordinary edits to the mounts and services of a project."""

from dataclasses import replace

import pytest

from cloudless.core.compose.plan.project_workloads import ProjectWorkloads, list_mounted
from cloudless.core.compose.project import Origin
from cloudless.core.compose.project_record import ProjectRecord
from cloudless.core.compose.safeguards.database_facts import DatabaseRisk
from cloudless.core.compose.safeguards.detached_volumes import VolumeInputs
from cloudless.core.compose.safeguards.facts import CheckoutFacts, FrontEnd, SafeguardFacts
from cloudless.core.compose.safeguards.hidden_data import list_searched_locations
from cloudless.core.compose.safeguards.risk import Risk, RiskKind
from cloudless.core.compose.safeguards.table import list_risks, list_violations
from cloudless.core.text.folder_names import build_folder_name
from tests.unit.core.compose.plan.states import desire, observe

DB, UPLOADS = (build_folder_name(path, is_file=False) for path in ("db", "uploads"))


@pytest.fixture
def edit(tmp_path):
    """Return the facts for an edit. A list stands for the mounts of the service `web`."""

    def build(before, after, *, is_down=False, prepared=(), stopped=(), **options):
        before, after = ({"web": {"volumes": v}} if isinstance(v, list) else v for v in (before, after))
        observed = observe(desire(tmp_path, before), stopped=stopped)
        mounted = {name for workload in observed.workloads for name in list_mounted(workload)}
        inputs = VolumeInputs(
            desired=desire(tmp_path, after, **options),
            observed=ProjectWorkloads(namespace="shop", services={}) if is_down else observed,
            record=ProjectRecord(name="shop", volumes=frozenset(mounted)),
            volumes=[*(f"{name}.0" if "." in name else name for name in mounted), *prepared],
            claims={},
        )
        previous = {service: workload.record for service, workload in observed.services.items()}
        return SafeguardFacts(front_end=FrontEnd.CHECKOUT, volumes=inputs, services=list(after), previous=previous)

    return build


def find(facts, *files):
    """Return the risks if the nodes find data only at the given "VOLUME:PATH"s."""
    searched = list_searched_locations(facts)
    has_files = {location: f"{location.storage.name}:{location.path}" in files for location in searched}
    risks = list_risks(replace(facts, has_files=has_files))
    assert {risk.kind for risk in risks} <= {RiskKind.EMPTY_VOLUME}
    return risks


@pytest.mark.parametrize(("source", "volume"), [("./uploads", UPLOADS), ("data", "data")])
def test_another_source_gets_the_commands_that_copy_the_data(edit, source, volume):
    (risk,) = find(edit(["./db:/x"], [f"{source}:/x"]), f"{DB}:.")
    assert risk.problem == "service web would start without the data at /x, which is in volume ./db"
    assert risk.remedy.endswith(
        f"`cloudless compose -p shop stop web && cloudless volume export shop/{DB} -f - | "
        f"cloudless volume import shop/{volume} -f -`"
    )
    assert find(edit(["./db:/x"], [f"{source}:/x"], prepared=[volume]), f"{DB}:.") == []


def test_the_copy_stays_on_the_node_of_the_service(edit):
    facts = edit(["./db:/x"], ["data:/x"])
    (risk,) = find(replace(facts, volumes=replace(facts.volumes, node_ids={DB: "n2"})), f"{DB}:.")
    assert risk.remedy.endswith("cloudless volume import shop/data -f - --node n2`")


@pytest.mark.parametrize("before", [["./db:/x"], ["data:/x"], ["data:/x:ro"], ["/x"]])
@pytest.mark.parametrize("is_down", [False, True])
def test_a_removed_mount_is_a_risk_unless_it_is_known_to_be_empty(edit, before, is_down):
    facts = edit(before, [], is_down=is_down)
    (risk,) = list_risks(facts)
    assert "would start without the data at /x" in risk.problem
    assert find(facts) == []


def test_a_moved_target_is_a_risk_unless_a_new_setting_names_it(edit):
    (risk,) = find(edit(["./db:/x"], ["./db:/y"]), f"{DB}:.")
    assert risk.problem.endswith("./db at /y instead of /x")
    assert find(edit(["./db:/x"], {"web": {"volumes": ["./db:/y"], "environment": ["DIR=/y"]}}), f"{DB}:.") == []


@pytest.mark.parametrize(
    "mount", [{"volumes": ["data:/x", "./uploads:/x/up"]}, {"volumes": ["data:/x"], "tmpfs": "/x/up"}]
)
def test_a_nested_mount_hides_a_subdirectory(edit, mount):
    facts = edit(["data:/x"], {"web": mount})
    (risk,) = find(facts, "data:up")
    assert "without the data at /x/up" in risk.problem
    assert ("--subpath up`" in risk.remedy) == ("tmpfs" not in mount)
    assert find(facts, "data:.") == []


@pytest.mark.parametrize("is_down", [False, True])
def test_a_new_mount_hides_data_in_a_volume_path_of_the_image(edit, is_down):
    facts = edit([], ["./uploads:/www/html/up"], is_down=is_down)
    (risk,) = find(facts, "web.image-volumes.0:%2Fwww%2Fhtml/up")
    assert risk.remedy.endswith(f"import shop/{UPLOADS} -f - --subpath %2Fwww%2Fhtml/up`")
    assert ("stop web" in risk.remedy) != is_down
    assert list_risks(facts) == []


def test_a_renamed_service_keeps_its_folders_but_not_its_own_volumes(edit):
    facts = edit(["./db:/x"], {"app": {"volumes": ["./db:/x"]}}, remove_orphans=True)
    assert find(facts, f"{DB}:.") == []
    (risk,) = find(facts, f"{DB}:.", "web.image-volumes.0:.")
    assert "VOLUME paths of service web" in risk.problem
    assert "import shop/app.image-volumes.0" in risk.remedy


def test_a_renamed_service_is_no_risk_after_its_image_volume_was_copied(edit):
    services = ({"web": {"volumes": ["./db:/x"]}}, {"app": {"volumes": ["./db:/x"]}})
    facts = edit(*services, remove_orphans=True, prepared=["app.image-volumes.0"], stopped=["web"])
    assert find(facts, "web.image-volumes.0:.") == []


def test_the_copy_for_a_renamed_service_is_stale_while_the_old_service_runs(edit):
    facts = edit([], {"app": {}}, remove_orphans=True, prepared=["app.image-volumes.0"])
    (risk,) = find(facts, "web.image-volumes.0:.")
    assert "may lack the latest writes to volume web.image-volumes.0" in risk.problem
    assert "stop web && cloudless volume delete shop/app.image-volumes.0 && cloudless volume export" in risk.remedy


@pytest.mark.parametrize("is_down", [False, True])
@pytest.mark.parametrize(("updated_at_ms", "risks"), [(1, 0), (3, 1)])
@pytest.mark.parametrize(
    ("after", "old", "new"),
    [({"app": {"volumes": ["./db:/x"]}}, "web.image-volumes.0", "app.image-volumes.0"), (["data:/x"], DB, "data")],
)
def test_a_copy_is_stale_if_its_writer_has_run_since(edit, is_down, updated_at_ms, risks, after, old, new):
    facts = edit(["./db:/x"], after, is_down=is_down, remove_orphans=True, prepared=[new], stopped=["web"])
    previous = {"web": replace(facts.previous["web"], updated_at_ms=updated_at_ms)}
    facts = replace(facts, previous=previous, volumes=replace(facts.volumes, created_at_ms={new: 2}))
    assert ["copy it again" in risk.remedy for risk in find(facts, f"{old}:.")] == [True] * risks


def test_a_service_that_is_renamed_together_with_its_folder(edit):
    (risk,) = find(edit(["./db:/x"], {"app": {"image": "y", "volumes": ["./uploads:/x"]}}), f"{DB}:.")
    assert risk.problem.startswith("service app would start without the data at /x")


def test_a_removed_service_is_a_risk_if_no_other_service_has_its_data(edit):
    before = {"web": {}, "db": {"volumes": ["./db:/x"]}}
    assert find(edit(before, {"web": {}}), f"{DB}:.") == []
    assert find(edit(before, {"web": {"volumes": ["./db:/y"]}}, remove_orphans=True), f"{DB}:.") == []
    (risk,) = find(edit(before, {"web": {}}, remove_orphans=True), f"{DB}:.")
    assert risk.problem.startswith("service db would be removed")


@pytest.mark.parametrize(
    ("before", "after"),
    [
        (["./db:/x", "data:/y"], ["data:/y:ro", "./db:/x"]),
        (["./db:/x:ro"], []),
        (["/var/run/docker.sock:/var/run/docker.sock"], []),
        ([], ["./db:/x"]),
    ],
)
def test_harmless_edits_raise_nothing(edit, before, after):
    assert list_risks(edit(before, after)) == []


def test_a_database_is_reported_once_with_the_commands(edit):
    found = DatabaseRisk(Risk(RiskKind.EMPTY_VOLUME, "no MariaDB data", "revert"), DB)
    (risk,) = find(replace(edit(["./db:/x"], ["data:/x"]), database_risks=[found]), f"{DB}:.")
    assert risk.problem == "no MariaDB data"
    assert "volume import shop/data" in risk.remedy
    assert find(replace(edit(["./db:/x"], ["./db:/y"]), database_risks=[found]), f"{DB}:.")[0].remedy == "revert"


def test_a_detached_volume_is_not_also_an_empty_volume(edit):
    facts = edit(["data:/x"], [])
    found = DatabaseRisk(Risk(RiskKind.EMPTY_VOLUME, "no data", "revert"), "data")
    volumes = replace(facts.volumes, find_image_paths=lambda image: ["/x"])
    risks = list_risks(replace(facts, volumes=volumes, database_risks=[found]))
    assert [risk.kind for risk in risks] == [RiskKind.DETACHED_DATA]


def test_each_front_end_gets_its_own_rules(edit):
    facts = edit(["data:/x"], {"app": {"volumes": ["data:/x"]}}, remove_orphans=True)
    assert list_violations(facts) == []
    ((error, _),) = list_violations(replace(facts, front_end=FrontEnd.CONSOLE))
    assert error.hint == "delete the old service first, which keeps its data"
    assert list_risks(replace(edit(["data:/x"], []), front_end=FrontEnd.PREVIEW)) == []


@pytest.mark.parametrize(
    ("directory", "image", "is_risk"),
    [("/shop", "y", True), ("/gone", "x", True), ("/gone", "y", False), ("/staging", "x", False)],
)
def test_a_renamed_project_would_start_without_its_folders(edit, directory, image, is_risk):
    facts = edit({}, ["./db:/x"])
    old = ProjectRecord(
        name="old",
        images={"web": image},
        folders=frozenset({DB}),
        origins=(Origin(host="laptop", directory=directory),),
    )
    volumes = replace(
        facts.volumes, record=ProjectRecord(), list_records=lambda: [("old", old)], has_volume=lambda *_: True
    )
    checkout = CheckoutFacts(
        origin=Origin(host="laptop", directory="/shop"), has_directory=lambda path: path != "/gone"
    )
    risks = list_risks(replace(facts, volumes=volumes, checkout=checkout))
    assert ["`name: old`" in risk.remedy for risk in risks] == [True] * is_risk


@pytest.mark.parametrize(("released_at_ms", "risks"), [(1, 0), (3, 1)])
def test_the_copies_for_a_renamed_project_are_stale_after_a_release_of_the_old_one(edit, released_at_ms, risks):
    facts = edit({}, ["data:/x"], prepared=["data"])
    origin = Origin(host="laptop", directory="/shop")
    old = ProjectRecord(name="old", volumes=frozenset({"data"}), origins=(origin,))
    volumes = replace(
        facts.volumes,
        record=ProjectRecord(),
        created_at_ms={"data": 2},
        list_records=lambda: [("old", old)],
        has_volume=lambda *_: True,
        find_release_time_ms={"old": released_at_ms}.get,
    )
    found = list_risks(replace(facts, volumes=volumes, checkout=CheckoutFacts(origin=origin)))
    assert ["`cloudless volume delete -n shop data`" in risk.remedy for risk in found] == [True] * risks


def test_the_copy_stops_every_service_that_mounts_the_data(edit):
    before = {"web": {"volumes": ["./db:/x"]}, "worker": {"volumes": ["./db:/y"]}, "other": {}}
    (risk,) = find(edit(before, before | {"web": {"volumes": ["data:/x"]}}), f"{DB}:.")
    assert "`cloudless compose -p shop stop web worker && " in risk.remedy


@pytest.mark.parametrize(("value", "risks"), [("postgres://pg/database", 1), ("/srv/data", 1), ("/data/files", 0)])
def test_a_setting_names_a_target_only_as_a_whole_path(edit, value, risks):
    after = {"web": {"volumes": ["./db:/data"], "environment": {"A": value}}}
    assert len(find(edit(["./db:/x"], after), f"{DB}:.")) == risks


def test_a_source_that_was_used_before_has_earlier_data(edit):
    (risk,) = find(edit(["./db:/x", "data:/y"], ["data:/x", "data:/y"]), f"{DB}:.")
    assert risk.remedy.startswith("it would get the earlier data in volume data instead")
