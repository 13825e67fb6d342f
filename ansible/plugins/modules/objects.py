"""Applies configuration objects."""

import json

from ansible.module_utils.basic import AnsibleModule
from ansible_collections.argosy.cluster.plugins.module_utils import node

DOCUMENTATION = """
module: objects
short_description: Create or update Argosy objects in one change
description: Runs C(argosy apply) on a member, unless nothing would change.
author: The Argosy authors
options:
  objects:
    description: A list of objects with C(kind), C(name) and C(spec).
    type: json
    required: true
  update_secrets:
    description:
      - Also set the passwords and other secrets of existing objects.
      - They cannot be compared with the stored ones, so this always reports a change.
    type: bool
    default: false
"""

RETURN = """
changes: {description: The objects that were created or updated., type: list, elements: str, returned: always}
consequences: {description: What changes for partners and transfers., type: list, elements: dict, returned: always}
"""

# As one string, the objects are hidden without hiding every name in the messages too.
OPTIONS = {
    "objects": {"type": "json", "required": True, "no_log": True},
    "update_secrets": {"type": "bool", "default": False, "no_log": False},
}

# Seconds to wait until every node enforces the change.
ENFORCEMENT_TIMEOUT = 30


def stored(kind, field, objects):
    """Yields the wanted and the stored spec of each existing object of one kind that sets `field`."""
    wanted = {item["name"]: item["spec"] for item in objects if item["kind"] == kind and item["spec"].get(field)}
    for item in node.query(kind, "list") if wanted else []:
        if item["name"] in wanted:
            yield wanted[item["name"]], item["spec"]


def keep_passwords(objects):
    for kind in ("account", "administrator"):
        for spec, current in stored(kind, "password", objects):
            if current["password_set"]:
                del spec["password"]


def plan(objects):
    """Returns the planned change of each object that would change, by kind and name, and the consequences."""
    planned = node.query("apply", "--file", "-", "--dry-run", stdin=json.dumps(objects))["plan"]

    def is_real(change):
        # Importing the same key again changes only the time of the import.
        fields = [field["field"] for field in change.get("fields", [])]
        return change["action"] != "unchanged" and (fields != ["spec.created_at"] or change.get("secrets_changed"))

    changes = {(change["kind"], change["name"]): change for change in planned["changes"] if is_real(change)}
    return changes, planned.get("consequences", [])


def keep_other_secrets(objects, changes):
    """Omits the secrets that are encrypted again on every change. Returns whether there were any."""
    found = False
    for item in objects:
        change = changes.get((item["kind"], item["name"]), {})
        if change.get("action") == "update":
            # The server does compare hashes, and private keys other than that of a storage.
            compared = {"password", "secret_hash"} | (set() if item["kind"] == "storage" else {"private_key"})
            for field in set(change.get("secrets_changed", [])) - compared:
                parent, _, name = field.rpartition(".")
                fields = (item["spec"].get(parent) or {}) if parent else item["spec"]
                if fields.get(name):
                    del fields[name]
                    found = True
    return found


def apply(module):
    objects = json.loads(module.params["objects"])
    for index, item in enumerate(objects):
        if not (isinstance(item, dict) and {"kind", "name"} <= item.keys() and isinstance(item.get("spec"), dict)):
            raise node.NodeError(f"object {index + 1} needs `kind`, `name` and `spec`")
    keeps_secrets = not module.params["update_secrets"]
    if keeps_secrets:
        keep_passwords(objects)
    changes, consequences = plan(objects)
    if keeps_secrets and keep_other_secrets(objects, changes):
        changes, consequences = plan(objects)
    if changes and not module.check_mode:
        changed = json.dumps([item for item in objects if (item["kind"], item["name"]) in changes])
        node.argosy("apply", "--file", "-", "--wait", "--wait-timeout", ENFORCEMENT_TIMEOUT, stdin=changed)
    summary = [f"{change['action']} {kind} {name}" for (kind, name), change in changes.items()]
    for consequence in consequences:
        if module.check_mode and consequence["breaks"]:
            module.warn(consequence["text"])
    diff = {"prepared": "\n".join([consequence["text"] for consequence in consequences] + summary)}
    return {"changed": bool(changes), "changes": summary, "consequences": consequences, "diff": diff}


if __name__ == "__main__":
    node.run_module(AnsibleModule(OPTIONS, supports_check_mode=True), apply)
