"""Checks that a load balancer, a gateway or a Prometheus host does not serve a running cluster."""

import re
from pathlib import Path

from ansible.module_utils.basic import AnsibleModule
from ansible_collections.argosy.cluster.plugins.module_utils import network, node

DOCUMENTATION = """
module: unused_host
short_description: Check that a host does not serve a running cluster
description: Runs before a cluster is created, when any node that responds belongs to another one. Changes nothing.
author: The Argosy authors
"""

TCP_ESTABLISHED = "01"


def section(path, heading):
    """Returns the lines from a heading to the next empty line, in a file that this collection has written."""
    return (node.read_file(Path(path)) or "").partition(f"{heading}\n")[2].partition("\n\n")[0]


def admin_addresses():
    yield from re.findall(r"^ +server \S+ (\S+)", section("/etc/haproxy/haproxy.cfg", "backend ready"), re.MULTILINE)
    yield from re.findall(r'targets: \["(.+)"\]', section("/etc/prometheus/prometheus.yml", "job_name: argosy"))


def has_tunnel():
    settings = node.read_file(Path("/etc/default/argosy-gateway")) or ""
    if not (port := re.search(r"^ARGOSY_GATEWAY_LISTEN=.*:(\d+)$", settings, re.MULTILINE)):
        return False
    tables = [node.read_file(Path("/proc/net", name)) or "" for name in ("tcp", "tcp6")]
    sockets = [line.split() for table in tables for line in table.splitlines()]
    return any(fields[1].endswith(f":{int(port[1]):04X}") and fields[3] == TCP_ESTABLISHED for fields in sockets)


def check(_module):
    signs = [f"{address} responds" for address in admin_addresses() if not network.connect_error(address, is_listening=True)]
    if has_tunnel():
        signs.append("a node is connected to its gateway")
    if signs:
        raise node.NodeError(
            f"Nothing was changed: this host serves another cluster ({signs[0]}). To replace that cluster, power its nodes down; "
            "to make a copy, remove its load balancers, gateways and Prometheus hosts from the inventory"
        )
    return {"changed": False}


if __name__ == "__main__":
    node.run_module(AnsibleModule({}, supports_check_mode=True), check)
