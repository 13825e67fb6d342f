"""Applies configuration objects."""

import json

from ansible.module_utils.basic import AnsibleModule
from ansible_collections.argosy.cluster.plugins.module_utils import node

DOCUMENTATION = """
module: objects
short_description: Create or update Argosy objects in one change
description: Runs C(argosy apply) on a member, which changes only what has changed in the list since the last run.
author: The Argosy authors
options:
  objects:
    description: A list of objects with C(kind), C(name) and C(spec).
    type: json
    required: true
  source: {description: The name under which the cluster remembers the list., type: str, default: ansible}
  adopt_files: {description: Give users the files that their new folders already have., type: bool, default: false}
  force_conflicts: {description: Use the listed value where it conflicts with another change., type: bool, default: false}
  overwrite: {description: Undo all other changes to the listed objects., type: bool, default: false}
"""

RETURN = """
changes: {description: The objects that were created or updated., type: list, elements: str, returned: always}
findings: {description: The effects that the fields do not show., type: list, elements: dict, returned: always}
"""

# As one string, the objects are hidden without hiding every name in the messages too.
OPTIONS = {
    "objects": {"type": "json", "required": True, "no_log": True},
    "source": {"type": "str", "default": "ansible"},
    "adopt_files": {"type": "bool", "default": False},
    "force_conflicts": {"type": "bool", "default": False},
    "overwrite": {"type": "bool", "default": False},
}

# Seconds to wait until every node enforces the change.
ENFORCEMENT_TIMEOUT = 30
# The exit code of `argosy apply` for a conflict.
CONFLICT = 3


def run(module, *arguments):
    """Runs `argosy apply` and returns its output."""
    flags = [f"--{name.replace('_', '-')}" for name in ("adopt_files", "force_conflicts", "overwrite") if module.params[name]]
    command = ["apply", "--file", "-", "--source", module.params["source"], *flags, *arguments]
    result = node.argosy(*command, stdin=module.params["objects"], accept=(0, CONFLICT))
    if result.returncode == CONFLICT:
        advice = "In a playbook, the file is argosy_objects, and --force-conflicts is `-e argosy_force_conflicts=true`."
        raise node.NodeError(f"{result.stderr.strip()}\n{advice}")
    return result.stdout


def apply(module):
    for index, item in enumerate(json.loads(module.params["objects"])):
        if not (isinstance(item, dict) and {"kind", "name"} <= item.keys() and isinstance(item.get("spec"), dict)):
            raise node.NodeError(f"object {index + 1} needs `kind`, `name` and `spec`")
    planned = json.loads(run(module, "--dry-run", "--output", "json"))
    changes = [change for change in planned["plan"]["changes"] if change["action"] != "unchanged"]
    findings = planned["plan"].get("findings", [])
    diff = {"prepared": run(module, "--dry-run") if changes else ""}
    for warning in planned.get("warnings", []):
        module.warn(warning)
    for finding in findings:
        if finding["severity"] != "notice":
            module.warn(finding["text"])
    if changes and not module.check_mode:
        run(module, "--wait", "--wait-timeout", ENFORCEMENT_TIMEOUT)
    elif not module.check_mode:
        # The cluster must also remember a list that has caught up with a change in the console.
        run(module)
    summary = [f"{change['action']} {change['kind']} {change['name']}" for change in changes]
    return {"changed": bool(changes), "changes": summary, "findings": findings, "diff": diff}


if __name__ == "__main__":
    node.run_module(AnsibleModule(OPTIONS, supports_check_mode=True), apply)
