"""Creates, starts, recovers or deletes the node on a host."""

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
  address: {description: The IP address of the admin API., type: str}
  admin_port: {description: The port of the admin API., type: int}
  peer_host: {description: The IP address or DNS name at which other nodes reach this one., type: str}
  peer_port: {description: The port for other nodes., type: int}
  service_address: {description: The IP address that services listen on., type: str}
  learner: {description: Join without a vote., type: bool, default: false}
  token: {description: The join token., type: str}
  backup: {description: The backup file on the host., type: path}
  backup_name: {description: Identifies the backup while the restore is unfinished., type: str}
  passphrase: {description: The passphrase of the backup., type: str}
  unit_overrides: {description: The text of a drop-in file for the systemd unit., type: str, default: ""}
"""

RETURN = """
report: {description: What a restore or a recovery printed., type: list, elements: str, returned: always}
"""

OPTIONS = {
    "state": {"choices": ["started", "recovered", "absent"], "default": "started"},
    "create": {"choices": ["init", "join", "restore"]},
    "name": {},
    "address": {},
    "admin_port": {"type": "int"},
    "peer_host": {},
    "peer_port": {"type": "int"},
    "service_address": {},
    "learner": {"type": "bool", "default": False},
    "token": {"no_log": True},
    "backup": {"type": "path"},
    "backup_name": {},
    "passphrase": {"no_log": True},
    "unit_overrides": {"default": ""},
}


def endpoint(host, port):
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


def create(params):
    """Creates the node, after deleting what an interrupted attempt left. Returns the report of a restore."""
    flags = [
        *("--name", params["name"]),
        *("--peer", endpoint(params["peer_host"], params["peer_port"])),
        *("--admin", endpoint(params["address"], params["admin_port"])),
        *("--service-address", params["service_address"]),
    ]
    if node.CLUSTER.exists() and not node.record("incomplete"):
        raise node.NodeError(f"{node.CLUSTER} exists, but {node.CONFIG} does not")
    node.delete_node()
    node.set_record("incomplete", True)
    report = ""
    if params["create"] == "init":
        node.offline("init", *flags)
    elif params["create"] == "join":
        node.offline("join", *flags, "--token-stdin", *(["--learner"] * params["learner"]), stdin=params["token"])
    else:
        node.set_record("restore", params["backup_name"])
        command = ["backup", "restore", params["backup"], "--backup-passphrase-file", "-"]
        report = node.offline(*command, *flags, stdin=params["passphrase"]).stdout
    return report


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
    report = create(params) if is_new else ""
    node.set_record("incomplete", None)
    if not is_enabled():
        node.run(["systemctl", "enable", "--no-reload", node.UNIT])
    if not node.main_pid():
        node.start(params["unit_overrides"])
    node.quorum_status()
    if is_new:
        node.wait_for("the node to catch up", lambda: join_problem(params["learner"]))
    return report


def recovered(params):
    node.run(["systemctl", "stop", node.UNIT])
    try:
        report = node.offline("node", "recover", "--yes").stdout
    finally:
        # If the recovery was refused, the node serves clients again as before.
        node.start(params["unit_overrides"])
    node.quorum_status()
    return report


def absent(_params):
    if node.package_version():
        node.run(["systemctl", "disable", "--now", node.UNIT])
    node.delete_node()
    return ""


def converge(module):
    state = module.params["state"]
    if state == "started":
        changed = not (node.identity() and node.main_pid() and is_enabled())
    else:
        changed = state == "recovered" or node.CONFIG.exists() or node.CLUSTER.exists()
    if module.check_mode:
        return {"changed": changed, "report": []}
    with node.exclusive():
        report = {"started": started, "recovered": recovered, "absent": absent}[state](module.params)
    return {"changed": changed, "report": report.splitlines()}


if __name__ == "__main__":
    node.run_module(AnsibleModule(OPTIONS, supports_check_mode=True), converge)
