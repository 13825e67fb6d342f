"""Reports the state of the node on a host."""

import contextlib
import os

from ansible.module_utils.basic import AnsibleModule
from ansible_collections.argosy.cluster.plugins.module_utils import garage, network, node

DOCUMENTATION = """
module: node_info
short_description: Report the state of the Argosy node on a host
description: Works on a host without the package. The result contains no secrets.
author: The Argosy authors
options:
  unit_overrides:
    description: The drop-in file that the systemd unit should have.
    type: str
    default: ""
  inventory:
    description: The variables with the host's addresses and ports, without the prefix C(argosy_).
    type: dict
    required: true
  garage_zone:
    description: The zone of the host, if it should run Garage.
    type: str
"""

RETURN = """
version: {description: The version of the installed package., type: str, returned: always}
node: {description: "The name, ID and cluster of the host's node.", type: dict, returned: always}
running: {description: Whether the node is running., type: bool, returned: always}
needs_restart: {description: Whether the node runs with an old program or drop-in file., type: bool, returned: always}
status: {description: The output of C(argosy status)., type: dict, returned: always}
upgrade: {description: The record of an unfinished upgrade., type: dict, returned: always}
garage: {description: The state of Garage., type: dict, returned: with garage_zone}
addresses: {description: The addresses that C(argosy.toml) should have., type: dict, returned: always}
foreign: {description: The addresses in the inventory that the machine lacks., type: list, returned: always}
moved: {description: Whether the node has other addresses or an unfinished change of them., type: bool, returned: always}
stranded: {description: Whether the machine has lost the node's peer address., type: bool, returned: always}
removed: {description: The last node that a playbook removed through this one., type: str, returned: always}
report: {description: The result of a restore or a recovery that was not shown yet., type: list, returned: always}
restore: {description: The backup of an unfinished restore., type: str, returned: always}
"""

OPTIONS = {
    "unit_overrides": {"type": "str", "default": ""},
    "inventory": {"type": "dict", "required": True},
    "garage_zone": {"type": "str"},
}


def runs_old_program(pid):
    try:
        return not os.path.samefile(f"/proc/{pid}/exe", node.PROGRAM)
    except FileNotFoundError:
        return True


def address_state(params, has_node):
    inventory = params["inventory"]
    wanted = {
        "peer_address": network.endpoint(inventory["peer_host"], inventory["peer_port"]),
        "admin_address": network.endpoint(inventory["address"], inventory["admin_port"]),
        "service_address": network.normalize(inventory["service_address"]),
    }
    names = ["address", "service_address"] + (["garage_address"] if params["garage_zone"] else [])
    foreign = [name for name in names if not (network.ip(inventory[name]) and network.is_own(inventory[name]))]
    # Behind NAT, the peer address is not the machine's.
    listen = has_node and node.setting(node.CONFIG, "peer_listen")
    if not listen and not network.is_own(inventory["peer_host"]):
        foreign.append("peer_host")
    foreign = [f"{inventory[name]} (argosy_{name})" for name in foreign]
    if listen and node.is_stranded():
        foreign.append(f"{listen} (peer_listen in {node.CONFIG})")
    differs = any(node.setting(node.CONFIG, key) != value for key, value in wanted.items())
    return {
        "addresses": wanted,
        "foreign": foreign,
        "moved": has_node and (differs or bool(node.record("address"))),
        "stranded": has_node and node.is_stranded(),
    }


def inspect(module):
    # Waits for a change that an interrupted playbook has started.
    with node.exclusive() if node.LOCK.exists() else contextlib.nullcontext():
        return state(module)


def state(module):
    identity = node.identity()
    if not identity and node.CLUSTER.exists() and not node.record("incomplete"):
        raise node.NodeError(f"{node.CONFIG} is missing; restore it, or delete {node.CLUSTER} if it is not needed")
    pid = node.main_pid() if identity else 0
    has_old_unit = (node.read_file(node.DROP_IN) or "") != module.params["unit_overrides"]
    status = node.status() if pid else None
    zone = module.params["garage_zone"]
    garage_address = network.endpoint(module.params["inventory"]["garage_address"], garage.RPC_PORT)
    return {
        **address_state(module.params, has_node=bool(identity)),
        "removed": node.record("removed"),
        "report": node.record("report") or [],
        "version": node.package_version(),
        "node": identity,
        "running": bool(pid),
        "needs_restart": bool(pid) and (has_old_unit or runs_old_program(pid)),
        "status": status and {key: status[key] for key in ("state", "quorum", "leader", "nodes", "problems")},
        "upgrade": identity and node.record("upgrade"),
        "garage": zone and {"zone": zone, **garage.state(argosy_responds=bool(status), address=garage_address)},
        "restore": identity and node.record("restore"),
    }


if __name__ == "__main__":
    node.run_module(AnsibleModule(OPTIONS, supports_check_mode=True), inspect)
