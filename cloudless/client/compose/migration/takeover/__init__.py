"""Take over a project and its data from the local Docker.

The review of `up` calls `choice.decide_takeover`, which changes nothing. Its apply runs in `operation.take_over`.
"""
