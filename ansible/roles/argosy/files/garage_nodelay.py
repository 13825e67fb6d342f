"""Sets TCP_NODELAY on the sockets of the process with the given ID, until it exits. See garage-nodelay.service.

Managed by Ansible (role argosy.cluster.argosy).
"""

import contextlib
import ctypes
import errno
import os
import select
import socket
import sys

# The number is the same on x86-64 and ARM64.
SYS_PIDFD_GETFD = 438
# An accepted connection inherits the option from its listener. An outgoing one lacks it for up to this many seconds.
INTERVAL = 1

LIBC = ctypes.CDLL(None, use_errno=True)


def socket_descriptors(pid):
    for name in os.listdir(f"/proc/{pid}/fd"):
        with contextlib.suppress(FileNotFoundError):
            if os.readlink(f"/proc/{pid}/fd/{name}").startswith("socket:"):
                yield int(name)


def set_nodelay(pidfd, descriptor):
    copy = LIBC.syscall(SYS_PIDFD_GETFD, pidfd, descriptor, 0)
    if copy < 0:
        code = ctypes.get_errno()
        if code == errno.EBADF:
            return
        raise OSError(code, os.strerror(code))
    enabled = ctypes.c_int(1)
    # This fails without an effect for anything but a TCP socket.
    LIBC.setsockopt(copy, socket.IPPROTO_TCP, socket.TCP_NODELAY, ctypes.byref(enabled), ctypes.sizeof(enabled))
    os.close(copy)


def main(pid):
    pidfd = os.pidfd_open(pid)
    while not select.select([pidfd], [], [], INTERVAL)[0]:
        for descriptor in socket_descriptors(pid):
            set_nodelay(pidfd, descriptor)


if __name__ == "__main__":
    try:
        main(int(sys.argv[1]))
    except OSError as error:
        sys.exit(f"cannot set TCP_NODELAY on Garage's sockets: {error}")
