"""Convert tmpfs mounts, and named volumes whose `driver_opts` select the file system type `tmpfs`."""

from __future__ import annotations

from posixpath import normpath

from cloudless.core.compose.convert.conversion_report import ComposeSetting
from cloudless.core.compose.convert.manifest_draft import ManifestDraft

_VOLUME_DEFAULTS = {"exec": "noexec", "suid": "nosuid", "dev": "nodev", "mode=1777": "mode"}
"""The options in which a tmpfs volume differs from a tmpfs mount, each with the option that overrides it."""


def convert_tmpfs_mount(draft: ManifestDraft, mount: ComposeSetting) -> None:
    size, mode, read_only = mount["tmpfs"]["size"], mount["tmpfs"]["mode"], mount["read_only"]
    options = [
        *([f"size={size.value}"] if size.value else []),
        *([f"mode={int(mode.value):o}"] if mode.value else []),
        *(["ro"] if read_only.value else []),
    ]
    for setting in (mount["type"], mount["target"], size, mode, read_only):
        draft.put_entry("tmpfs", normpath(mount.value["target"]), ",".join(options), setting)


def is_tmpfs_volume(declared: ComposeSetting) -> bool:
    return (declared["driver_opts"].value or {}).get("type") == "tmpfs"


def convert_tmpfs_volume(draft: ManifestDraft, mount: ComposeSetting, declared: ComposeSetting) -> None:
    """Give the service a tmpfs mount in place of a tmpfs volume. A tmpfs mount belongs to one container, so the volume
    is rejected if several mounts would share its files.
    """
    driver_options, path = declared["driver_opts"], normpath(mount.value["target"])
    users = _list_users(declared)
    if len(users) > 1:
        driver_options.reject(
            f"this tmpfs volume is mounted more than once (by {', '.join(dict.fromkeys(users))}), but containers "
            "cannot share a tmpfs; remove `driver_opts` to share the files on disk instead"
        )
        mount.mark_no_effect("the mounted volume is not supported")
        return
    options = _build_options(str(driver_options.value.get("o", "")), is_read_only=bool(mount["read_only"].value))
    for setting in (mount["source"], mount["type"], mount["target"], mount["read_only"]):
        draft.put_entry("tmpfs", path, options, setting)
    mount["volume"]["nocopy"].accept("a tmpfs is initially empty")
    mount["source"].mark_different(
        "each container gets its own empty tmpfs, into which the image's files at the target path are not copied",
        f"tmpfs.{path}",
    )


def _list_users(declared: ComposeSetting) -> list[str]:
    """Return the service of each mount of a volume, including the mounts that `volumes_from` adds."""
    services = declared.report.project.document.get("services", {})
    users = [
        name
        for name, service in services.items()
        for mount in service.get("volumes", ())
        if (mount.get("type"), mount.get("source")) == ("volume", declared.key)
    ]
    return users + [
        name
        for name, service in services.items()
        if any(source.partition(":")[0] in users for source in service.get("volumes_from", ()))
    ]


def _build_options(text: str, *, is_read_only: bool) -> str:
    options = [option.strip() for option in text.split(",") if option.strip()]
    names = {option.partition("=")[0] for option in options}
    defaults = [option for option, override in _VOLUME_DEFAULTS.items() if names.isdisjoint((option, override))]
    return ",".join((*defaults, *options, *(["ro"] if is_read_only else [])))
