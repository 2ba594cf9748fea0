"""A project remembers `protect --no-standbys`, and whether its first `protect` has completed."""

from types import SimpleNamespace

import pytest

from cloudless.coordinator.api.protection import ProjectProtectionHandlers
from cloudless.core.identity.privileges import get_namespace_settings
from cloudless.rpc.v1.project_protection_pb2 import CheckProtectionRequest, ProtectProjectRequest
from tests.harness.virtual_time import virtually
from tests.unit.coordinator.standbys.protection_api_fixtures import serving
from tests.unit.core.protection.project import build_members


@pytest.mark.parametrize(("field", "is_remembered"), [("standbys_declined", True), ("no_standbys", False)])
@virtually
async def test_declined_standbys_stay_off_until_they_are_requested(field, is_remembered):
    async with serving() as (_, api):
        members = SimpleNamespace(views=lambda: build_members(("n1", "n2", "n3")))
        handlers = ProjectProtectionHandlers(
            SimpleNamespace(access=api.access, members=members, planner=None, dns_check=None, dialer=None)
        )

        async def adds_standbys(**fields):
            return bool((await handlers.ProtectProject(ProtectProjectRequest(**fields), None)).standbys)

        assert not await adds_standbys(**{field: True})
        assert await adds_standbys() != is_remembered
        summary = await handlers.CheckProtection(CheckProtectionRequest(skip_hosts=True), None)
        assert ("--standbys" in summary.unprotected[0]) == is_remembered
        assert await adds_standbys(standbys_declined=False)
        assert await adds_standbys()


@virtually
async def test_a_project_counts_as_protected_only_after_the_last_step():
    async with serving() as (cluster, api):
        members = SimpleNamespace(views=lambda: build_members(("n1", "n2", "n3")))
        handlers = ProjectProtectionHandlers(
            SimpleNamespace(access=api.access, members=members, planner=None, dns_check=None, dialer=None)
        )
        for has_more_steps in (True, False):
            await handlers.ProtectProject(ProtectProjectRequest(has_more_steps=has_more_steps, no_standbys=True), None)
            record = get_namespace_settings(cluster.view, "default")
            assert bool(record.state_deferred_until_ms) is has_more_steps
            assert bool(record.protected_at_ms) is not has_more_steps
