"""Environment variables are read as intended, regardless of which tool set them."""

from __future__ import annotations

import pytest

from cloudless.core.text.environment import clean_environment, parse_env_file

FILE = {"A": "x y", "B": "a b", "C": "", "D": 'say "hi"', "E": "a#b", "F": "x=y"}


@pytest.mark.parametrize(
    "text",
    [
        'A="x y"\nB=a b\nC=\nD=\'say "hi"\'\nE=a#b\nF=x=y\n',
        '\ufeff# names\r\nA = "x y"\r\nB = a b   # both\r\n\r\nC = ""\r\nD="say \\"hi\\""\r\nE=a#b\r\nF=x=y\r\nG\r\n',
        "; names\nexport A='x y'\nexport B='a b' # both\nC=''\nD='say \"hi\"'\nE='a#b'\nF='x=y'",
    ],
    ids=["Docker", "Windows", "a shell"],
)
def test_a_file_says_the_same_however_it_is_written(text: str) -> None:
    assert parse_env_file(text) == FILE


@pytest.mark.parametrize(
    ("line", "said"),
    [
        ("a b", "does not have the form NAME=VALUE"),
        ("A: b", "does not have the form NAME=VALUE"),
        ("CLOUDLESS-ZONE=a", "does not have the form NAME=VALUE"),
        ("A='x", "has an unterminated quote"),
        ("A='x' y", "has unexpected text after the closing"),
    ],
)
def test_a_line_that_is_none_is_named(line: str, said: str) -> None:
    with pytest.raises(ValueError, match=f"line 2 {said}"):
        parse_env_file(f"A=1\n{line}\n")


@pytest.mark.parametrize(
    ("written", "value"),
    [(r'"p\$w\`d\\"', "p$w`d\\"), (r'"a\nb"', r"a\nb"), ("$HOME", "$HOME"), ("a #b", "a #b"), ("a # b", "a")],
)
def test_settings_do_not_have_the_escapes_and_variables_of_compose(written: str, value: str) -> None:
    assert parse_env_file(f"A={written}") == {"A": value}


def test_only_our_variables_are_cleaned_and_those_without_a_value_count_as_not_set() -> None:
    environ = {
        "OTHER": ' "x" ',
        "CLOUDLESS_ZONE": '"zone-b"\r',
        "CLOUDLESS_DATA_DIR": "~/x",
        "CLOUDLESS_REGION": "''",
        "\ufeffCLOUDLESS_NODE_ID ": " a",
    }
    assert clean_environment(environ, "/home") == {
        "OTHER": ' "x" ',
        "CLOUDLESS_ZONE": "zone-b",
        "CLOUDLESS_DATA_DIR": "/home/x",
        "CLOUDLESS_NODE_ID": "a",
    }
