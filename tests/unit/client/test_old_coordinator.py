"""An operation that the coordinator lacks names the required version, and keeps its error type."""

from unittest.mock import Mock

import pytest

from cloudless.client.operations.identity.sign_in import create_link
from cloudless.client.operations.monitoring.notifications import delete_destination
from cloudless.client.operations.monitoring.silences import unsilence_problem
from cloudless.client.operations.protection.planning import check_protection
from cloudless.client.operations.workloads.image_updates import check_images
from cloudless.errors import Conflict, MethodNotAllowed


@pytest.mark.parametrize(
    ("operation", "version", "error_class"),
    [
        (delete_destination, "0.9", Conflict),
        (unsilence_problem, "0.12", Conflict),
        (check_images, "0.12", Conflict),
        (check_protection, "0.12", Conflict),
        (create_link, "0.11", MethodNotAllowed),
    ],
)
def test_the_error_names_the_version_and_the_fix(operation, version, error_class):
    client = Mock(timeout_s=1, call=Mock(side_effect=MethodNotAllowed("unknown method")))
    with pytest.raises(error_class, match=f"a version before {version}") as caught:
        operation(client, "a")
    assert "`cloudless upgrade`" in caught.value.hint
