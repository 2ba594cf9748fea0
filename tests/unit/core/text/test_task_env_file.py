"""Environment files of programs have the syntax of Docker Compose, without interpolation."""

import pytest

from cloudless.core.compose.resolve.dotenv import read_literals

PEM = "-----BEGIN KEY-----\nMIIB\n-----END KEY-----"


@pytest.mark.parametrize(
    ("text", "value"),
    [
        (r'A="a\nb"', "a\nb"),
        (r'A="a\\nb \"c\" \$d \q"', r'a\nb "c" $d \q'),
        (r"A='a\nb'", r"a\nb"),
        (r"A='Let\'s go'", "Let's go"),
        (r"A=a\nb", r"a\nb"),
        (f'A="{PEM}"', PEM),
        (f"export A = '{PEM}' # a key", PEM),
        (f'A="{PEM}"'.replace("\n", "\r\n"), PEM),
        ("A=' x '", " x "),
        ("A= x  # said", "x"),
        ("A=#ff0000", "#ff0000"),
        ("A=pa$word$$", "pa$word$$"),
        ("A='pa$word'", "pa$word"),
        ('A="${B}"', "${B}"),
        ("A=a#b", "a#b"),
        ("A=", ""),
        ("A=x=y", "x=y"),
        ("A", None),
    ],
)
def test_a_value_is_what_compose_makes_of_it(text, value):
    assert read_literals(f"# first\n\n{text}\nB=2\nC") == {"A": value, "B": "2", "C": None}


@pytest.mark.parametrize(
    ("text", "said"),
    [
        ("a b", "line 2: expected NAME=value"),
        ("A='x\nB=2", "line 2: the value is missing the closing quote"),
        ("A='x\ny' z z", "line 3: expected NAME=value"),
    ],
)
def test_a_line_that_cannot_be_read_is_named(text, said):
    with pytest.raises(ValueError, match=said):
        read_literals(f"A=1\n{text}\n")
