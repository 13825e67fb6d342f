"""Drains a node and removes it from the cluster."""

from ansible.module_utils.basic import AnsibleModule
from ansible_collections.argosy.cluster.plugins.module_utils import node

DOCUMENTATION = """
module: remove_member
short_description: Drain an Argosy node and remove it from the cluster
description: Runs on another member. A node that is unreachable is removed without draining.
author: The Argosy authors
options:
  name: {description: The node to remove., type: str, required: true}
  drain_timeout: {description: Seconds to wait for uploads and downloads., type: int, required: true}
  drain_force: {description: Close the uploads and downloads that remain after that time., type: bool, default: false}
"""

OPTIONS = {
    "name": {"required": True},
    "drain_timeout": {"type": "int", "required": True},
    "drain_force": {"type": "bool", "default": False},
}


def remove(module):
    name = module.params["name"]
    member = node.member(node.quorum_status(), name)
    if not member or module.check_mode:
        return {"changed": bool(member)}
    # Lets the next run tell this name from a misspelled one.
    node.set_record("removed", name)
    is_reachable = not member.get("unreachable")
    if is_reachable:
        node.drain(name, module.params["drain_timeout"], module.params["drain_force"])
    try:
        node.argosy("node", "remove", member["id"], "--yes")
    except node.NodeError:
        if is_reachable and not member["drained"]:
            node.argosy("node", "undrain", name, accept=None)
        raise
    return {"changed": True}


if __name__ == "__main__":
    node.run_module(AnsibleModule(OPTIONS, supports_check_mode=True), remove)
