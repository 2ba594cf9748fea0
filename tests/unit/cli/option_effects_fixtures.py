"""The setup that `test_option_effects` shares with other test modules."""


def sent(coordinator, method):
    return [request for request in coordinator.requests if isinstance(request, method.request)]
