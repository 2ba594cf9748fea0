"""A wrapper around the local `docker` CLI. Using the CLI ensures that the user's Docker contexts, builders and registry
logins apply.
"""

from __future__ import annotations

import hashlib
import json
import os
import re
import shutil
import subprocess
import tempfile
from collections import deque
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from enum import Enum
from pathlib import Path
from typing import IO, Any

from cloudless.client.compose import legacy_builder
from cloudless.client.environment import copy_environment
from cloudless.client.operations.artifacts.docker_socket import forget_inspections, inspect_through_socket
from cloudless.client.progress import report, warn
from cloudless.client.transport.cancellation import on_cancel, raise_if_canceled
from cloudless.errors import Conflict, Unavailable, UserError

COMMAND_TIMEOUT_S = 60.0
CHUNK_BYTES = 1024 * 1024
FAILED_BUILD_LINES_MAX = 20
_BUILDX_ONLY_VERSION = 23
_BUILDKIT = {"DOCKER_BUILDKIT": "1"}
_PLUGIN_PARENTS = ("/usr/local/lib/docker", "/usr/local/libexec/docker", "/usr/lib/docker", "/usr/libexec/docker")


class Builder(Enum):
    """The builder that `docker build` uses. BUILT_IN is the BuildKit client that Docker contains before version 23."""

    BUILDX = "buildx"
    BUILT_IN = "built-in"
    LEGACY = "legacy"


def is_installed() -> bool:
    return shutil.which("docker") is not None


def run(*args: str, stdin: bytes = b"", timeout_s: float = COMMAND_TIMEOUT_S) -> str:
    """Run `docker` with the given arguments and return its standard output. Raises Unavailable.

    The process runs in its own session, so Ctrl-C in the terminal does not interrupt it.
    """
    try:
        result = subprocess.run(
            ["docker", *args],
            input=stdin,
            capture_output=True,
            timeout=timeout_s,
            check=False,
            start_new_session=True,
            env={**copy_environment(), **_BUILDKIT},
        )
    except OSError as error:
        raise Unavailable(f"cannot run `docker` on this machine: {error.strerror}") from error
    except subprocess.TimeoutExpired as error:
        raise Unavailable(f"`docker {args[0]}` timed out after {timeout_s:g} s") from error
    if result.returncode:
        raise _build_error(args, result.stderr)
    return result.stdout.decode(errors="replace")


@contextmanager
def stream(*args: str) -> Iterator[Iterator[bytes]]:
    """Run `docker` and provide its standard output as an iterator of chunks.

    Any thread may read the iterator. Reading raises Unavailable if the command fails, because the output is then
    incomplete.
    """
    with (
        tempfile.TemporaryFile() as errors,
        subprocess.Popen(
            ["docker", *args],
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=errors,
            start_new_session=True,
            env=copy_environment(),
        ) as process,
    ):

        def read() -> Iterator[bytes]:
            assert process.stdout is not None
            while chunk := process.stdout.read(CHUNK_BYTES):
                yield chunk
            if process.wait():
                errors.seek(0)
                raise _build_error(args, errors.read())

        try:
            yield read()
        finally:
            process.kill()


@contextmanager
def feed(*args: str) -> Iterator[IO[bytes]]:
    """Run `docker` and provide its standard input. Raises Unavailable if the command fails."""
    with tempfile.TemporaryFile() as errors:
        process = subprocess.Popen(
            ["docker", *args],
            stdin=subprocess.PIPE,
            stdout=subprocess.DEVNULL,
            stderr=errors,
            start_new_session=True,
            env=copy_environment(),
        )
        assert process.stdin is not None
        try:
            with suppress(BrokenPipeError), process.stdin:  # The exit code explains why Docker stopped reading.
                yield process.stdin
            if process.wait():
                errors.seek(0)
                raise _build_error(args, errors.read())
        finally:
            process.kill()
            process.wait()


def find_image(name: str) -> dict[str, Any] | None:
    """Return the result of `docker image inspect`, or None if the image is missing or Docker is unavailable."""
    try:
        return inspect_through_socket(name) or json.loads(run("image", "inspect", "--", name))[0]
    except Unavailable:
        return None


