"""Takes a node out of service before its package is replaced, and returns it to service afterwards."""

import time

from ansible.module_utils.basic import AnsibleModule
from ansible_collections.argosy.cluster.plugins.module_utils import node

DOCUMENTATION = """
module: upgrade
short_description: Drain an Argosy node for an upgrade, or restart it afterwards
description: Records on the host whether the node was a standby, so that an interrupted upgrade can resume.
author: The Argosy authors
options:
  step:
    description: The step before or after installing the package. C(wait) only waits for a healthy cluster.
    type: str
    choices: [wait, drain, restart]
    required: true
  version: {description: The version of the new package., type: str, required: true}
  allow_downgrade: {description: Accept a lower version., type: bool, default: false}
  allow_outage: {description: Drain the node even if no other node serves clients., type: bool, default: false}
  drain_timeout: {description: Seconds to wait for uploads and downloads., type: int, default: 600}
  drain_force: {description: Close the uploads and downloads that remain after that time., type: bool, default: false}
  balancer_delay: {description: Seconds that load balancers need to notice a ready node., type: int, default: 0}
  unit_overrides: {description: The text of a drop-in file for the systemd unit., type: str, default: ""}
"""

OPTIONS = {
    "step": {"choices": ["wait", "drain", "restart"], "required": True},
    "version": {"required": True},
    "allow_downgrade": {"type": "bool", "default": False},
    "allow_outage": {"type": "bool", "default": False},
    "drain_timeout": {"type": "int", "default": 600},
    "drain_force": {"type": "bool", "default": False},
    "balancer_delay": {"type": "int", "default": 0},
    "unit_overrides": {"default": ""},
}


def problems(status, except_node=None):
    """Returns the problems of the cluster as text. Each problem of a node starts with its name."""
    if not status:
        return "the node does not respond; see `journalctl --unit argosy`"
    own = (f"{except_node}:", f"{except_node} ") if except_node else ()
    found = [problem for problem in status["problems"] if not problem.startswith(own)]
    return "; ".join(found) or (None if status["quorum"] else "there is no quorum")


def is_serving(member):
    services = (member.get("services") or {}).values()
    return not member["drained"] and any(service["state"] == "listening" for service in services)


def check(params, name):
    """Fails unless the node may be taken out of service. Returns its record, or None if it is down already."""
    installed = node.package_version()
    if installed and not params["allow_downgrade"]:
        if node.is_older(params["version"], installed):
            raise node.NodeError(f"{name} has the newer version {installed}; set argosy_allow_downgrade=true to go back")
    record, status = node.record("upgrade"), node.status()
    if record and not status:
        # The upgrade stopped this node, or it cannot start with the new version.
        return None
    if reason := problems(status, except_node=record and name):
        raise node.NodeError(f"{name} was not upgraded because the cluster is degraded: {reason}")
    own = node.member(status, name)
    others = [member for member in status["nodes"] if member is not own]
    if is_serving(own) and not any(map(is_serving, others)) and not params["allow_outage"]:
        raise node.NodeError(
            f"{name} is the only node that serves clients; undrain another node, or set argosy_allow_outage=true"
        )
    return record or {"standby": own["drained"]}


def drain(params, name):
    with node.exclusive():
        record = check(params, name)
        if not record:
            return
        node.set_record("upgrade", record)
    # Without the lock, because the next run must not wait for the drain of an interrupted playbook.
    node.drain(name, params["drain_timeout"], params["drain_force"])


def restart(params, name):
    if node.package_version() != params["version"]:
        raise node.NodeError(f"version {params['version']} is not installed; check argosy_version and `dpkg --audit`")
    node.start(params["unit_overrides"])
    node.wait_for(f"a healthy cluster ({name} stays drained)", lambda: problems(node.status()))
    if not node.record("upgrade")["standby"]:
        node.argosy("node", "undrain", name)
        node.wait_for("a healthy cluster", lambda: problems(node.status()))
        time.sleep(params["balancer_delay"])
    node.set_record("upgrade", None)


def upgrade(module):
    if module.params["step"] == "wait":
        if not module.check_mode:
            node.wait_for("a healthy cluster", lambda: problems(node.status()))
        return {"changed": False}

    name = node.identity()["name"]
    is_drain = module.params["step"] == "drain"
    if module.check_mode:
        if is_drain:
            check(module.params, name)
    elif is_drain:
        drain(module.params, name)
    else:
        with node.exclusive():
            restart(module.params, name)
    return {"changed": True}


if __name__ == "__main__":
    node.run_module(AnsibleModule(OPTIONS, supports_check_mode=True), upgrade)
