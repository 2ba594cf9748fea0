"""Error messages for calls that fail in the transport layer."""

import grpc

from cloudless.client.transport.errors import to_failure
from cloudless.errors import TooLarge


class BareError:
    """An error of gRPC itself, without the details a coordinator adds."""

    def code(self) -> grpc.StatusCode:
        return grpc.StatusCode.RESOURCE_EXHAUSTED

    def details(self) -> str:
        return "SERVER: Received message larger than max (3000047 vs. 2097152)"

    def trailing_metadata(self) -> tuple[()]:
        return ()


def test_a_request_that_is_too_large_for_grpc_is_reported_with_a_hint() -> None:
    failure = to_failure(BareError(), "a:1", writes=True)
    assert isinstance(failure.error, TooLarge)
    assert "split the request" in failure.error.hint
    assert not failure.retryable
    assert not failure.uncertain


def test_a_read_that_times_out_names_the_option_that_extends_the_timeout():
    error = BareError()
    error.code = lambda: grpc.StatusCode.DEADLINE_EXCEEDED
    failure = to_failure(error, "a:1", writes=False)
    assert failure.error.message == "a:1 did not respond in time"
    assert "add `--timeout 60` before the name of the command" in failure.error.hint
