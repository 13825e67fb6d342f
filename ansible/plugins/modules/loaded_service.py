"""Keeps a systemd service running with its current configuration."""

import hashlib
from pathlib import Path

from ansible.module_utils.basic import AnsibleModule
from ansible_collections.argosy.cluster.plugins.module_utils import node

DOCUMENTATION = """
module: loaded_service
short_description: Enable and start a service, and reload it if its files have changed
description: Unlike a handler, this also reloads the service if an interrupted playbook changed the files.
author: The Argosy authors
options:
  name: {description: The systemd unit., type: str, required: true}
  files: {description: The files that the service reads., type: list, elements: path, required: true}
  startup_files: {description: The files whose changes need a restart., type: list, elements: path, default: []}
"""

OPTIONS = {
    "name": {"required": True},
    "files": {"type": "list", "elements": "path", "required": True},
    "startup_files": {"type": "list", "elements": "path", "default": []},
}


def digest_of(paths):
    texts = [node.read_file(Path(path)) for path in paths]
    return hashlib.sha256(repr(texts).encode()).hexdigest() if texts else None


def converge(module):
    name = module.params["name"]
    digest = digest_of(module.params["files"])
    startup_digest = digest_of(module.params["startup_files"])
    needs_restart = node.record(f"{name}-startup") != startup_digest
    is_up = all(node.run(["systemctl", verb, name], accept=None).returncode == 0 for verb in ("is-enabled", "is-active"))
    changed = not is_up or needs_restart or node.record(name) != digest
    if changed and not module.check_mode:
        node.run(["systemctl", "enable", name])
        node.run(["systemctl", "restart" if needs_restart else "reload-or-restart", name])
        node.set_record(f"{name}-startup", startup_digest)
        node.set_record(name, digest)
    return {"changed": changed}


if __name__ == "__main__":
    node.run_module(AnsibleModule(OPTIONS, supports_check_mode=True), converge)
