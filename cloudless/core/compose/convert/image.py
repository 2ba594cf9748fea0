"""Which image a service runs, and how it is built."""

from __future__ import annotations

from collections.abc import Iterator
from posixpath import join

from cloudless.core.artifacts.architectures import MACHINES
from cloudless.core.compose.convert.draft import Draft
from cloudless.core.compose.convert.ledger import Line
from cloudless.core.compose.convert.values import Build, Needs

_PULL_POLICIES = {
    "always": "ALWAYS",
    "never": "NEVER",
    "missing": "IF_NOT_PRESENT",
    "if_not_present": "IF_NOT_PRESENT",
    "build": "IF_NOT_PRESENT",
}
_VALUES = {"target": "--target", "network": "--network", "shm_size": "--shm-size"}
_LISTS = {
    "cache_from": "--cache-from",
    "cache_to": "--cache-to",
    "ssh": "--ssh",
    "tags": "--tag",
    "entitlements": "--allow",
}
_MAPPINGS = {"args": "--build-arg", "labels": "--label", "additional_contexts": "--build-context"}
_FLAGS = {"no_cache": "--no-cache", "pull": "--pull"}


def convert_image(draft: Draft, needs: Needs) -> None:
    named, build, policy = draft["image"], draft["build"], draft["pull_policy"]
    image = named.value or f"{draft.service.ledger.project.name}-{draft.service.key}".lower()
    draft.put("image", image, named)
    if build:
        needs.builds[draft.service.key] = _plan_build(draft, image)
    elif not named:
        draft.service.refuse("has neither image nor build")
    if str(policy.value).startswith(("daily", "weekly", "every_")):
        policy.differ("is not used: nodes pull what they lack, or with `always` at each start")
    elif policy.value not in _PULL_POLICIES:
        policy.refuse(f"must be one of {', '.join(_PULL_POLICIES)}")
    elif build:
        policy.honour("the image is built here")
    else:
        draft.put("imagePullPolicy", _PULL_POLICIES[policy.value], policy)
    _convert_platform(draft, draft["platform"])


def _convert_platform(draft: Draft, platform: Line) -> None:
    system, _, rest = str(platform.value).partition("/")
    machines = MACHINES.get(rest.partition("/")[0])
    if system == "linux" and machines:
        draft.add("placement.affinity.nodes.required", {"key": "cloudless.io/arch", "values": machines}, platform)
    else:
        platform.allow("linux", "", otherwise="is not supported: nodes run Linux containers of their own architecture")


def _plan_build(draft: Draft, image: str) -> Build:
    build = draft["build"]
    context, file, inline = (_take(build[key]) for key in ("context", "dockerfile", "dockerfile_inline"))
    context = context or draft.service.ledger.project.directory
    # Of a repository, the Dockerfile is named within it.
    named = join(context, file or "Dockerfile") if context.startswith("/") else file or "Dockerfile"
    options = ("--tag", image, "--file", "-" if inline else named, *_list_options(build), *_list_platform(draft))
    return Build(
        service=draft.service.key,
        image=image,
        arguments=(*options, *_list_secrets(build["secrets"]), "--", context),
        dockerfile=inline,
        always=draft["pull_policy"].value == "build",
    )


def _list_options(build: Line) -> Iterator[str]:
    for key, option in _VALUES.items():
        if value := _take(build[key]):
            yield f"{option}={value}"
    for key, option in _LISTS.items():
        yield from (f"{option}={_take(item)}" for item in build[key])
    for key, option in _MAPPINGS.items():
        for entry in build[key]:
            if key == "additional_contexts" and str(entry.value).startswith("service:"):
                entry.refuse("is not supported: name the service's image, as in docker-image://NAME")
            value = _take(entry)
            if isinstance(entry.value, str):  # an argument without a value is left to the Dockerfile
                yield f"{option}={entry.key}={value}"
    yield from (option for key, option in _FLAGS.items() if _take(build[key]))
    yield from (f"--add-host={_take(host).replace('=', ':', 1)}" for host in build["extra_hosts"])


def _list_platform(draft: Draft) -> Iterator[str]:
    platforms = draft["build"]["platforms"]
    wanted = [draft["platform"].value] if draft["platform"].value else platforms.value or []
    if len(wanted) > 1:
        platforms.refuse("has several, and a pushed image is for one: choose it by the service's platform")
    _take(platforms)
    yield from (f"--platform={one}" for one in wanted)


def _list_secrets(uses: Line) -> Iterator[str]:
    for use in uses:
        source = _take(use["source"])
        declared = uses.ledger.top["secrets"][source]
        file, variable = _take(declared["file"]), _take(declared["environment"])
        if not file and not variable:
            use.refuse("needs a secret with file or environment: the cluster shows none of its own")
        yield f"--secret=id={_take(use['target']) or source}," + (f"src={file}" if file else f"env={variable}")


def _take(line: Line) -> str:
    line.honour("goes into the build")
    return str(line.value or "")
