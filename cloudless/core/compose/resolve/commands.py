"""A command that is given as text, split into words as Compose does it: no shell reads it."""

from __future__ import annotations

from cloudless.core.compose.resolve.shapes import Context, list_of, misfit, text
from cloudless.core.compose.resolve.tree import Node

_SHELL = "for a shell to read it, write sh -c '…'"
_CLOSERS = {"`": "`", "(": ")"}
_ESCAPES = {"n": "\n", "t": "\t"}
_TESTS = ("CMD", "CMD-SHELL", "NONE")


def command(node: Node, context: Context) -> Node:
    if isinstance(node.value, list):
        return list_of(text)(node, context)
    if not isinstance(node.value, str):
        raise misfit(node, "text in quotes, or a list of words")
    words, sign = _split(node.value)
    if sign:
        context.warn(node, f"ends before its {sign}, as in Compose: {_SHELL}")
    return node.having([node.part(word) for word in words])


def health_test(node: Node, context: Context) -> Node:
    if isinstance(node.value, str):
        return node.having([node.part("CMD-SHELL"), node.part(node.value)])
    if node.items and node.items[0].value not in _TESTS:
        raise ValueError(f"must begin with one of {', '.join(_TESTS)}, or be a text for the shell")
    return command(node, context)


def _split(line: str) -> tuple[list[str], str]:
    """Return the words, and the sign of the shell at which they end, if they do."""
    words: list[str] = []
    word: str | None = None
    quote = closer = ""
    chars = iter(line)
    for char in chars:
        if char == "\\" and quote != "'":
            if (escaped := next(chars, None)) is None:
                raise ValueError("ends with a backslash: take it out, or double it")
            word = (word or "") + _ESCAPES.get(escaped, escaped)
        elif char in "'\"" and quote in ("", char) and closer != ")":
            word, quote = word or "", "" if quote else char
        elif quote or closer:
            word, closer = (word or "") + char, "" if char == closer and not quote else closer
        elif char in " \t\r\n":
            words, word = words if word is None else [*words, word], None
        elif char in ";&|<>":
            is_descriptor = char == ">" and (word or "")[:1].isdecimal()
            return words if word is None or is_descriptor else [*words, word], char
        elif char == ")" or (char == "(" and not (word or "").endswith("$")):
            raise ValueError(f"has a bracket outside quotes: put it in quotes; {_SHELL}")
        else:
            word, closer = (word or "") + char, _CLOSERS.get(char, "")
    if quote or closer:
        raise ValueError(f"has a {quote or closer} too few: close what is open")
    return words if word is None else [*words, word], ""
