"""Load the modules of a short-lived command only when it uses them, on Python 3.15 and later (PEP 810).

`up` and `run` import the code for every case, such as takeovers and previews, and use about two thirds of it.
"""

from __future__ import annotations

import sys


def enable_lazy_imports() -> None:
    """Make later imports lazy for the whole process. A server must not, because an upgrade replaces its files."""
    if sys.version_info >= (3, 15):
        sys.set_lazy_imports_filter(_may_be_lazy)
        sys.set_lazy_imports("all")


def _may_be_lazy(importer: str | None, imported: str, names: tuple[str, ...] | None) -> bool:
    """Other libraries and the generated protobuf modules rely on the side effects of their imports.

    The standard library supports this mode, and has lazy imports of its own that must stay lazy.
    """
    importer = importer or ""
    if importer.partition(".")[0] in sys.stdlib_module_names:
        return True
    return importer.startswith("cloudless.") and imported.startswith("cloudless.") and not importer.endswith("_pb2")
