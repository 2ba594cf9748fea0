"""A string type that preserves the original text of an unquoted YAML value. YAML would otherwise parse values such as
`022`, `1.10` or `NO` as numbers or booleans.
"""

from __future__ import annotations


class UnquotedScalar(str):
    """An unquoted YAML value, exactly as it was written.

    `converted` is the string that a workload from version 0.1 stores for it, such as `18`, `1.1` or `false`.
    """

    __slots__ = ("converted",)
    converted: str

    def __new__(cls, text: str, converted: str = "") -> UnquotedScalar:
        instance = super().__new__(cls, text)
        instance.converted = converted
        return instance
