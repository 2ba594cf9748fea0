"""Parse the secret that a route references in `basicAuth`.

Each line is either `user:password` or the output of `htpasswd -B`. A value that looks like any other type of hash is
rejected. If it were treated as a password, anyone who could read the hash could log in. Error messages never quote any
part of a line.
"""

from __future__ import annotations

import re
from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from cloudless.core.text.encodings import decode_text, find_encoding
from cloudless.errors import FieldViolation, InvalidSpec

if TYPE_CHECKING:
    from cloudless.core.state.cluster_view import View

PASSWORD_BYTES_MAX = 72
"""bcrypt ignores any bytes beyond this length."""
PLAINTEXT_PASSWORDS_MAX = 20
"""Maximum number of plaintext passwords. Every coordinator needs a tenth of a second to hash each password."""
COST_MAX = 14
"""At this bcrypt cost, a proxy needs one second to reject a wrong password. Each further step doubles the time."""
PROBLEMS_MAX = 10

_BCRYPT = re.compile(r"\$2[aby]\$([0-9]{2})\$[./A-Za-z0-9]{53}")
_OTHER_HASH = re.compile(
    r"\$+[\w,=-]+\$.+"  # MD5, SHA-crypt, Argon2; bcrypt that is truncated or escaped for Compose
    r"|\{[A-Za-z0-9.-]+\}.+"  # {SHA}, {SSHA}
    r"|[./A-Za-z0-9]{12}[.26AEIMQUYcgkosw]"  # crypt(3)
    r"|.+:[0-9a-f]{32}"  # htdigest
    r"|JDJ[hi5]JD[A-Za-z0-9+/]{74}"  # bcrypt in base64
    r"|(pbkdf2|scrypt|argon2|bcrypt)\S*\$.+"
)
_HINT = "generate the line with `htpasswd -nB USER`"


@dataclass(frozen=True, slots=True)
class Login:
    """A basic auth credential. `hashed` is true if `password` is already a bcrypt hash."""

    user: str
    password: str = field(repr=False)
    hashed: bool = False


def list_login_secrets(view: View) -> list[tuple[str, str]]:
    """Return the namespace and name of each secret that a route uses for basic auth."""
    records = (workload.record for workload in view.workloads.values() if not workload.record.deleted_at_ms)
    return sorted(
        {
            (record.namespace, route.basic_auth)
            for record in records
            for route in record.spec.service.routes
            if route.basic_auth
        }
    )


def check_login_secret(view: View, namespace: str, name: str, value: bytes) -> None:
    """Validate the content of a secret that an ingress route uses for HTTP basic authentication. Other secrets are not
    checked. Raises InvalidSpec if the value contains invalid lines.
    """
    if (namespace, name) in list_login_secrets(view) and (problems := read_logins(value)[1]):
        raise InvalidSpec(
            [FieldViolation("value", problem) for problem in problems],
            hint="an ingress route uses this secret for HTTP basic authentication",
        )


def read_logins(value: bytes) -> tuple[tuple[Login, ...], tuple[str, ...]]:
    """Parse the user names and passwords in an HTTP basic authentication secret. Return the valid logins and an error
    for each invalid line.
    """
    try:
        text = decode_text(value, find_encoding(value))  # A stored secret may be in UTF-16.
    except ValueError as error:
        return (), (f"the secret {error}",)
    logins: dict[str, Login] = {}
    problems = []
    for number, line in enumerate(re.split(r"\r\n?|\n", text), start=1):
        if not line.strip() or line.lstrip().startswith("#"):
            continue
        user, _, password = (part.strip() for part in line.partition(":"))
        if problem := _find_problem(number, user, password, logins):
            problems.append(problem)
        else:
            logins[user] = Login(user, password, hashed=bool(_BCRYPT.fullmatch(password)))
    if not logins and not problems:
        problems.append("the secret has no line of the form user:password")
    return tuple(logins.values()), tuple(problems[:PROBLEMS_MAX])


def _find_problem(number: int, user: str, password: str, earlier: dict[str, Login]) -> str:
    if not user or not password or not (user + password).isprintable():
        return f"line {number} is not of the form user:password"
    if user in earlier:
        return f"line {number} repeats the user name of an earlier line; remove one of the two lines"
    if hashed := _BCRYPT.fullmatch(password):
        if 4 <= int(hashed[1]) <= COST_MAX:
            return ""
        return f"line {number} has a bcrypt cost outside the range 4 to {COST_MAX}; {_HINT}"
    if _OTHER_HASH.fullmatch(password.strip("\"'")):
        return f"line {number} looks like a password hash, but only bcrypt hashes are supported; {_HINT}"
    if len(password.encode()) > PASSWORD_BYTES_MAX:
        return f"line {number} has a password longer than {PASSWORD_BYTES_MAX} bytes; choose a shorter password"
    if sum(not login.hashed for login in earlier.values()) >= PLAINTEXT_PASSWORDS_MAX:
        return f"line {number} exceeds the limit of {PLAINTEXT_PASSWORDS_MAX} plaintext passwords; {_HINT}"
    return ""
