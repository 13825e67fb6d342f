"""Loads the playbook's firewall in a new network namespace, and sends packets to it from a second one. Needs root and nftables."""

import contextlib
import ctypes
import ipaddress
import os
import runpy
import select
import socket
import subprocess
from pathlib import Path

PLUGINS = Path(__file__).resolve().parents[2] / "ansible/plugins"
firewall_rules = runpy.run_path(str(PLUGINS / "filter/firewall_rules.py"))["firewall_rules"]
nftables = runpy.run_path(str(PLUGINS / "module_utils/nftables.py"))

LIBC = ctypes.CDLL(None, use_errno=True)
CLONE_NEWNET = 0x40000000
VRRP = 112
# In seconds. Only detects a hang.
TIMEOUT = 20

# The last part of each address. The network of the administrators includes the load balancer.
HOST = 1
SOURCES = {"node": 2, "monitor": 3, "partner": 4, "administrator": 16, "balancer": 17}
ADMIN_NETWORKS = ["10.0.0.16/30", "fd00::16/127"]
EVERYBODY = " ".join(SOURCES)
SSH = "administrator balancer"
INTERNAL = "node monitor administrator"
# Is open on every host.
MARKER_PORT = 51820

SERVICES = [
    {"spec": {"type": kind, "port": port, "nodes": nodes, "ftp": {"passive_ports": "50000-50999"}}}
    for kind, port, nodes in [
        ("sftp", 2022, {"other": {"port": 2023}}),
        ("https", 443, {"host": {"port": 444, "passive_ports": None}}),
        ("ftps", 21, {"host": {"port": None, "passive_ports": "50100-50199"}}),
        # On another address than the SSH server and the admin API.
        ("sftp", 22, {}),
        ("https", 8443, {}),
    ]
]
# Who reaches each port of a host in each group.
EXPECTED = {
    "argosy": {
        "22": SSH, "2200": SSH, "2201": SSH,
        "7400": "node", "3900": "node", "3901": "node", "3903": INTERNAL, "8443": INTERNAL, "8444": f"{INTERNAL} balancer",
        "2022": EVERYBODY, "444": EVERYBODY, "21": EVERYBODY, "50199": EVERYBODY, "2023": "", "443": "", "50000": "",
        "8085": EVERYBODY, "10050": INTERNAL, "161/udp": INTERNAL, "9100": "monitor administrator",
        "161": "", "5432": "", "111/udp": "", "2022/udp": "", "8443/udp": "", "vrrp": "",
    },
    "argosy_haproxy": {"22": SSH, "2022": EVERYBODY, "5432": SSH, "111/udp": "", "vrrp": EVERYBODY},
    "argosy_gateway": {"22": SSH, "2022": EVERYBODY, "7500": f"{INTERNAL} balancer", "111/udp": "", "vrrp": EVERYBODY},
}


def run(*command, **options):
    subprocess.run(command, check=True, text=True, **options)


def addresses(number):
    return {socket.AF_INET: f"10.0.0.{number}", socket.AF_INET6: f"fd00::{number}"}


def new_namespace():
    assert LIBC.unshare(CLONE_NEWNET) == 0, os.strerror(ctypes.get_errno())
    return os.open("/proc/self/ns/net", os.O_RDONLY)


def enter(namespace):
    assert LIBC.setns(namespace, CLONE_NEWNET) == 0, os.strerror(ctypes.get_errno())


def configure(namespace, numbers):
    enter(namespace)
    run("ip", "link", "set", "lo", "up")
    run("ip", "link", "set", "eth0", "up")
    for number in numbers:
        run("ip", "address", "add", f"10.0.0.{number}/24", "dev", "eth0")
        run("ip", "address", "add", f"fd00::{number}/64", "dev", "eth0", "nodad")


def bound(namespace, family, kind, number, port=0):
    enter(namespace)
    result = socket.socket(family, kind, VRRP if kind == socket.SOCK_RAW else 0)
    result.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    result.settimeout(TIMEOUT)
    result.bind((addresses(number)[family], port))
    return result


