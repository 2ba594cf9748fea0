"""Convert a service's image settings, and translate its `build` section to `docker build` arguments."""

from __future__ import annotations

import re
from collections.abc import Iterator
from posixpath import join

from cloudless.core.artifacts.cpu_architectures import MACHINES
from cloudless.core.compose.convert.conversion_report import ComposeSetting
from cloudless.core.compose.convert.inputs_and_outputs import Build, Prerequisites
from cloudless.core.compose.convert.manifest_draft import ManifestDraft

_PULL_POLICIES = {
    "always": "ALWAYS",
    "never": "NEVER",
    "missing": "IF_NOT_PRESENT",
    "if_not_present": "IF_NOT_PRESENT",
    "build": "IF_NOT_PRESENT",
}
_NAMED_INTERVALS = {"daily": "every_1d", "weekly": "every_1w"}
_UNIT_SECONDS = {"w": 604_800, "d": 86_400, "h": 3_600, "m": 60, "s": 1}
_INTERVAL_PART = r"([0-9]{1,9})([wdhms])"
_SCALAR_OPTIONS = {"target": "--target", "network": "--network", "shm_size": "--shm-size"}
_LIST_OPTIONS = {
    "cache_from": "--cache-from",
    "cache_to": "--cache-to",
    "ssh": "--ssh",
    "tags": "--tag",
    "entitlements": "--allow",
}
_MAPPING_OPTIONS = {"args": "--build-arg", "labels": "--label", "additional_contexts": "--build-context"}
_FLAGS = {"no_cache": "--no-cache", "pull": "--pull"}


def convert_image(draft: ManifestDraft, prerequisites: Prerequisites) -> None:
    image_setting, build, policy = draft["image"], draft["build"], draft["pull_policy"]
    image = image_setting.value or f"{draft.service.report.project.name}-{draft.service.key}".lower()
    draft.put("image", image, image_setting)
    if build:
        prerequisites.builds[draft.service.key] = _plan_build(draft, image)
    elif not image_setting:
        draft.service.reject("the service must set either `image` or `build`")
    if find_pull_interval_s(policy.value) is not None:
        policy.accept("`up` pulls the image if the last pull is older than this")
    elif str(policy.value).startswith("every_"):
        policy.mark_different("this pull policy is ignored, because its duration is invalid; write it like every_12h")
    elif policy.value not in _PULL_POLICIES:
        policy.reject(f"must be one of {', '.join(_PULL_POLICIES)}, daily, weekly, every_DURATION")
    elif build:
        policy.accept("the image is built locally")
    else:
        draft.put("imagePullPolicy", _PULL_POLICIES[policy.value], policy)
    _convert_platform(draft, draft["platform"])


def find_pull_interval_s(policy: object) -> int | None:
    """Return the interval of a pull policy such as `daily` or `every_1d12h`, or None for any other policy."""
    text = _NAMED_INTERVALS.get(str(policy), str(policy))
    if not re.fullmatch(f"every_(?:{_INTERVAL_PART})+", text):
        return None
    return sum(int(count) * _UNIT_SECONDS[unit] for count, unit in re.findall(_INTERVAL_PART, text))


def _convert_platform(draft: ManifestDraft, platform: ComposeSetting) -> None:
    system, _, rest = str(platform.value).partition("/")
    machines = MACHINES.get(rest.partition("/")[0])
    if system == "linux" and machines:
        draft.add("placement.affinity.nodes.required", {"key": "cloudless.io/arch", "values": machines}, platform)
    else:
        platform.allow(
            "linux",
            "",
            otherwise="this platform is not supported: nodes only run Linux containers for their own architecture",
        )


def _plan_build(draft: ManifestDraft, image: str) -> Build:
    build = draft["build"]
    context, file, inline = (_read_build_setting(build[key]) for key in ("context", "dockerfile", "dockerfile_inline"))
    context = context or draft.service.report.project.directory
    # If the context is a remote repository, the Dockerfile path is relative to that repository.
    dockerfile_path = join(context, file or "Dockerfile") if context.startswith("/") else file or "Dockerfile"
    options = (
        "--tag",
        image,
        "--file",
        "-" if inline else dockerfile_path,
        *_list_options(build),
        *_list_platform(draft),
    )
    return Build(
        service=draft.service.key,
        image=image,
        arguments=(*options, *_list_secrets(build["secrets"]), "--", context),
        dockerfile=inline,
        always=draft["pull_policy"].value == "build",
    )


def _list_options(build: ComposeSetting) -> Iterator[str]:
    for key, option in _SCALAR_OPTIONS.items():
        if value := _read_build_setting(build[key]):
            yield f"{option}={value}"
    for key, option in _LIST_OPTIONS.items():
        yield from (f"{option}={_read_build_setting(item)}" for item in build[key])
    for key, option in _MAPPING_OPTIONS.items():
        for entry in build[key]:
            if key == "additional_contexts" and str(entry.value).startswith("service:"):
                entry.reject(
                    "`service:` contexts are not supported: refer to the service's image with "
                    "docker-image://NAME instead"
                )
            value = _read_build_setting(entry)
            if isinstance(entry.value, str):  # An argument without a value uses the Dockerfile's default.
                yield f"{option}={entry.key}={value}"
    yield from (option for key, option in _FLAGS.items() if _read_build_setting(build[key]))
    yield from (f"--add-host={_read_build_setting(host).replace('=', ':', 1)}" for host in build["extra_hosts"])


def _list_platform(draft: ManifestDraft) -> Iterator[str]:
    platforms = draft["build"]["platforms"]
    selected = [draft["platform"].value] if draft["platform"].value else platforms.value or []
    if len(selected) > 1:
        platforms.reject(
            "multi-platform images cannot be pushed; select one platform with the service's `platform` key"
        )
    _read_build_setting(platforms)
    yield from (f"--platform={platform}" for platform in selected)


def _list_secrets(references: ComposeSetting) -> Iterator[str]:
    for reference in references:
        source = _read_build_setting(reference["source"])
        declared = references.report.root["secrets"][source]
        file, variable = _read_build_setting(declared["file"]), _read_build_setting(declared["environment"])
        if not file and not variable:
            reference.reject(
                "a build secret must set `file` or `environment`, because secrets cannot be read back from the cluster"
            )
        yield f"--secret=id={_read_build_setting(reference['target']) or source}," + (
            f"src={file}" if file else f"env={variable}"
        )


def _read_build_setting(setting: ComposeSetting) -> str:
    setting.accept("used to build the image")
    return str(setting.value or "")
