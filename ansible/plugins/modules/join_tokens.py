"""Creates join tokens."""

from ansible.module_utils.basic import AnsibleModule
from ansible_collections.argosy.cluster.plugins.module_utils import node

DOCUMENTATION = """
module: join_tokens
short_description: Create join tokens for new Argosy nodes
description:
  - Runs on a member. The result is secret, so set C(no_log).
  - Removes an unreachable learner with one of the names, which is what an interrupted join leaves.
author: The Argosy authors
options:
  names: {description: The names of the new nodes., type: list, elements: str, required: true}
"""

RETURN = """
tokens: {description: A token for each name. It is valid for 15 minutes., type: dict, returned: success}
"""


def issue(module):
    status = node.quorum_status()
    tokens = {}
    for name in module.params["names"]:
        existing = node.member(status, name)
        if existing and (existing["voter"] or not existing.get("unreachable")):
            raise node.NodeError(f"{name} is a member, but its host has no node; use the replace_node playbook")
        if existing:
            node.argosy("node", "remove", existing["id"], "--yes")
        tokens[name] = node.query("node", "join-token", "create", "--ttl", "15m")["token"]
    return {"changed": True, "tokens": tokens}


if __name__ == "__main__":
    node.run_module(AnsibleModule({"names": {"type": "list", "elements": "str", "required": True}}), issue)
