"""The options every command takes, before or after its name, and the values they give.

They are kept in one `Options` per invocation (`ctx.obj`): the program's own options fill it first, a
command's overwrite what was given again. Environment variables count only where no option was given.
"""

from __future__ import annotations

import os
import time
from collections.abc import Callable
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

import click

from cloudless.cli.options.names import CONTEXT, NAMESPACE
from cloudless.errors import Unavailable

if TYPE_CHECKING:
    from cloudless.cli.client.failover import NobodyAnswers
    from cloudless.cli.client.sync_client import Client
    from cloudless.cli.identity.contexts import Context
    from cloudless.cli.identity.coordinators import KnownCoordinators
    from cloudless.errors import CloudlessError
    from cloudless.ports import Credentials
    from cloudless.rpc.v1.common_pb2 import ReadOptions

DEFAULT_COORDINATORS = ("127.0.0.1:8080", "127.0.0.1:8082", "127.0.0.1:8084")
DEFAULT_TIMEOUT_S = 10.0
INVOKED = "cloudless.invoked"
"""Under this key contexts share that of the command that runs."""
FORMATS = ("table", "wide", "json", "yaml", "name")


@dataclass
class Options:
    """What the person asked for. `namespace` "" means: `default` for one object, all for a list."""

    coordinators: tuple[str, ...] = DEFAULT_COORDINATORS
    timeout_s: float = DEFAULT_TIMEOUT_S
    output: str = "table"
    consistency: str = ""
    max_staleness_s: float = 0.0
    namespace: str = ""
    color: bool = True
    context: str = ""
    coordinators_given: bool = False
    context_taken: bool = False
    _recognised: str | None = None

    def client(self) -> Client:
        """Return a client of the coordinators named; the caller closes it (`with`).

        It learns where the coordinators of the context's cluster are, and says what is wrong when nobody answers.
        """
        from cloudless.cli.client.sync_client import Client

        known, credentials = self._known(), self.credentials()

        def explain(silence: NobodyAnswers) -> CloudlessError:
            from cloudless.cli.client import silence as reasons

            return reasons.explain(silence, credentials)

        addresses = self.addresses()
        if known is not None and not self.coordinators_given:
            addresses = (*addresses, *known.directory.spare(addresses))
        return Client(addresses, self.timeout_s, credentials, known, explain)

    def addresses(self) -> tuple[str, ...]:
        """Return the addresses of the coordinators to ask: what was given, else what the context knows.

        Raises Unavailable if DNS knows none of them.
        """
        from cloudless.cli.client.addresses import find_addresses

        known = None if self.coordinators_given else self._known()
        if known is None or not known.directory.addresses(()):
            return find_addresses(self.coordinators, os.environ)
        try:
            return known.directory.addresses(find_addresses(self.coordinators, os.environ))
        except Unavailable:
            return known.directory.addresses(())

    def _known(self) -> KnownCoordinators | None:
        context = self.find_context()
        if context is None:
            return None
        from cloudless.cli.identity.contexts import ContextFile
        from cloudless.cli.identity.coordinators import KnownCoordinators

        return KnownCoordinators(ContextFile(), context)

    def credentials(self) -> Credentials | None:
        """Return what the person proves to be by, None for plain connections. Raises BadCredentials."""
        context = self.find_context()
        if context is None:
            return None
        from cloudless.adapters.pki.fresh import find_fresh
        from cloudless.cli.identity.contexts import ContextFile

        file = ContextFile()
        if fresh := find_fresh(file.identity_path(context.name), int(time.time() * 1000)):
            return fresh
        from cloudless.cli.identity.login import find_credentials

        return find_credentials(file, context, find_known=self.addresses)

    def find_context(self) -> Context | None:
        """Return the context that was named, else the current one; None if there is none.

        Who gives addresses and names no context means the cluster there: as whom one is signed in to it, else as nobody
        in particular. Raises NotFound.
        """
        from cloudless.cli.identity.contexts import ContextFile

        file = ContextFile()
        book = file.load()
        if self.coordinators_given and not self.context:
            if self._recognised is None and book.contexts:
                from cloudless.cli.identity.recognition import recognise

                self._recognised = recognise(file, book, self.coordinators) or ""
            return book.contexts.get(self._recognised or "")
        name = self.context or book.current
        return book.get(name) if name else None

    def take_context(self) -> None:
        """Take from the context what was not given by option or environment variable, once."""
        if self.context_taken:
            return
        self.context_taken = True
        context = self.find_context()
        if context is not None:
            if not self.coordinators_given and context.coordinators:
                self.coordinators = context.coordinators
            self.namespace = self.namespace or context.namespace

    def read(self) -> ReadOptions:
        """Return how fresh answers must be; unset leaves it to the coordinator (linearizable)."""
        from cloudless.rpc.v1 import common_pb2 as pb

        chosen = {"linearizable": pb.CONSISTENCY_LINEARIZABLE, "stale": pb.CONSISTENCY_STALE}
        if self.consistency == "bounded":
            return pb.ReadOptions(consistency=pb.CONSISTENCY_BOUNDED, max_staleness_s=self.max_staleness_s)
        return pb.ReadOptions(consistency=chosen.get(self.consistency, pb.CONSISTENCY_UNSPECIFIED))

    def target(self, name: str) -> tuple[str, str]:
        """Return (namespace, name) of one object named `name` or `namespace/name`."""
        head, slash, tail = name.rpartition("/")
        return (head, tail) if slash else (self.namespace or "default", name)


