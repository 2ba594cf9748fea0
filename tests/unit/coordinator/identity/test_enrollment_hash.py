"""An enrollment request can be retried on a coordinator of another release."""

from cloudless.coordinator.api.identity.enrollment import hash_enrollment
from cloudless.core.identity.enrollment import EnrollmentRequest
from cloudless.core.model import Role


def test_the_hash_equals_the_one_that_release_0_4_stored():
    request = EnrollmentRequest("t1", "secret", "a1", "key", Role.AGENT)
    assert hash_enrollment(request).hex() == "d6beb2677f90d407fbbabf5d3a93764ac7ec535749579d1ab9d560f41c74a866"
