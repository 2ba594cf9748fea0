"""Provide storage for the paths that a container image declares with `VOLUME`.

::

    the declared path is                             its data is stored in
    ───────────────────────────────────────────────  ───────────────────────────────────────────────────────────
    inside a persistent volume or a host path        that subdirectory of the volume
    not covered                                      the slot's image volume (`core.volumes.image_volumes`)
    not covered, in a one-off command                an anonymous Docker volume, until the task is replaced

Earlier releases stored all three in anonymous Docker volumes. The agent records those volumes (`docker_volume_ledger`)
and keeps mounting them (`mounts`). From feature level 0.4 on, it moves their data before the next start (`migration`).
"""
