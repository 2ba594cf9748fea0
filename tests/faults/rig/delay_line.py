"""Carry Ethernet frames between two TAP devices with a constant delay, for kernels without `netem`.

Unlike `wire`, it keeps the order and drops nothing. The devices pass TCP segments of up to 64 kB, so a fast transfer
needs little CPU time.

`python -m tests.faults.rig.delay_line DEVICE DEVICE DELAY_MS` creates the devices and prints "ready".
"""

from __future__ import annotations

import fcntl
import os
import select
import struct
import sys
import time
from collections import deque
from contextlib import suppress

_TUNSETIFF, _TUNSETOFFLOAD = 0x400454CA, 0x400454D0
_IFF_TAP, _IFF_NO_PI, _IFF_VNET_HDR = 0x0002, 0x1000, 0x4000
_TUN_F_CSUM, _TUN_F_TSO4 = 0x01, 0x02
_FRAME_BYTES_MAX = 66_000


def open_device(name: str) -> int:
    device = os.open("/dev/net/tun", os.O_RDWR)
    fcntl.ioctl(device, _TUNSETIFF, struct.pack("16sH22x", name.encode(), _IFF_TAP | _IFF_NO_PI | _IFF_VNET_HDR))
    fcntl.ioctl(device, _TUNSETOFFLOAD, _TUN_F_CSUM | _TUN_F_TSO4)
    return device


def carry(first: int, second: int, delay_s: float) -> None:
    targets = {first: second, second: first}
    queue: deque[tuple[float, int, bytes]] = deque()
    while True:
        timeout_s = max(0.0, queue[0][0] - time.monotonic()) if queue else None
        readable, _, _ = select.select(targets, [], [], timeout_s)
        for device in readable:
            queue.append((time.monotonic() + delay_s, targets[device], os.read(device, _FRAME_BYTES_MAX)))
        while queue and queue[0][0] <= time.monotonic():
            _, target, frame = queue.popleft()
            with suppress(OSError):  # The device is not up yet.
                os.write(target, frame)


def main(first: str, second: str, delay_ms: str) -> None:
    devices = open_device(first), open_device(second)
    print("ready", flush=True)
    carry(*devices, float(delay_ms) / 1000)


if __name__ == "__main__":
    main(*sys.argv[1:])