def detect_builder() -> Builder:
    """A Docker client of version 23 or later with buildx is detected without a subprocess after the first call."""
    path = shutil.which("docker")
    if path is None:
        return Builder.BUILT_IN
    client = f"{path} {os.path.getctime(path)}"
    with suppress(Unavailable):
        if check_cached(f"buildx {client}", _needs_buildx):
            has_buildx = check_cached(f"plugin {client} {_list_buildx_files()}", _has_buildx)
            return Builder.BUILDX if has_buildx else Builder.LEGACY
        if "buildx build" in run("build", "--help"):  # The help is slow, because it starts every plugin.
            return Builder.BUILDX
    return Builder.BUILT_IN


def _needs_buildx() -> bool:
    version = re.match(r"Docker version (\d+)", run("--version"))
    return version is not None and int(version[1]) >= _BUILDX_ONLY_VERSION


def _has_buildx() -> bool:
    with suppress(Unavailable):
        run("buildx", "version")
        return True
    return False


def _list_buildx_files() -> list[str]:
    """Return the plugin's files in the usual directories, so that its removal invalidates the cached check."""
    config_dir = os.environ.get("DOCKER_CONFIG") or os.path.expanduser("~/.docker")
    paths = (f"{parent}/cli-plugins/docker-buildx" for parent in (config_dir, *_PLUGIN_PARENTS))
    return list(filter(os.path.exists, paths))


def check_cached(key: str, check: Callable[[], bool]) -> bool:
    """Run a slow check, unless it has succeeded before. Each success is an empty file in the user's cache directory."""
    root = Path(os.environ.get("XDG_CACHE_HOME") or os.path.expanduser("~/.cache"))
    marker = root / "cloudless" / "docker-checks" / hashlib.sha256(key.encode()).hexdigest()
    if os.path.exists(marker):
        return True
    if (has_succeeded := check()) and root.is_absolute():
        with suppress(OSError):
            marker.parent.mkdir(parents=True, exist_ok=True)
            marker.touch()
    return has_succeeded


def build(
    service: str, arguments: Sequence[str], dockerfile: str, variables: Mapping[str, str], output_fd: int | None
) -> None:
    """Build an image, with BuildKit if possible, and load it into the local engine. Raises UserError or Conflict.

    `arguments` start with `--tag IMAGE`. The build output goes to `output_fd`. If that is None, each line is reported
    as a progress event, and the error contains the last lines.
    """
    forget_inspections()
    builder = detect_builder()
    environment = _build_environment(builder, variables)
    if builder is Builder.LEGACY:
        return _run_legacy_build(service, arguments, dockerfile, environment, output_fd)
    if builder is Builder.BUILT_IN:
        command = ("build", *_drop_cache_exports(service, arguments))
        return _run_build(service, command, dockerfile, environment, output_fd)
    result = _run_buildx(service, ("build",), arguments, dockerfile, environment, output_fd)
    _require_loaded(service, arguments[1], result)


def bake(images: Mapping[str, str], definition: str, variables: Mapping[str, str], output_fd: int | None) -> None:
    """Like `build`, for several targets of a Bake file. `images` maps each target to its image. This needs buildx."""
    forget_inspections()
    environment = _build_environment(Builder.BUILDX, variables)
    environment["BUILDX_BAKE_ENTITLEMENTS_FS"] = "0"  # A build context may be outside the working directory.
    if not environment.get("BUILDX_BUILDER"):  # `docker build` ignores the builder that `docker buildx use` selects.
        environment["BUILDX_BUILDER"] = run("context", "show").strip()
    arguments = ("--file=-", "--", *images)
    results = _run_buildx(" or ".join(images), ("buildx", "bake"), arguments, definition, environment, output_fd)
    for target, image in images.items():
        _require_loaded(target, image, results.get(target, {}))


def _run_buildx(
    service: str,
    command: Sequence[str],
    arguments: Sequence[str],
    stdin_text: str,
    environment: Mapping[str, str],
    output_fd: int | None,
) -> dict[str, Any]:
    """Return the metadata of the result."""
    # The file is not in a subdirectory, which a Docker client with a private /tmp, such as the snap, would not find.
    with tempfile.NamedTemporaryFile(prefix="cloudless-build-", suffix=".json") as file:
        # Without `--load`, all drivers except `docker` leave the result in their build cache.
        options = ("--load", f"--metadata-file={file.name}")
        _run_build(service, (*command, *options, *arguments), stdin_text, environment, output_fd)
        with suppress(OSError, ValueError):
            return dict(json.loads(Path(file.name).read_bytes()))
    return {}


