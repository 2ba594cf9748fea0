"""cloudless is an orchestrator for small clusters, with a highly available control plane.

To use a cluster from Python, call `cloudless.connect()` or `cloudless.connect_async()`.
"""

__version__ = "0.15.0"


def __getattr__(name: str) -> object:
    """Load the client library on first use, because every program imports this package. See also `__init__.pyi`."""
    from importlib import import_module

    if name in ("connect", "connect_async"):
        return getattr(import_module("cloudless.client"), name)
    if name == "errors":
        return import_module("cloudless.errors")
    raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
