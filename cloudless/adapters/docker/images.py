"""Have a task's image at hand: look for it, fetch it if the policy says so, a few at a time.

Tasks that fetch one image with one login wait for one pull; a task whose image is there waits for none. A pull that
says nothing for long is given up; the engine keeps the layers it has, so the next try goes on from there.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Any

from cloudless.adapters.docker.engine import Engine
from cloudless.adapters.docker.faults import Refused, explain_pull
from cloudless.adapters.docker.logins import Logins, build_header
from cloudless.adapters.docker.stream import ask_stream, json_lines
from cloudless.core.model import ImagePullPolicy
from cloudless.core.tasks.image_name import find_fault
from cloudless.errors import ExecutorError, ImageMissing, Permanent, Temporary
from cloudless.ports import ImageLogin

Say = Callable[[str], None]
ROOT = ("", "0", "root")
PUSHED = "cloudless.invalid/"
"""How the tags begin that agents give pushed images. No registry can have that name."""


class Images:
    """The images of one engine."""

    def __init__(self, engine: Engine) -> None:
        self._engine = engine
        self._slots = asyncio.Semaphore(engine.limits.pulls_max)
        self._logins = Logins(engine.limits.pulls_max)
        self._pulls: dict[tuple[str, ImageLogin | None], _Pull] = {}

    async def ensure(self, image: str, policy: ImagePullPolicy, say: Say, login: ImageLogin | None = None) -> None:
        """Return once the image is there. Raises ImageMissing (it cannot be had) or Temporary.

        `login` None: with what Docker's own settings on this node say.
        """
        if fault := find_fault(image):
            raise ImageMissing(f"image {image} cannot be had: its name {fault}")
        if policy is not ImagePullPolicy.ALWAYS and await self._is_here(image):
            return
        if policy is ImagePullPolicy.NEVER:
            raise ImageMissing(
                f"image {image} is not on this node", hint="imagePullPolicy is NEVER: load it here, or allow pulling"
            )
        pull = self._pulls.get((image, login))
        if pull is None:
            pull = self._pulls[image, login] = _Pull(image, login)
            pull.task = asyncio.create_task(self._run(pull))
        pull.listeners.append(say)
        say(pull.words)
        try:
            await asyncio.shield(pull.task)
        finally:
            pull.listeners.remove(say)
            if not pull.listeners and not pull.task.done():
                pull.task.cancel()
                self._pulls.pop((image, login), None)

    async def refuse_root(self, image: str, tag: str = "") -> None:
        """Raise Permanent if an image that is here, perhaps under another `tag`, names no user but root."""
        document = await self._engine.call(lambda client: client.inspect_image(tag or image))
        user = str((document.get("Config") or {}).get("User") or "").partition(":")[0]
        if user in ROOT:
            raise Permanent(
                f"image {image} runs as root, which securityContext.runAsNonRoot forbids",
                hint="set securityContext.runAsUser, or use an image with a USER",
            )

    async def _is_here(self, image: str) -> bool:
        """Raises ImageMissing for one that a namespace has pushed, named by an agent's tag or by its id."""
        document = await inspect_image(self._engine, image)
        tags = (document or {}).get("RepoTags") or ()
        if image.startswith(PUSHED) or (tags and "@" not in image and all(tag.startswith(PUSHED) for tag in tags)):
            raise ImageMissing(
                f"image {image} is only for the namespace that has pushed it", hint="name it as it was pushed"
            )
        return document is not None

    async def _run(self, pull: _Pull) -> None:
        try:
            config = None
            if pull.login is not None:
                config, pull.doubt = await self._logins.build_config(pull.login)
            async with self._slots:
                await self._pull(pull, config)
        except Refused as refused:
            raise pull.explain(refused.message) from refused
        finally:
            if self._pulls.get((pull.image, pull.login)) is pull:
                del self._pulls[pull.image, pull.login]

    async def _pull(self, pull: _Pull, config: dict[str, str] | None) -> None:
        limits, loop = self._engine.limits, asyncio.get_running_loop()
        said_s = loop.time()
        async with self._engine.stream(
            lambda client: _ask_pull(client, pull.image, limits.pull_silence_s, config), json_lines
        ) as messages:
            async for message in messages:
                if fault := _find_error(message):
                    raise pull.explain(fault)
                pull.take(message)
                if loop.time() - said_s >= limits.progress_period_s:
                    said_s = loop.time()
                    pull.tell()


async def inspect_image(engine: Engine, image: str) -> dict[str, Any] | None:
    """Return what the engine says of an image, None if it has none. Raises Unanswered or Refused."""
    try:
        document: dict[str, Any] = await engine.call(lambda client: client.inspect_image(image))
    except Refused as refused:
        if refused.status == 404:
            return None
        raise
    return document


class _Pull:
    """One pull under way: who listens, and how many bytes of each layer have come.

    `doubt`: why its login may be over, None if there is no doubt.
    """

    def __init__(self, image: str, login: ImageLogin | None) -> None:
        self.image = image
        self.login = login
        self.doubt: Temporary | None = None
        self.listeners: list[Say] = []
        self.task: asyncio.Task[None]
        self._layers: dict[str, tuple[int, int]] = {}

    @property
    def words(self) -> str:
        done, total = (sum(layer[n] for layer in self._layers.values()) for n in (0, 1))
        amount = f": {done / 1e6:.0f} of {total / 1e6:.0f} MB" if total else ""
        return f"pulling image {self.image}{amount}"

    def take(self, message: dict[str, Any]) -> None:
        layer, detail = str(message.get("id", "")), message.get("progressDetail") or {}
        if message.get("status") == "Downloading" and detail.get("total"):
            self._layers[layer] = (int(detail.get("current", 0)), int(detail["total"]))
        elif message.get("status") in ("Download complete", "Pull complete") and layer in self._layers:
            total = self._layers[layer][1]
            self._layers[layer] = (total, total)

    def explain(self, message: str) -> ExecutorError:
        """Return why the registry or the engine gave it up; a login that is over may be renewed soon."""
        found = explain_pull(self.image, message, self.login)
        return self.doubt if self.doubt is not None and isinstance(found, ImageMissing) else found

    def tell(self) -> None:
        for say in list(self.listeners):
            say(self.words)


def _find_error(message: dict[str, Any]) -> str:
    """Return why the engine gives a pull up, "" if it goes on. `error` is the older field, which engines may drop."""
    detail = message.get("errorDetail") or {}
    return str(detail.get("message") or message.get("error") or "")


def _ask_pull(client: Any, image: str, silence_s: float, config: dict[str, str] | None = None) -> Any:
    from docker import utils

    repository, tag = utils.parse_repository_tag(image)
    header = build_header(client, repository, config)
    return ask_stream(
        client,
        "POST",
        "/images/create",
        params={"fromImage": repository, "tag": tag or "latest"},
        headers={"X-Registry-Auth": header} if header else None,
        silence_s=silence_s,
    )
