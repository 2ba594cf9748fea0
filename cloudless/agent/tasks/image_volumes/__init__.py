"""Provide storage for the paths that a container image declares with `VOLUME`.

::

    the declared path is                             its data is stored in
    ───────────────────────────────────────────────  ───────────────────────────────────────────────────────────
    inside a persistent volume or a host path        that subdirectory of the volume
    not covered                                      the slot's image volume (`core.volumes.image_volumes`)
    not covered, in a one-off command                an anonymous Docker volume, until the task is replaced

An existing container may have the data of any of these paths in an anonymous Docker volume. The agent records those
volumes (`docker_volume_ledger`), and moves their data before the next start (`migration`). If that fails, it mounts the
Docker volume again (`mounts`).
"""
