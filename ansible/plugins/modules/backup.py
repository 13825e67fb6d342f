"""Creates and verifies a backup."""

from ansible.module_utils.basic import AnsibleModule
from ansible_collections.argosy.cluster.plugins.module_utils import node

DOCUMENTATION = """
module: backup
short_description: Create and verify a backup of an Argosy cluster
description: Runs on a member. The passphrase is never written to disk.
author: The Argosy authors
options:
  path: {description: The file to create or replace on the host., type: path, required: true}
  passphrase: {description: Encrypts the backup., type: str, required: true}
"""

OPTIONS = {"path": {"type": "path", "required": True}, "passphrase": {"required": True, "no_log": True}}


def create(module):
    if not module.check_mode:
        command = ["backup", "create", module.params["path"], "--backup-passphrase-file", "-"]
        node.argosy(*command, stdin=module.params["passphrase"])
    return {"changed": True}


if __name__ == "__main__":
    node.run_module(AnsibleModule(OPTIONS, supports_check_mode=True), create)
