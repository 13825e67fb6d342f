"""Reports the state of the node on a host."""

import contextlib
import os

from ansible.module_utils.basic import AnsibleModule
from ansible_collections.argosy.cluster.plugins.module_utils import garage, node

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
restore: {description: The backup of an unfinished restore., type: str, returned: always}
"""


def runs_old_program(pid):
    try:
        return not os.path.samefile(f"/proc/{pid}/exe", node.PROGRAM)
    except FileNotFoundError:
        return True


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
    return {
        "version": node.package_version(),
        "node": identity,
        "running": bool(pid),
        "needs_restart": bool(pid) and (has_old_unit or runs_old_program(pid)),
        "status": status and {key: status[key] for key in ("state", "quorum", "leader", "nodes", "problems")},
        "upgrade": identity and node.record("upgrade"),
        "garage": zone and {"zone": zone, **garage.state(argosy_responds=bool(status))},
        "restore": identity and node.record("restore"),
    }


if __name__ == "__main__":
    OPTIONS = {"unit_overrides": {"type": "str", "default": ""}, "garage_zone": {"type": "str"}}
    node.run_module(AnsibleModule(OPTIONS, supports_check_mode=True), inspect)