def load(group):
    groups = {"argosy": ["node"], "argosy_haproxy": ["balancer"], "argosy_prometheus": ["monitor"], "argosy_gateway": []}
    groups[group].append("host")
    hostvars = {}
    for name, number in {**SOURCES, "host": HOST}.items():
        hostvars[name] = {"ansible_host": f"10.0.0.{number}", "argosy_source_addresses": [f"fd00::{number}"]}
    hostvars["host"].update(
        argosy_admin_networks=ADMIN_NETWORKS,
        argosy_public_ports=["8080-8089", f"{MARKER_PORT}/udp"],
        argosy_internal_ports=[10050, "161/udp"],
    )

    rules = firewall_rules("host", groups, hostvars)
    sources = {name: list(map(ipaddress.ip_network, items)) for name, items in rules["sources"].items()}
    ssh = nftables["ssh_ports"]("port 22\nlistenaddress [::]:22\nlistenaddress 10.0.0.1:2200\n", "Listen=[::]:2201 (Stream)\n")
    services = nftables["service_ports"](SERVICES, "host") if group == "argosy" else []
    enter(INSIDE)
    run("nft", "--file", "-", input=nftables["render"](rules, sources, ssh, services))


def connects(family, source, port):
    with bound(INSIDE, family, socket.SOCK_STREAM, HOST, port) as server, bound(OUTSIDE, family, socket.SOCK_STREAM, source) as client:
        server.listen()
        with contextlib.suppress(ConnectionRefusedError):
            client.connect(server.getsockname())
            return True
    return False


def delivers(client, server):
    """Sends a datagram and then a second one to an open port. If only the second arrives, the first was dropped."""
    with bound(INSIDE, server.family, socket.SOCK_DGRAM, HOST, MARKER_PORT) as marker:
        with bound(OUTSIDE, server.family, socket.SOCK_DGRAM, SOURCES["partner"]) as sender:
            host, port = server.getsockname()[:2]
            client.sendto(b"test", (host, 0 if server.type == socket.SOCK_RAW else port))
            sender.sendto(b"marker", marker.getsockname())
            marker.recv(100)
    return bool(select.select([server], [], [], 0)[0])


def reaches(family, source, target, source_port=0):
    if target.isdigit():
        return connects(family, source, int(target))
    kind = socket.SOCK_RAW if target == "vrrp" else socket.SOCK_DGRAM
    port = 0 if target == "vrrp" else int(target.removesuffix("/udp"))
    with bound(INSIDE, family, kind, HOST, port) as server, bound(OUTSIDE, family, kind, source, source_port) as client:
        return delivers(client, server)


def check_replies(family):
    with bound(INSIDE, family, socket.SOCK_DGRAM, HOST) as resolver, bound(OUTSIDE, family, socket.SOCK_DGRAM, SOURCES["partner"], 53) as dns:
        assert not delivers(dns, resolver), "the source port of a server opens the firewall"
        resolver.sendto(b"query", dns.getsockname())
        dns.recv(100)
        assert delivers(dns, resolver)


# On one processor, packets arrive in the order in which they were sent.
os.sched_setaffinity(0, {min(os.sched_getaffinity(0))})
INSIDE = new_namespace()
OUTSIDE = new_namespace()
run("ip", "link", "add", "eth0", "type", "veth", "peer", "name", "eth0", "netns", f"/proc/self/fd/{INSIDE}", pass_fds=[INSIDE])
configure(INSIDE, [HOST])
configure(OUTSIDE, SOURCES.values())

# A connection from before the first rules continues, although its port is then closed.
with bound(INSIDE, socket.AF_INET, socket.SOCK_STREAM, HOST, 6000) as listener:
    listener.listen()
    with bound(OUTSIDE, socket.AF_INET, socket.SOCK_STREAM, SOURCES["partner"]) as early:
        early.connect(listener.getsockname())
        accepted = listener.accept()[0]
        accepted.settimeout(TIMEOUT)
        load("argosy")
        early.send(b"x")
        assert accepted.recv(1) == b"x"

for group, targets in EXPECTED.items():
    load(group)
    for family in addresses(HOST):
        for target, expected in targets.items():
            found = {name for name, number in SOURCES.items() if reaches(family, number, target)}
            assert found == set(expected.split()), f"{found} reach {target} of {group} over {family.name}"
        check_replies(family)
    assert reaches(socket.AF_INET, SOURCES["partner"], "68/udp", source_port=67), "DHCP is blocked"

try:
    firewall_rules("node", {"argosy": ["node"], "argosy_haproxy": ["balancer"], "argosy_prometheus": ["balancer"]}, {})
    raise AssertionError("Prometheus may run on a load balancer")
except ValueError:
    pass
