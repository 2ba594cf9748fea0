"""The tables that are generated from the RPC options equal the hand-written tables of release 0.4.0.

A new RPC or route needs no change here. If you change the declaration of an existing RPC on purpose, add the RPC to
`CHANGED`.
"""

import pytest

from tests.architecture.tree import ROOT
from tests.integration.earlier_release import ask_release, unpack

CHANGED = {
    "access": {
        "cloudless.rpc.v1.EventService/ListEvents",  # Users who are bound to namespaces may list events.
        "cloudless.rpc.v1.BackupService/FetchBackup",  # Coordinators copy each other's backups.
    },
    "request attributes": {  # Users who are bound to namespaces may list those without naming them.
        f"cloudless.rpc.v1.{name}"
        for name in (
            "ArtifactService/ListArtifacts", "CertificateService/ListCertificates", "ClusterService/ListNamespaces",
            "ConfigService/ListConfigs", "NetworkService/ListRoutes", "RegistryService/ListRegistryLogins",
            "SecretService/ListSecrets", "TaskService/ListTasks", "VolumeService/ListVolumes",
            "WorkloadService/ListWorkloads",
        )
    },
    "catalog": {"LIST_ROUTES"},  # An attempt may take longer, because the coordinator queries the proxies.
}  # fmt: skip
"""The keys whose entries differ from release 0.4.0 on purpose, by table."""
OLD_IMPORTS = """
from cloudless.cli.client import rpc_catalog
from cloudless.coordinator.identity.request_attributes import _FACTS
from cloudless.core.identity.access_rules import PACKAGE

same_extractor = {"_task": "<lambda>", "_route": "<lambda>"}
extractors = {PACKAGE + name: same_extractor.get(find.__name__, find.__name__) for name, find in _FACTS.items()}
"""
CURRENT_IMPORTS = """
from cloudless.client.transport import rpc_catalog
from cloudless.coordinator.identity.request_attribute_table import ATTRIBUTE_SOURCES
from cloudless.coordinator.identity.request_attributes import _EXTRACTORS

extractors = {name: _EXTRACTORS[source].__name__ for name, source in ATTRIBUTE_SOURCES.items()}
"""
PRINT_TABLES = """
import dataclasses, json
from cloudless.coordinator.api.grpc_services import SERVICES
from cloudless.coordinator.httpapi.routes import build_routes
from cloudless.coordinator.identity.request_attributes import MANIFESTS
from cloudless.core.identity.access_rules import PAGES, RULES
from cloudless.observability import metrics

print(json.dumps({
    "access": {name: dataclasses.asdict(rule) for name, rule in {**RULES, **PAGES}.items()},
    "request attributes": {name: [extractors.get(name), name in MANIFESTS] for name in RULES},
    "routes": {
        f"{route.verb} {route.path}": [route.service, route.conditional, dataclasses.asdict(route.line)]
        for route in build_routes(SERVICES)
    },
    "catalog": {
        constant: [
            method.path, method.repeatable, method.attempt_s, method.request.__name__, method.response.__name__
        ]
        for constant, method in vars(rpc_catalog).items() if isinstance(method, rpc_catalog.Method)
    },
    "services": {component: service.full_name for component, service in SERVICES.items()},
    "metric labels": dict.fromkeys(metrics.SERVICES, True),
}, default=str))
"""
OLD_SIZES = {
    "access": 130,
    "request attributes": 121,
    "routes": 190,
    "catalog": 99,
    "services": 19,
    "metric labels": 20,
}


@pytest.fixture(scope="module")
def old_tables(tmp_path_factory):
    return ask_release(unpack(tmp_path_factory.mktemp("release"), "0.4.0-late"), OLD_IMPORTS + PRINT_TABLES)


@pytest.fixture(scope="module")
def current_tables():
    return ask_release(ROOT, CURRENT_IMPORTS + PRINT_TABLES)


@pytest.mark.extended
@pytest.mark.parametrize("table", OLD_SIZES)
def test_every_entry_of_the_hand_written_table_is_generated(old_tables, current_tables, table):
    assert len(old_tables[table]) == OLD_SIZES[table]
    expected = {key: entry for key, entry in old_tables[table].items() if key not in CHANGED.get(table, ())}
    assert {key: current_tables[table].get(key) for key in expected} == expected
