"""Read the secret that a route's `basicAuth` names: a `user:password`, or a line of `htpasswd -B`, on each line.

What looks like any other hash is refused: taken as a password, the hash itself would let its readers in. No problem
quotes anything of its line.
"""

from __future__ import annotations

import re
from dataclasses import dataclass, field

from cloudless.core.state.view import View
from cloudless.core.text.encodings import decode_text
from cloudless.errors import InvalidSpec, Problem

PASSWORD_BYTES_MAX = 72
"""Bcrypt looks no further."""
PLAIN_MAX = 20
"""Each takes every coordinator a tenth of a second to hash."""
COST_MAX = 14
"""At this cost a wrong password takes a proxy a second, and twice as long with each step."""
PROBLEMS_MAX = 10

_BCRYPT = re.compile(r"\$2[aby]\$([0-9]{2})\$[./A-Za-z0-9]{53}")
_OTHER_HASH = re.compile(
    r"\$+[\w,=-]+\$.+"  # MD5, SHA-crypt, Argon2; bcrypt that was cut off, or escaped for Compose
    r"|\{[A-Za-z0-9.-]+\}.+"  # {SHA}, {SSHA}
    r"|[./A-Za-z0-9]{12}[.26AEIMQUYcgkosw]"  # crypt(3)
    r"|.+:[0-9a-f]{32}"  # htdigest
    r"|JDJ[hi5]JD[A-Za-z0-9+/]{74}"  # bcrypt in base64
    r"|(pbkdf2|scrypt|argon2|bcrypt)\S*\$.+"
)
_CURE = "write the line with `htpasswd -nB USER`"


@dataclass(frozen=True, slots=True)
class Login:
    """`hashed`: `password` is a bcrypt hash already."""

    user: str
    password: str = field(repr=False)
    hashed: bool = False


def list_login_secrets(view: View) -> list[tuple[str, str]]:
    """Return namespace and name of each secret that a route names."""
    records = (workload.record for workload in view.workloads.values() if not workload.record.deleted_at_ms)
    return sorted(
        {(one.namespace, route.basic_auth) for one in records for route in one.spec.service.routes if route.basic_auth}
    )


def check_login_secret(view: View, namespace: str, name: str, value: bytes) -> None:
    """Raise InvalidSpec if a route names this secret and not all of the value can be taken."""
    if (namespace, name) in list_login_secrets(view) and (problems := read_logins(value)[1]):
        raise InvalidSpec([Problem("value", one) for one in problems], hint="a route names this secret in basicAuth")


def read_logins(value: bytes) -> tuple[tuple[Login, ...], tuple[str, ...]]:
    """Return the logins of the good lines, and what is wrong with the others."""
    try:
        text = decode_text(value)
    except ValueError as error:
        return (), (f"it {error}",)
    logins: dict[str, Login] = {}
    problems = []
    for number, line in enumerate(re.split(r"\r\n?|\n", text), start=1):
        if not line.strip() or line.lstrip().startswith("#"):
            continue
        user, _, password = (part.strip() for part in line.partition(":"))
        if problem := _find_problem(user, password, logins):
            problems.append(f"line {number} {problem}")
        else:
            logins[user] = Login(user, password, hashed=bool(_BCRYPT.fullmatch(password)))
    if not logins and not problems:
        problems.append("it has no line of the form user:password")
    return tuple(logins.values()), tuple(problems[:PROBLEMS_MAX])


def _find_problem(user: str, password: str, earlier: dict[str, Login]) -> str:
    if not user or not password or not (user + password).isprintable():
        return "is not of the form user:password"
    if user in earlier:
        return "names the user of an earlier line: remove one of them"
    if hashed := _BCRYPT.fullmatch(password):
        return "" if 4 <= int(hashed[1]) <= COST_MAX else f"has a bcrypt cost outside 4 to {COST_MAX}: {_CURE}"
    if _OTHER_HASH.fullmatch(password.strip("\"'")):
        return f"looks like a hash, but not like one of bcrypt: {_CURE}"
    if len(password.encode()) > PASSWORD_BYTES_MAX:
        return f"has a password of more than {PASSWORD_BYTES_MAX} bytes: choose a shorter one"
    if sum(not login.hashed for login in earlier.values()) >= PLAIN_MAX:
        return f"is past the limit of {PLAIN_MAX} plain passwords: {_CURE}"
    return ""
