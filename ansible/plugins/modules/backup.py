"""Creates and verifies a backup."""

from pathlib import Path

from ansible.module_utils.basic import AnsibleModule
from ansible_collections.argosy.cluster.plugins.module_utils import node

DOCUMENTATION = """
module: backup
short_description: Create and verify a backup of an Argosy cluster
description: Runs on a member. The passphrase is never written to disk.
author: The Argosy authors
options:
  path: {description: The file to create or replace on the host., type: path, required: true}
  verify: {description: Only check a copy of a backup. It is deleted if it is unusable., type: bool, default: false}
  passphrase: {description: Encrypts the backup., type: str, required: true}
"""

OPTIONS = {
    "path": {"type": "path", "required": True},
    "verify": {"type": "bool", "default": False},
    "passphrase": {"required": True, "no_log": True},
}


def create(module):
    verb = "verify" if module.params["verify"] else "create"
    if not module.check_mode:
        command = ["backup", verb, module.params["path"], "--backup-passphrase-file", "-"]
        try:
            node.argosy(*command, stdin=module.params["passphrase"])
        except node.NodeError:
            Path(module.params["path"]).unlink(missing_ok=True)
            raise
    return {"changed": verb == "create"}


if __name__ == "__main__":
    node.run_module(AnsibleModule(OPTIONS, supports_check_mode=True), create)
