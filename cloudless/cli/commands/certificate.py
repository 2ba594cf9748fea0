"""`certificate list|set|delete|renew|root`: what proxies show for HTTPS."""

from __future__ import annotations

import sys
from functools import partial

import click

from cloudless.cli.lazy import LazyGroup
from cloudless.cli.options.applicability import no_names
from cloudless.cli.options.confirmation import accepts_yes
from cloudless.cli.options.global_options import Command, current
from cloudless.cli.options.hidden_value import read_value
from cloudless.cli.options.names import CERTIFICATE

FILE_BYTES_MAX = 1024 * 1024


@click.group(cls=LazyGroup, aliases={"create": "set"})
def certificate() -> None:
    """Manage the HTTPS certificates of routes. The cluster gets and renews them, unless you store your own."""


@certificate.command("list", cls=Command)
def list_certificates() -> None:
    """List the certificates of all namespaces, or of --namespace, and why one is missing."""
    from cloudless.cli.client.methods import LIST_CERTIFICATES
    from cloudless.cli.output.certificate_view import CERTIFICATES
    from cloudless.cli.output.formats import show_list
    from cloudless.rpc.v1.certificate_pb2 import ListCertificatesRequest

    options = current()
    request = ListCertificatesRequest(read=options.read(), namespace=options.namespace)
    with options.client() as client:
        found = client.call(LIST_CERTIFICATES, request).certificates
    show_list(options, CERTIFICATES, found, empty="no certificates: each host under `ingress:` in a manifest gets one")


@certificate.command("set", cls=Command)
@click.argument("name", type=CERTIFICATE)
@click.argument("files", type=click.Path(allow_dash=True), nargs=-1, required=True)
@click.option("--password-file", metavar="FILE|-", help="The password of an encrypted key. Without it you are asked.")
@click.option("--if-revision", default=0, metavar="N", help="Apply only if the certificate is still at revision N.")
@click.option(
    "--request-id", default="", metavar="ID", help="Request id. Retrying with the same id has no second effect."
)
def set_(name: str, files: tuple[str, ...], password_file: str | None, if_revision: int, request_id: str) -> None:
    """Store your own certificate as NAME, or replace it. The namespace's routes use it for the hosts it names.

    FILES hold the certificate, its intermediates and its key, in any order: PEM, DER or PKCS #12; - is standard input.
    """
    from cloudless.adapters.pki.certificate_files import read_certificate_files
    from cloudless.cli.client.methods import SET_CERTIFICATE
    from cloudless.cli.output.certificate_view import describe_set
    from cloudless.cli.output.formats import show_done
    from cloudless.cli.output.views import qualified
    from cloudless.rpc.v1.certificate_pb2 import SetCertificateRequest
    from cloudless.rpc.v1.common_pb2 import WriteOptions

    if name.endswith((".pem", ".crt", ".cer", ".key", ".pfx", ".p12")):
        raise click.UsageError(f"a name comes before the files: cloudless certificate set NAME {name} ...")
    options = current()
    namespace, name = options.target(name)
    contents = {file: read_value(file, file, FILE_BYTES_MAX) for file in dict.fromkeys(files)}
    given = read_certificate_files(contents, partial(_ask_password, password_file))
    request = SetCertificateRequest(
        options=WriteOptions(request_id=request_id, if_revision=if_revision),
        namespace=namespace,
        name=name,
        chain=given.chain.pem,
        private_key=given.key_pem.decode(),
    )
    with options.client() as client:
        answer = client.call(SET_CERTIFICATE, request)
    show_done(options, "certificate", qualified(namespace, name), describe_set(answer, given.chain.hosts, namespace))
    if given.lacks_intermediates:
        click.echo("warning: it has no intermediates, which most clients need: set it again with its chain", err=True)


def _ask_password(password_file: str | None, file: str) -> bytes:
    from cloudless.core.text.encodings import find_encoding

    if password_file is None and not sys.stdin.isatty():
        raise click.UsageError(f"{file} is encrypted: give its password with `--password-file FILE`")
    raw = read_value(f"Password of {file}", password_file, FILE_BYTES_MAX)
    return raw.decode(find_encoding(raw), errors="replace").rstrip("\r\n").encode()


@certificate.command("delete", cls=Command)
@click.argument("names", type=CERTIFICATE, nargs=-1, required=True)
@click.option("--force", is_flag=True, help="Also one in use: its hosts have no HTTPS until they get another.")
@accepts_yes
def delete(names: tuple[str, ...], force: bool) -> None:
    """Delete own certificates. Refused while a route uses one."""
    from cloudless.cli.client.methods import DELETE_CERTIFICATE
    from cloudless.cli.operations.several import several
    from cloudless.cli.output.formats import show_done
    from cloudless.rpc.v1.certificate_pb2 import DeleteCertificateRequest

    options = current()
    with options.client() as client, several() as attempt:
        for given in names:
            with attempt():
                namespace, name = options.target(given)
                client.call(DELETE_CERTIFICATE, DeleteCertificateRequest(namespace=namespace, name=name, force=force))
                show_done(options, "certificate", given, "deleted")


@certificate.command("renew", cls=Command)
@click.argument("hosts", type=CERTIFICATE, nargs=-1, required=True)
def renew(hosts: tuple[str, ...]) -> None:
    """Order new certificates for HOSTS now, as after correcting DNS. The authority's limits still hold."""
    from cloudless.cli.client.methods import RENEW_CERTIFICATE
    from cloudless.cli.operations.several import several
    from cloudless.cli.output.formats import show_done
    from cloudless.rpc.v1.certificate_pb2 import RenewCertificateRequest

    options = current()
    with options.client() as client, several() as attempt:
        for given in hosts:
            with attempt():
                namespace, host = options.target(given) if "/" in given else (options.namespace, given)
                client.call(RENEW_CERTIFICATE, RenewCertificateRequest(namespace=namespace, host=host))
                show_done(options, "certificate", given, "is being ordered: see `cloudless certificate list`")


@certificate.command("root", cls=Command)
@no_names
def root() -> None:
    """Print the root of the internal authority, for browsers and programs to trust."""
    from cloudless.cli.client.methods import GET_CERTIFICATE_ROOT
    from cloudless.cli.output.formats import show_plain
    from cloudless.cli.output.terminal import echo_lines
    from cloudless.rpc.v1.certificate_pb2 import GetCertificateRootRequest

    options = current()
    with options.client() as client:
        pem = client.call(GET_CERTIFICATE_ROOT, GetCertificateRootRequest(read=options.read())).root_pem
    if options.output in ("json", "yaml"):
        show_plain(options, {"rootPem": pem})
    else:
        echo_lines(pem)