def _build_environment(builder: Builder, variables: Mapping[str, str]) -> dict[str, str]:
    # Attestations are not pushed. They give an unchanged image a new ID, which would cause an export.
    defaults = {"BUILDX_NO_DEFAULT_ATTESTATIONS": "1", "BUILDX_METADATA_PROVENANCE": "disabled"}
    environment = {**defaults, **variables, **copy_environment(), **_BUILDKIT}
    if builder is Builder.LEGACY:
        del environment["DOCKER_BUILDKIT"]
    return environment


def _run_legacy_build(
    service: str, arguments: Sequence[str], dockerfile: str, environment: Mapping[str, str], output_fd: int | None
) -> None:
    supported = _drop_cache_exports(service, legacy_builder.adapt_arguments(service, arguments, dockerfile))
    try:
        _run_build(service, ("build", "--force-rm", *supported), dockerfile, environment, output_fd)
    except UserError as error:
        error.hint = f"see Docker's output for the cause. If the build needs BuildKit, {legacy_builder.INSTALL_BUILDX}"
        raise


def _drop_cache_exports(service: str, arguments: Sequence[str]) -> list[str]:
    """The Compose specification requires that an unsupported cache does not fail the build."""
    supported = [argument for argument in arguments if not argument.startswith("--cache-to=")]
    if len(supported) < len(arguments):
        warn(f"`cache_to` of {service} is ignored, because it requires Docker 23 or later with buildx")
    return supported


def _require_loaded(service: str, image: str, metadata: Mapping[str, Any]) -> None:
    """The result of a build has different IDs in the containerd image store and in the classic image store."""
    built_ids = {metadata[key] for key in ("containerimage.digest", "containerimage.config.digest") if key in metadata}
    if built_ids and (find_image(image) or {}).get("Id") not in built_ids:
        raise Conflict(
            f"the local image {image} is not the image that was just built for {service}",
            hint="check that no other build uses the same image name at the same time, and run the command again",
        )


def _run_build(
    service: str, arguments: Sequence[str], stdin_text: str, environment: Mapping[str, str], output_fd: int | None
) -> None:
    last_lines: deque[str] = deque(maxlen=FAILED_BUILD_LINES_MAX)
    with _start_build(service, arguments, stdin_text, environment, output_fd) as process, on_cancel(process.terminate):
        try:
            for line in process.stdout or ():
                last_lines.append(line.decode(errors="replace").rstrip())
                report(last_lines[-1])
            process.wait()
        except BaseException:
            process.terminate()
            raise
    raise_if_canceled()
    if process.returncode and output_fd is None:
        raise UserError("\n".join((f"the build of {service} failed with this output:", *last_lines)))
    if process.returncode:
        raise UserError(f"the build of {service} failed", hint="see the Docker output above for the cause")


def _start_build(
    service: str, arguments: Sequence[str], stdin_text: str, environment: Mapping[str, str], output_fd: int | None
) -> subprocess.Popen[bytes]:
    output = subprocess.PIPE if output_fd is None else output_fd
    with tempfile.TemporaryFile() as stdin:  # Writing to a pipe could block while the output is not being read.
        stdin.write(stdin_text.encode())
        stdin.seek(0)
        try:
            return subprocess.Popen(
                ["docker", *arguments], stdin=stdin, stdout=output, stderr=subprocess.STDOUT, env=environment
            )
        except OSError as error:
            raise UserError(
                f"cannot build {service} because `docker` cannot be run on this machine: {error.strerror}",
                hint="install Docker, or run `cloudless compose build` on a machine that has Docker and then "
                "`cloudless up --no-build` here",
            ) from error


def _build_error(args: Sequence[str], stderr: bytes) -> Unavailable:
    message = " ".join(stderr.decode(errors="replace").split())
    return Unavailable(f"`docker {args[0]}` failed: {message}")
