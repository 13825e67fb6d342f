"""Restarts a node with the addresses from the inventory."""

import time

from ansible.module_utils.basic import AnsibleModule
from ansible_collections.argosy.cluster.plugins.module_utils import node

DOCUMENTATION = """
module: address
short_description: Drain an Argosy node, or restart it with new addresses afterwards
description: The node keeps its identity and data. A record on the host lets an interrupted change resume.
author: The Argosy authors
options:
  step: {description: The step before or after Garage is restarted., type: str, choices: [drain, restart], required: true}
  addresses: {description: The keys to set in C(argosy.toml)., type: dict, default: {}}
  drain_timeout: {description: Seconds to wait for uploads and downloads., type: int, default: 600}
  drain_force: {description: Close the uploads and downloads that remain after that time., type: bool, default: false}
  balancer_delay: {description: Seconds that load balancers need to notice a ready node., type: int, default: 0}
  unit_overrides: {description: The text of a drop-in file for the systemd unit., type: str, default: ""}
"""

OPTIONS = {
    "step": {"choices": ["drain", "restart"], "required": True},
    "addresses": {"type": "dict", "default": {}},
    "drain_timeout": {"type": "int", "default": 600},
    "drain_force": {"type": "bool", "default": False},
    "balancer_delay": {"type": "int", "default": 0},
    "unit_overrides": {"default": ""},
}


def drain(params, name):
    with node.exclusive():
        status = node.status()
        # No client reaches a node that has lost its address.
        is_serving = bool(status and status["quorum"] and not node.is_stranded())
        record = node.record("address") or {"undrain": is_serving and not node.member(status, name)["drained"]}
        node.set_record("address", record)
    if is_serving and record["undrain"]:
        node.drain(name, params["drain_timeout"], params["drain_force"])


def restart(params, name):
    node.set_addresses(params["addresses"])
    node.start(params["unit_overrides"])
    node.wait_for_own_address()
    if node.record("address")["undrain"]:
        node.argosy("node", "undrain", name)
        time.sleep(params["balancer_delay"])
    node.set_record("address", None)


def change(module):
    if module.check_mode:
        return {"changed": True}
    name = node.identity()["name"]
    if module.params["step"] == "drain":
        drain(module.params, name)
    else:
        with node.exclusive():
            restart(module.params, name)
    return {"changed": True}


if __name__ == "__main__":
    node.run_module(AnsibleModule(OPTIONS, supports_check_mode=True), change)
