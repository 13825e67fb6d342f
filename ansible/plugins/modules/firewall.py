"""Keeps the nftables table `inet argosy` loaded."""

import ipaddress
import json
import os
import re
import socket
from pathlib import Path

from ansible.module_utils.basic import AnsibleModule
from ansible_collections.argosy.cluster.plugins.module_utils import nftables, node

DOCUMENTATION = """
module: firewall
short_description: Deny incoming traffic by default with nftables
description:
  - Replaces its own table atomically, and loads it at boot. Other tables and open connections are not affected.
  - Refuses rules that would block the SSH client that runs it. A node always admits the members of its cluster.
  - On a node, opens the ports of the services that the cluster has now.
author: The Argosy authors
options:
  rules: {description: The result of the filter C(argosy.cluster.firewall_rules)., type: dict, required: true}
"""

NFT = Path("/usr/sbin/nft")
RULES = Path("/etc/argosy-firewall.nft")
UNIT = "argosy-firewall.service"
HEADER = "# Managed by Ansible (role argosy.cluster.argosy). Changes to this file are overwritten.\n"
UNIT_FILES = {
    Path("/etc/systemd/system", UNIT): f"""{HEADER}
[Unit]
Description=Firewall for Argosy
ConditionPathExists={RULES}
DefaultDependencies=no
Wants=network-pre.target
Before=network-pre.target sysinit.target

[Service]
Type=oneshot
ExecStart={NFT} --file {RULES}

[Install]
WantedBy=sysinit.target
""",
    Path("/etc/systemd/system/nftables.service.d/argosy.conf"): f"""{HEADER}
# This service deletes all tables when it starts, reloads or stops.
[Service]
ExecStartPost=-{NFT} --file {RULES}
ExecReload=-{NFT} --file {RULES}
ExecStopPost=-{NFT} --file {RULES}
""",
}
SSHD = Path("/usr/sbin/sshd")


def resolve(source):
    """Returns the networks of an address, a network or a DNS name."""
    try:
        return [ipaddress.ip_network(source, strict=False)]
    except ValueError:
        pass
    try:
        return [ipaddress.ip_network(entry[4][0]) for entry in socket.getaddrinfo(source, None)]
    except (OSError, ValueError) as error:
        raise node.NodeError(f"the firewall was not changed: cannot resolve {source}: {error}") from error


def member_networks():
    """Yields the addresses that the cluster has for its members, which can differ from those in the inventory."""
    status = node.status() if node.CONFIG.exists() and node.PROGRAM.exists() else None
    for member in status["nodes"] if status else []:
        try:
            yield from resolve(member["peer_address"].rpartition(":")[0].strip("[]"))
        except node.NodeError:
            # The name of a lost machine must not prevent its replacement.
            continue


def ssh_connection():
    """Returns the client's address and the server's port, or None twice without SSH. sudo hides both from this process."""
    pid = os.getpid()
    while pid > 1:
        if found := re.search(rb"(?:^|\0)SSH_CONNECTION=([^ %]+)\S* \d+ \S+ (\d+)", Path(f"/proc/{pid}/environ").read_bytes()):
            return ipaddress.ip_address(found[1].decode()), int(found[2])
        pid = int(Path(f"/proc/{pid}/stat").read_bytes().rpartition(b")")[2].split()[1])
    return None, None


def ssh_ports(connection_port):
    """Returns the ports on which the SSH server is configured to listen, and that of this connection."""
    config = node.run([SSHD, "-T"], accept=None).stdout if SSHD.exists() else ""
    is_activated = node.run(["systemctl", "is-active", "ssh.socket"], accept=None).returncode == 0
    unit = node.run(["systemctl", "show", "--property=Listen", "ssh.socket"]).stdout if is_activated else ""
    ports = nftables.ssh_ports(config, unit)
    if connection_port:
        ports.add(connection_port)
    return ports or {22}


def service_ports():
    """Returns the ports of this node's services. A node that does not respond keeps those that it had."""
    name = node.setting(node.CONFIG, "name")
    if name and node.PROGRAM.exists():
        listed = node.argosy("service", "list", "--local", "--output", "json", accept=None)
        if listed.returncode == 0:
            return nftables.service_ports(json.loads(listed.stdout), name)
    return node.record("service_ports") or []


def loaded():
    return node.run([NFT, "list", "table", "inet", "argosy"], accept=None).stdout if NFT.exists() else ""


def converge(module):
    rules = module.params["rules"]
    sources = {name: [network for item in items for network in resolve(item)] for name, items in rules["sources"].items()}
    sources["nodes"] += member_networks()
    client, connection_port = ssh_connection()
    if client and not client.is_loopback and not any(client in network for network in sources["administrators"]):
        raise node.NodeError(f"the firewall was not changed: it would block SSH from {client}; add that address to argosy_admin_networks")

    before = node.read_file(RULES) or ""
    services = service_ports()
    text = HEADER + nftables.render(rules, sources, ssh_ports(connection_port), services)
    outdated = {path: wanted for path, wanted in {RULES: text, **UNIT_FILES}.items() if node.read_file(path) != wanted}
    is_enabled = node.run(["systemctl", "is-enabled", UNIT], accept=None).returncode == 0
    changed = bool(outdated) or not is_enabled or node.record("firewall") != [text, loaded()]
    if changed and not module.check_mode:
        if not NFT.exists():
            node.run(["apt-get", "update"])
            node.run(["apt-get", "install", "--yes", "--no-install-recommends", "--option=DPkg::Lock::Timeout=60", "nftables"])
        # Rules that the kernel rejects are not saved.
        node.run([NFT, "--file", "-"], stdin=text)
        for path, wanted in outdated.items():
            node.write_file(path, wanted)
        node.run(["systemctl", "enable", UNIT])
        node.set_record("service_ports", services)
        node.set_record("firewall", [text, loaded()])
    return {"changed": changed, "diff": {"before": before, "after": text}}


if __name__ == "__main__":
    node.run_module(AnsibleModule({"rules": {"type": "dict", "required": True}}, supports_check_mode=True), converge)
