"""The setup that `test_visibility` shares with other test modules."""

import json
from types import SimpleNamespace

from cloudless.coordinator.identity.caller import AuthenticatedCaller, set_current_caller
from cloudless.core.identity.authorization import Caller
from cloudless.core.model import (
    Role,
)
from tests.unit.coordinator.httpapi.serving import AllowAllAuthorizer

ADMIN, OPERATOR, VIEWER = (Caller("ann", role) for role in (Role.ADMIN, Role.OPERATOR, Role.VIEWER))
BOUND_VIEWER = Caller("eve", Role.VIEWER, ("team-a",))


class As(AllowAllAuthorizer):
    """Every call is made by `caller`."""

    def __init__(self, caller):
        super().__init__()
        self.caller = caller

    def enter(self, method, context):
        set_current_caller(AuthenticatedCaller(self.caller, SimpleNamespace()))


def manifest(name="web", namespace="team-a", **spec):
    text = {"command": ["run"], "replicas": 1, **spec}
    return json.dumps(
        {
            "apiVersion": "cloudless/v1",
            "kind": "Workload",
            "metadata": {"name": name, "namespace": namespace},
            "spec": text,
        }
    )