def current() -> Options:
    """Return the options of the running command, completed from the context it goes to."""
    options = click.get_current_context().ensure_object(Options)
    options.take_context()
    return options


def _set(field: str) -> Callable[[click.Context, click.Parameter, Any], None]:
    def callback(ctx: click.Context, _: click.Parameter, value: Any) -> None:
        if value not in (None, (), False):
            setattr(ctx.ensure_object(Options), field, value)

    return callback


def _set_coordinators(ctx: click.Context, parameter: click.Parameter, value: tuple[str, ...]) -> None:
    if not value:
        return
    from cloudless.core.discovery.seeds import parse_seeds

    try:
        seeds = parse_seeds(",".join(value))
    except ValueError as error:
        raise click.BadParameter(str(error), ctx, parameter) from error
    if seeds:
        options = ctx.ensure_object(Options)
        options.coordinators = tuple(str(seed) for seed in seeds)
        options.coordinators_given = True


def _set_consistency(ctx: click.Context, parameter: click.Parameter, value: str | None) -> None:
    if value is None:
        return
    kind, _, seconds = value.partition(":")
    options = ctx.ensure_object(Options)
    if kind == "bounded":
        try:
            options.max_staleness_s = float(seconds or "1")
        except ValueError as error:
            raise click.BadParameter(f"{seconds!r} is not a number of seconds", ctx, parameter) from error
    elif kind not in ("linearizable", "stale") or seconds:
        raise click.BadParameter("use linearizable, stale or bounded:SECONDS", ctx, parameter)
    options.consistency = kind


def _set_no_color(ctx: click.Context, _: click.Parameter, value: bool) -> None:
    if value:
        ctx.ensure_object(Options).color = False


def build_options(*, on_program: bool) -> list[click.Parameter]:
    """Return the common options. On a command only `-o` is shown, and no environment variable is read again."""
    hidden = not on_program
    envvar = "CLOUDLESS_COORDINATORS" if on_program else None
    return [
        click.Option(
            ["--coordinator", "-c"],
            multiple=True,
            envvar=envvar,
            expose_value=False,
            callback=_set_coordinators,
            metavar="HOST:PORT,…",
            hidden=hidden,
            show_envvar=True,
            help="Coordinator addresses, one is enough; dns+NAME:PORT and srv+NAME are looked up in DNS. "
            f"Default: the context's, else {','.join(DEFAULT_COORDINATORS)}",
        ),
        click.Option(
            ["--context"],
            type=CONTEXT,
            expose_value=False,
            callback=_set("context"),
            metavar="NAME",
            hidden=hidden,
            envvar="CLOUDLESS_CONTEXT" if on_program else None,
            show_envvar=True,
            help="Context to use, see `cloudless context list`. Default: the current one",
        ),
        click.Option(
            ["--timeout"],
            type=click.FloatRange(min=0.1),
            expose_value=False,
            callback=_set("timeout_s"),
            metavar="SECONDS",
            hidden=hidden,
            help=f"Time limit for the request, retries included. Default: {DEFAULT_TIMEOUT_S:g}",
        ),
        click.Option(
            ["--output", "-o"],
            type=click.Choice(FORMATS),
            expose_value=False,
            callback=_set("output"),
            help="Output format. Default: table",
        ),
        click.Option(
            ["--consistency"],
            expose_value=False,
            callback=_set_consistency,
            hidden=hidden,
            metavar="linearizable|stale|bounded:SECONDS",
            help="Read consistency. Default: linearizable",
        ),
        click.Option(
            ["--namespace", "-n"],
            type=NAMESPACE,
            expose_value=False,
            callback=_set("namespace"),
            metavar="NAME",
            hidden=hidden,
            envvar="CLOUDLESS_NAMESPACE" if on_program else None,
            show_envvar=True,
            help="Namespace. Default: `default` for one object, all for lists",
        ),
        click.Option(
            ["--no-color"],
            is_flag=True,
            expose_value=False,
            callback=_set_no_color,
            hidden=hidden,
            help="Disable colours (also: NO_COLOR)",
        ),
    ]


class Command(click.Command):
    """A command that takes the common options after its name too."""

    def __init__(self, *args: Any, **kwargs: Any) -> None:
        super().__init__(*args, **kwargs)
        taken = {word for parameter in self.params for word in parameter.opts}
        # A command's own option wins over a common one of the same letter.
        self.params += [option for option in build_options(on_program=False) if not taken & set(option.opts)]

    def invoke(self, ctx: click.Context) -> Any:
        """Run the command, and leave what it was given to whoever explains its failure."""
        ctx.meta[INVOKED] = ctx
        return super().invoke(ctx)
