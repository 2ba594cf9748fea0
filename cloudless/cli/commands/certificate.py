"""The `certificate` commands, which manage the HTTPS certificates of the ingress proxies."""

from __future__ import annotations

import sys
from functools import partial

import click

from cloudless.cli.lazy_commands import LazyGroup
from cloudless.cli.options.confirmation import accepts_yes
from cloudless.cli.options.global_options import Command, current
from cloudless.cli.options.name_completion import CERTIFICATE
from cloudless.cli.options.secret_input import read_text_value, read_value
from cloudless.cli.options.unsupported_options import no_names
from cloudless.cli.options.waiting import wait_options
from cloudless.cli.options.write_options import if_revision_option, request_id_option

FILE_BYTES_MAX = 1024 * 1024


@click.group(cls=LazyGroup)
def certificate() -> None:
    """Manage the HTTPS certificates of routes.

    The cluster obtains and renews certificates automatically unless you store your own.
    """


@certificate.command("list", cls=Command)
def list_() -> None:
    """List HTTPS certificates. If a certificate is missing, the list shows the reason.

    All namespaces are included unless you pass --namespace.
    """
    from cloudless.cli.output.certificate_view import CERTIFICATES
    from cloudless.cli.output.formats import show_list
    from cloudless.client.operations.network.certificates import list_certificates

    options = current()
    with options.client() as client:
        certificates = list_certificates(client, options.namespace, read=options.read())
    show_list(
        options,
        CERTIFICATES,
        certificates,
        empty="no certificates found; a certificate is issued for each host listed under `ingress:` in a manifest",
    )


@certificate.command("set", cls=Command)
@click.argument("name", type=CERTIFICATE)
@click.argument("files", type=click.Path(allow_dash=True), nargs=-1, required=True)
@click.option(
    "--password-file",
    metavar="FILE|-",
    help="File that contains the password of an encrypted key. Default: prompt for the password.",
)
@if_revision_option("certificate")
@request_id_option
def set_(name: str, files: tuple[str, ...], password_file: str | None, if_revision: int, request_id: str) -> None:
    """Store or replace custom certificate NAME.

    Routes in the namespace use the certificate for the host names that it covers.

    FILES contain the certificate, its intermediate certificates and its private key, in any order. The supported
    formats are PEM, DER and PKCS #12. Use - to read from standard input.
    """
    from cloudless.adapters.pki.certificate_files import read_certificate_files
    from cloudless.cli.output.certificate_view import describe_set
    from cloudless.cli.output.formats import show_done
    from cloudless.cli.output.object_views import qualified
    from cloudless.client.operations.network.certificates import set_certificate

    if name.endswith((".pem", ".crt", ".cer", ".key", ".pfx", ".p12")):
        raise click.UsageError(
            f"the certificate name must come before the files: cloudless certificate set NAME {name} ..."
        )
    options = current()
    namespace, name = options.target(name)
    contents = {file: read_value(file, file, FILE_BYTES_MAX) for file in dict.fromkeys(files)}
    bundle = read_certificate_files(contents, partial(_read_password, password_file))
    with options.client() as client:
        response = set_certificate(client, namespace, name, bundle, request_id=request_id, if_revision=if_revision)
    show_done(options, "certificate", qualified(namespace, name), describe_set(response, bundle.chain.hosts, namespace))


def _read_password(password_file: str | None, file: str) -> bytes:
    if password_file is None and not sys.stdin.isatty():
        raise click.UsageError(f"{file} is encrypted; provide its password with `--password-file FILE`")
    return read_text_value(f"Password of {file}", password_file, FILE_BYTES_MAX).rstrip("\r\n").encode()


@certificate.command("delete", cls=Command)
@click.argument("names", type=CERTIFICATE, nargs=-1, required=True)
@click.option(
    "--force",
    is_flag=True,
    help="Delete a certificate even if it is in use. The affected hosts cannot serve HTTPS until a new "
    "certificate is issued.",
)
@accepts_yes
def delete(names: tuple[str, ...], force: bool) -> None:
    """Delete custom certificates. A certificate cannot be deleted while a route uses it."""
    from cloudless.cli.interaction.batch_errors import defer_errors
    from cloudless.cli.output.formats import show_done
    from cloudless.client.operations.network.certificates import delete_certificate

    options = current()
    with options.client() as client, defer_errors() as attempt:
        for argument in names:
            with attempt():
                namespace, name = options.target(argument)
                delete_certificate(client, namespace, name, force=force)
                show_done(options, "certificate", argument, "deleted")


@certificate.command("renew", cls=Command)
@click.argument("hosts", type=CERTIFICATE, nargs=-1, required=True)
@wait_options(300.0)
def renew(hosts: tuple[str, ...], wait: bool, wait_timeout: float) -> None:
    """Request new certificates for HOSTS now.

    Use this command after you correct a DNS record, for example. The rate limits of the certificate authority still
    apply.
    """
    from cloudless.cli.interaction.batch_errors import defer_errors
    from cloudless.cli.output.formats import show_done
    from cloudless.client.operations.network.certificates import renew_certificate, wait_renewed

    options = current()
    with options.client() as client, defer_errors() as attempt:
        requested = {}
        for argument in hosts:
            with attempt():
                namespace, host = options.target(argument) if "/" in argument else (options.namespace, argument)
                renew_certificate(client, namespace, host)
                requested[argument] = namespace, host
        for argument, (namespace, host) in requested.items():
            with attempt():
                status = "renewal requested; run `cloudless certificate list` to check the progress"
                if wait:
                    wait_renewed(client, namespace, host, wait_timeout)
                    status = "renewed"
                show_done(options, "certificate", argument, status)


@certificate.command("root", cls=Command)
@no_names
def root() -> None:
    """Print the root certificate of the internal CA. Add it to the trust store of your browsers and programs."""
    from cloudless.cli.output.formats import show_plain
    from cloudless.cli.output.terminal import echo_lines
    from cloudless.client.operations.network.certificates import get_root_certificate

    options = current()
    with options.client() as client:
        pem = get_root_certificate(client, read=options.read())
    if options.output in ("json", "yaml"):
        show_plain(options, {"rootPem": pem})
    else:
        echo_lines(pem)
