"""Writes the settings of argosy-file-backup, once they are known to work."""

import json
import os
from pathlib import Path

from ansible.module_utils.basic import AnsibleModule
from ansible_collections.argosy.cluster.plugins.module_utils import node

DOCUMENTATION = """
module: file_backup_settings
short_description: Write the settings of the backup of the files
description: Keeps the present settings unless the new ones open the repository. Only root can read them.
author: The Argosy authors
options:
  repository: {description: The restic repository., type: str, required: true}
  environment: {description: Environment variables for restic as a JSON object., type: json, required: true}
  passphrase: {description: Encrypts the repository and the configuration backup., type: str, required: true}
  interval_hours: {description: Hours between two backups., type: int, required: true}
  keep_days: {description: Days for which a backup is kept., type: int, required: true}
  exclude: {description: Storages to leave out., type: list, elements: str, required: true}
  create: {description: Create the repository if it does not exist., type: bool, required: true}
"""

OPTIONS = {
    # A URL can contain a password.
    "repository": {"required": True, "no_log": True},
    "environment": {"type": "json", "required": True, "no_log": True},
    "passphrase": {"required": True, "no_log": True},
    "interval_hours": {"type": "int", "required": True},
    "keep_days": {"type": "int", "required": True},
    "exclude": {"type": "list", "elements": "str", "required": True},
    "create": {"type": "bool", "required": True},
}
PROGRAM = "/usr/local/sbin/argosy-file-backup"
SETTINGS = Path("/etc/argosy-file-backup.json")


def converge(module):
    settings = {**module.params, "environment": json.loads(module.params["environment"])}
    command = "init" if settings.pop("create") else "list"
    text = json.dumps(settings, indent=2, sort_keys=True) + "\n"
    changed = node.read_file(SETTINGS) != text
    if changed and not module.check_mode:
        node.run([PROGRAM, "--settings", "/dev/stdin", command], stdin=text)
        os.umask(0o077)
        node.write_file(SETTINGS, text)
    return {"changed": changed}


if __name__ == "__main__":
    node.run_module(AnsibleModule(OPTIONS, supports_check_mode=True), converge)
