"""Make Python on Linux resemble Python on macOS. Put this directory in PYTHONPATH to run any command that way.

It hides the Linux-only names of the standard library, /proc, /sys and abstract sockets. It does not simulate the file
system, the C library or the programs of macOS.
"""

import errno
import importlib
import os
import re
import sys
import sysconfig
import types

LINUX_ONLY = {
    "os": r"memfd_create|MFD_.*|pidfd_open|P_PIDFD|eventfd.*|sched_[gs]et(affinity|scheduler|param)|.*xattr|fdatasync|"
    r"posix_f.*|pipe2|splice|copy_file_range|getrandom|unshare|setns|waitid|[gs]etres.id|"
    r"O_(PATH|TMPFILE|DIRECT|NOATIME)",
    "socket": r"TCP_(USER_TIMEOUT|CORK|KEEPIDLE|QUICKACK|INFO)|SO_(PEERCRED|PASSCRED|MARK|DOMAIN|PROTOCOL)|MSG_MORE|"
    r"SOCK_(CLOEXEC|NONBLOCK)|AF_(NETLINK|PACKET)",
    "time": r"CLOCK_(BOOTTIME|TAI)",
    "select": r"epoll|EPOLL.*|POLLRDHUP",
    "signal": r"pidfd_send_signal|sigtimedwait|sigwaitinfo|SIG(RTMIN|RTMAX|PWR)",
    "fcntl": r"F_[GS]ETPIPE_SZ|F_.*SEAL.*|FICLONE",
    "resource": r"prlimit|RLIMIT_(MSGQUEUE|NICE|RTPRIO|RTTIME|SIGPENDING)",
}


def reject_linux_paths(event, arguments):
    if event in ("open", "os.listdir", "os.scandir", "socket.bind"):
        path = arguments[event == "socket.bind"]
        if isinstance(path, str | bytes | os.PathLike) and re.match(r"/(proc|sys)(/|$)|\0", os.fsdecode(path)):
            raise FileNotFoundError(errno.ENOENT, os.strerror(errno.ENOENT), path)


def simulate():
    sysconfig.get_config_vars()  # The name of the module with these values contains the real platform.
    for module_name, pattern in sorted(LINUX_ONLY.items()):  # `socket` imports `selectors`, so it follows `select`.
        module = importlib.import_module(module_name)
        for name in filter(re.compile(pattern).fullmatch, dir(module)):
            delattr(module, name)
    if hasattr(os, "process_cpu_count"):
        os.process_cpu_count = os.cpu_count  # The Linux version calls sched_getaffinity.
    uname = os.uname_result(("Darwin", os.uname().nodename, "24.0.0", "", "arm64"))
    sys.platform, os.uname = "darwin", lambda: uname
    proxy_settings = {"exclude_simple": False}
    sys.modules["_scproxy"] = types.SimpleNamespace(_get_proxies=dict, _get_proxy_settings=lambda: proxy_settings)
    sys.addaudithook(reject_linux_paths)


if sys.platform == "linux":
    simulate()
