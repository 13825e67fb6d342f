"""Creates, starts, recovers or deletes the node on a host."""

import json

from ansible.module_utils.basic import AnsibleModule
from ansible_collections.argosy.cluster.plugins.module_utils import node

DOCUMENTATION = """
module: node
short_description: Create, start, recover or delete the Argosy node on a host
description: Never restarts a running node, except to recover it. Discards the API token that C(argosy init) prints.
author: The Argosy authors
options:
  state:
    description: V(absent) deletes the node's keys and state, so remove the node from its cluster first.
    type: str
    choices: [started, recovered, absent]
    default: started
  create:
    description: How to create the node if the host has none.
    type: str
    choices: [init, join, restore]
  name: {description: The name of a new node., type: str}
  addresses: {description: The addresses for C(argosy.toml) of a new or recovered node., type: dict}
  learner: {description: Join without a vote., type: bool, default: false}
  token: {description: The join token., type: str}
  backup: {description: The backup file on the host., type: path}
  backup_name: {description: Identifies the backup while the restore is unfinished., type: str}
  passphrase: {description: The passphrase of the backup., type: str}
  unit_overrides: {description: The text of a drop-in file for the systemd unit., type: str, default: ""}
"""

RETURN = """
report: {description: The result of a restore or a recovery., type: list, elements: str, returned: always}
"""

OPTIONS = {
    "state": {"choices": ["started", "recovered", "absent"], "default": "started"},
    "create": {"choices": ["init", "join", "restore"]},
    "name": {},
    "addresses": {"type": "dict"},
    "learner": {"type": "bool", "default": False},
    "token": {"no_log": True},
    "backup": {"type": "path"},
    "backup_name": {},
    "passphrase": {"no_log": True},
    "unit_overrides": {"default": ""},
}


def save_report(result):
    """Keeps the result of a restore or a recovery until a playbook has shown it."""
    outcome = json.loads(result.stdout)
    if not outcome["changed"]:
        return
    if "backup" in outcome:
        lines = [f"Restored the backup of {outcome['backup']['created_at']}."]
    else:
        lines = [f"Recovered {outcome['node']} and removed {', '.join(outcome['removed'])}."]
    lines.append(f"Changes after revision {outcome['revision']} are lost, if there were any.")
    if outcome["last_change"]:
        lines.append(f"The last configuration change that is kept was made at {outcome['last_change']['at']}.")
    # Notes concern steps that the playbook takes.
    warnings = [line for line in result.stderr.splitlines() if not line.startswith("note:")]
    node.set_record("report", lines + warnings)


def create(params):
    """Creates the node, after deleting what an interrupted attempt left."""
    flags = [
        *("--name", params["name"]),
        *("--peer", params["addresses"]["peer_address"]),
        *("--admin", params["addresses"]["admin_address"]),
        *("--service-address", params["addresses"]["service_address"]),
    ]
    if node.CLUSTER.exists() and not node.record("incomplete"):
        raise node.NodeError(f"{node.CLUSTER} exists, but {node.CONFIG} does not")
    node.delete_node()
    node.set_record("incomplete", True)
    if params["create"] == "init":
        node.offline("init", *flags)
    elif params["create"] == "join":
        node.offline("join", *flags, "--token-stdin", *(["--learner"] * params["learner"]), stdin=params["token"])
    else:
        node.set_record("restore", params["backup_name"])
        command = ["backup", "restore", params["backup"], "--backup-passphrase-file", "-"]
        save_report(node.offline(*command, *flags, "--output", "json", stdin=params["passphrase"]))


def is_enabled():
    return node.run(["systemctl", "is-enabled", node.UNIT], accept=None).returncode == 0


def join_problem(is_learner):
    status = node.status()
    own = status and node.member(status, status["node"]["name"])
    if own and own.get("enforced") and (is_learner or own["voter"]):
        return None
    return "check that the nodes can reach each other's peer port"


def started(params):
    is_new = not node.identity()
    if is_new and not params["create"]:
        raise node.NodeError("this host has no node")
    if is_new:
        create(params)
    node.set_record("incomplete", None)
    if not is_enabled():
        node.run(["systemctl", "enable", "--no-reload", node.UNIT])
    if not node.main_pid():
        node.start(params["unit_overrides"])
    node.quorum_status()
    if is_new:
        node.wait_for("the node to catch up", lambda: join_problem(params["learner"]))


def recovered(params):
    node.run(["systemctl", "stop", node.UNIT])
    try:
        node.set_addresses(params["addresses"])
        save_report(node.offline("node", "recover", "--yes", "--output", "json"))
    finally:
        # If the recovery was refused, the node serves clients again as before.
        node.start(params["unit_overrides"])
    node.wait_for_own_address()


def absent(_params):
    if node.package_version() or node.main_pid():
        node.run(["systemctl", "disable", "--now", node.UNIT])
    node.delete_node()


def converge(module):
    state = module.params["state"]
    if state == "started":
        changed = not (node.identity() and node.main_pid() and is_enabled())
    else:
        changed = state == "recovered" or node.CONFIG.exists() or node.CLUSTER.exists()
    if module.check_mode:
        return {"changed": changed, "report": []}
    with node.exclusive():
        {"started": started, "recovered": recovered, "absent": absent}[state](module.params)
    return {"changed": changed, "report": node.record("report") or []}


if __name__ == "__main__":
    node.run_module(AnsibleModule(OPTIONS, supports_check_mode=True), converge)
