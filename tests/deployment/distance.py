"""Puts each machine at its own site: packets between machines pass through a TUN device that delays them."""

import fcntl
import heapq
import os
import select
import struct
import subprocess
import sys
import time
from pathlib import Path

from machines import GATEWAY, Site, run

TUNSETIFF, IFF_TUN, IFF_NO_PI = 0x400454CA, 0x1, 0x1000


def delay(source, destination):
    """Returns the seconds from one machine to another: 25 ms between the first two, and a little more for others.

    Garage reads from its nearest peer, so losing the machine with the lowest number is the worst case.
    """
    return 0.019 + 0.002 * (source + destination)


class DistantSites(Site):
    """The machines share no storage. Clients and Ansible reach each of them without a delay."""

    def create(self, client_addresses):
        super().create(client_addresses)
        setup = ["tuntap add wan mode tun", "link set wan up txqueuelen 20000"]
        run("ip", "-batch", "-", input="\n".join([*setup, "rule add iif site table 1", "route add default dev wan table 1"]))
        for name, value in {"ip_forward": "1", "conf/all/rp_filter": "0", "conf/wan/rp_filter": "0"}.items():
            Path("/proc/sys/net/ipv4", name).write_text(value)
        subprocess.Popen(["nice", "-n", "-10", sys.executable, "-B", __file__])

    def attach(self, machine):
        run("ip", "-netns", machine.name, "route", "add", "10.0.0.0/29", "via", GATEWAY)
        # With a permanent entry, no ICMP error tells the others that the machine is gone.
        run("ip", "neighbour", "replace", machine.address, "lladdr", f"02:00:00:00:00:{machine.number:02x}", "dev", "site")
        return []

    def cut_off(self, machine):
        run("ip", "link", "set", machine.name, "nomaster")

    def reconnect(self, machine):
        run("ip", "link", "set", machine.name, "master", "site")


def relay():
    device, packets = os.open("/dev/net/tun", os.O_RDWR), []
    fcntl.ioctl(device, TUNSETIFF, struct.pack("16sH22x", b"wan", IFF_TUN | IFF_NO_PI))
    while True:
        if select.select([device], [], [], max(0, packets[0][0] - time.monotonic()) if packets else None)[0]:
            packet = os.read(device, 2048)
            # These are the last bytes of the two addresses in an IPv4 header.
            heapq.heappush(packets, (time.monotonic() + delay(packet[15], packet[19]), packet))
        while packets and packets[0][0] <= time.monotonic():
            os.write(device, heapq.heappop(packets)[1])


if __name__ == "__main__":
    relay()
