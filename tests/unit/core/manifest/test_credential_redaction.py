"""Viewers cannot read common credential formats, and still see ordinary settings."""

import pytest

from cloudless.core.manifest.redaction.credential_redaction import redact_command, redact_file, redact_setting
from cloudless.core.redaction import REDACTED
from tests.cpu_time import assert_linear

BY_FORMAT = {
    "smtp://me@example.com:tiger@mail.example.com:587": f"smtp://me@example.com:{REDACTED}@mail.example.com:587",
    "mongodb://app:ti/ger@db/app": f"mongodb://app:{REDACTED}@db/app",
    "mongodb://app:12/ger@db/app": f"mongodb://app:{REDACTED}@db/app",
    "postgres://app:ti@g#e?r@db/app": f"postgres://app:{REDACTED}@db/app",
    "amqp://app:ti'ger@queue": f"amqp://app:{REDACTED}@queue",
    "redis://:tiger@cache:6379/0": f"redis://:{REDACTED}@cache:6379/0",
    "app:tiger@tcp(db:3306)/app": f"app:{REDACTED}@tcp(db:3306)/app",
    "app:ti@/ger@unix(/run/db)/app": f"app:{REDACTED}@unix(/run/db)/app",
    "app:tiger@db:5432/app": f"app:{REDACTED}@db:5432/app",
    "jdbc:oracle:thin:scott/tiger@db": f"jdbc:{REDACTED}@db",
    "Server=db;Uid=app;Pwd=tiger;": f"Server=db;Uid=app;Pwd={REDACTED};",
    "AccountName=a;AccountKey=tiger==": f"AccountName=a;AccountKey={REDACTED}",
    "https://maps.example.com/?key=tiger&zoom=1": f"https://maps.example.com/?key={REDACTED}&zoom=1",
    "https://abcdefabcdefabcdefabcdef@sentry.example.com/1": f"https://{REDACTED}@sentry.example.com/1",
    "https://hooks.slack.com/services/T000/B000/tiger": f"https://hooks.slack.com/{REDACTED}",
    "https://discord.com/api/webhooks/1234567890/tigertiger": f"https://discord.com/api/webhooks/{REDACTED}",
    "sk_live_" + "tigertiger": REDACTED,
    "ghp_" + "tigertiger": REDACTED,
    "xoxb-" + "1-tigertiger": REDACTED,
    "admin:$apr1$salt$tigertigertigertiger": f"admin:{REDACTED}",
}
CREDENTIAL_NAMES = "STRIPE_KEY SLACK_WEBHOOK_URL MAILGUN_APIKEY NONCE_SALT DBPASS ADMIN_PW SMTP_AUTH licenseKey".split()
ORDINARY = {
    "MODE": "production",
    "PWD": "/srv/app",
    "TLS_KEY": "/run/secrets/tls.key",
    "SSH_KEY_FILE": "id_ed25519",
    "AUTH_ENABLED": "true",
    "AUTH_MODE": "ldap",
    "KEYCLOAK_URL": "https://login.example.com:8443/users/me@example.com",
    "STRIPE_PUBLIC_KEY": "pk_test",
    "DATABASE_URL": "postgres://app@db:5432/app",
    "MAIL_FROM": "mailto:me@example.com",
    "JAVA_OPTS": "-Xmx512m -Dfile.encoding=UTF-8",
    "GIT_COMMIT": "994a3f36c1849d087a5c474ea6cf72c0f9452ec7",
    "TZ": "Europe/Amsterdam",
}


@pytest.mark.parametrize("value", BY_FORMAT)
def test_a_credential_is_recognised_by_its_format_everywhere(value):
    shown = BY_FORMAT[value]
    assert redact_setting("SETTING", value) == shown
    assert redact_setting("SETTING", shown) == shown
    assert redact_command(["run", value]) == ("run", shown)
    assert redact_file(f"a: 1\nsetting {value}\n".encode()) == f"a: 1\nsetting {shown}\n".encode()


@pytest.mark.parametrize("name", CREDENTIAL_NAMES)
def test_a_credential_is_recognised_by_its_name_everywhere(name):
    assert redact_setting(name, "tiger") == REDACTED
    assert redact_command([f"--{name}", "tiger", f"--{name}=tiger"]) == (f"--{name}", REDACTED, f"--{name}={REDACTED}")
    assert redact_file(f'{name}="ti ger"\nMODE=fast\n'.encode()) == f"{name}={REDACTED}\nMODE=fast\n".encode()


@pytest.mark.parametrize("value", ["x9Kq2LmZ7vBn", "https://ping.example.com/0a1b2c3d-aaaa-bbbb-cccc-0a1b2c3d4e5f"])
def test_a_setting_that_looks_random_is_hidden_under_any_name(value):
    assert redact_setting("SETTING", value) == REDACTED


@pytest.mark.parametrize("name", ORDINARY)
def test_an_ordinary_setting_is_shown(name):
    assert redact_setting(name, ORDINARY[name]) == ORDINARY[name]


def test_a_login_in_a_user_option_is_hidden_but_a_user_id_is_not():
    assert redact_command(["curl", "-u", "ann:tiger"]) == ("curl", "-u", f"ann:{REDACTED}")
    assert redact_command(["sh", "-c", "curl --user ann:tiger url"])[2] == f"curl --user ann:{REDACTED} url"
    assert redact_command(["run", "--user", "1000:1000"]) == ("run", "--user", "1000:1000")


def test_a_file_that_is_not_utf_8_is_redacted_too():
    assert redact_file(b"# caf\xe9\npassword=tiger\n") == b"# caf\xe9\npassword=[redacted]\n"


@pytest.mark.extended
@pytest.mark.parametrize("unit", ["a:", "=a:", "a://b:", ",a:b", "key=", "key=/a", "-u a", "a", "A1", "$1$", "SG."])
def test_redaction_takes_linear_time(unit):
    assert_linear(
        lambda value: redact_setting("SETTING", value), lambda size: "(@ " + unit * (size // len(unit)), 200_000
    )


def test_the_password_of_a_mongodb_client_is_hidden():
    assert redact_command(("mongosh", "-u", "root", "-p", "tiger")) == ("mongosh", "-u", "root", "-p", REDACTED)
    assert redact_command(("sh", "-c", "mongodump -p tiger --gzip"))[-1] == f"mongodump -p {REDACTED} --gzip"


def test_the_secret_id_of_vault_is_hidden():
    assert redact_setting("VAULT_SECRET_ID", "6a174c20-f6de-a53c-74d2-6018fcceff64") == REDACTED
