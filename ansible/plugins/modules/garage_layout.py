"""Changes the members of the Garage cluster, and waits until they have their copies."""

import collections
import contextlib
import time

from ansible.module_utils.basic import AnsibleModule
from ansible_collections.argosy.cluster.plugins.module_utils import garage, node

DOCUMENTATION = """
module: garage_layout
short_description: Add, replace and remove Garage nodes, and wait until every file has three copies
description: Runs on one member. After an interruption, the next run continues to wait.
author: The Argosy authors
options:
  nodes: {description: The C(peer) and C(capacity) of the running node on each host., type: dict, required: true}
  zones: {description: The zone of each host., type: dict, required: true}
  remove: {description: The hosts to remove., type: list, elements: str, default: []}
  repair: {description: Restore missing copies even if the members stay the same., type: bool, default: false}
  accept_loss: {description: Continue although most of the old members are lost., type: bool, default: false}
  prepare: {description: "Only connect the nodes, and check that they can hold the files.", type: bool, default: false}
  timeout: {description: Seconds to wait for each step of the copying., type: int, required: true}
"""

OPTIONS = {
    "nodes": {"type": "dict", "required": True},
    "zones": {"type": "dict", "required": True},
    "remove": {"type": "list", "elements": "str", "default": []},
    "repair": {"type": "bool", "default": False},
    "accept_loss": {"type": "bool", "default": False},
    "prepare": {"type": "bool", "default": False},
    "timeout": {"type": "int", "required": True},
}

COPIES = 3
POLL_INTERVAL = 2
# Seconds after which the blocks that a repair has found are in the queue. Garage collects them for up to two.
QUEUE_DELAY = 3
FULL_SPEED = {"resync-worker-count": "8", "resync-tranquility": "0"}


def role_changes(params, members):
    changes = [{"id": members[host]["id"], "remove": True} for host in params["remove"] if host in members]
    for host, wanted in params["nodes"].items():
        node_id, old = wanted["peer"].partition("@")[0], members.get(host)
        if old and old["id"] != node_id:
            changes.append({"id": old["id"], "remove": True})
        if not old or old["id"] != node_id:
            changes.append({"id": node_id, "zone": params["zones"][host], "capacity": wanted["capacity"], "tags": [host]})
    return changes


def check_capacity(changes):
    """Fails if the disks that remain after the changes cannot hold three copies in three zones."""
    nodes = {entry["id"]: entry for entry in garage.api("GetClusterStatus")["nodes"]}
    roles = {node_id: entry["role"] for node_id, entry in nodes.items() if entry["role"]}
    disks = {node_id: entry["dataPartition"] for node_id, entry in nodes.items() if entry.get("dataPartition")}
    try:
        size = sum(garage.api("GetBucketInfo", {"id": bucket["id"]})["bytes"] for bucket in garage.api("ListBuckets"))
    except node.NodeError:
        # The size is unknown without a quorum, which only this change can bring back.
        return
    # Equal blocks are stored once, so a copy can be smaller than the files.
    used = [disk["total"] - disk["available"] for node_id, disk in disks.items() if node_id in roles]
    size = min(size, max(used, default=0) * len(roles) // COPIES)
    zones = collections.Counter()
    for node_id, role in {**roles, **{change["id"]: change for change in changes}}.items():
        if not role.get("remove"):
            zones[role["zone"]] += disks.get(node_id, {}).get("total" if node_id in roles else "available", role["capacity"] or 0)
    if sum(min(space, size) for space in zones.values()) < COPIES * size:
        spaces = ", ".join(f"{zone} has {space >> 20} MiB" for zone, space in zones.items())
        raise node.NodeError(f"three copies of {size >> 20} MiB would not fit ({spaces}); enlarge {garage.DATA}/data")


def old_layouts(accept_loss):
    """Returns the earlier layouts that Garage still uses. While there is one, writes need a quorum of its nodes too."""
    history = garage.api("GetClusterLayoutHistory")
    old = [f"layout {entry['version']} is in use" for entry in history["versions"] if entry["status"] == "Draining"]
    if old and (accept_loss or history["minAck"] < history["currentVersion"]):
        # A lost node never acknowledges the new layout. The command fails if there is no such node.
        options = ["--version", history["currentVersion"], *(["--allow-missing-data"] if accept_loss else [])]
        node.run([garage.PROGRAM, "layout", "skip-dead-nodes", *options], accept=None)
    return old


def busy_workers(node_id, kind):
    """Returns the background workers of one kind that have work to do now."""
    return [
        f"{worker['name']} on {node_id[:16]} has {worker['queueLength']} items"
        for worker in garage.on_node(node_id, "ListWorkers", {})
        # The queue of blocks also has work that is due later, so it is never empty in a busy cluster.
        if kind in worker["name"] and (worker["queueLength"] if kind == " sync" else worker["state"] not in ("idle", "done"))
    ]


@contextlib.contextmanager
def full_speed():
    """Copies blocks without pauses. By default, one worker rests for two thirds of the time, and can fall behind the uploads."""

    def configure(node_id, values):
        for name in FULL_SPEED:
            garage.on_node(node_id, "SetWorkerVariable", {"variable": name, "value": values[name]})

    with contextlib.ExitStack() as undo:
        for member in garage.members().values():
            undo.callback(configure, member["id"], garage.on_node(member["id"], "GetWorkerVariable", {}))
            configure(member["id"], FULL_SPEED)
        yield


def restore_copies(module):
    """Waits for the metadata, and then for the blocks that it refers to. A layout is complete before the blocks are."""
    ids = [member["id"] for member in garage.members().values()]
    lost = set()

    def wait(problem):
        description = "Garage to copy the files (run the playbook again to keep waiting)"
        node.wait_for(description, problem, module.params["timeout"], POLL_INTERVAL)

    def finish(kind):
        for node_id in ids:
            wait(lambda node_id=node_id: busy_workers(node_id, kind))

    def repair(kind):
        for node_id in ids:
            garage.on_node(node_id, "LaunchRepairOperation", {"repairType": kind})

    def missing_blocks():
        errors = [error for node_id in ids for error in garage.on_node(node_id, "ListBlockErrors") if error["refcount"]]
        counts = collections.Counter(error["blockHash"] for error in errors)
        lost.update(block for block, count in counts.items() if count >= COPIES)
        return counts.keys() - lost and "blocks are missing; see `garage block list-errors` on each node"

    wait(lambda: old_layouts(module.params["accept_loss"]))
    repair("tables")
    finish(" sync")
    repair("blocks")
    finish("Block repair")
    time.sleep(QUEUE_DELAY)
    finish("Block resync")
    wait(missing_blocks)
    if lost:
        module.warn(f"no node has {len(lost)} blocks, for example of interrupted uploads; see `garage block list-errors`")


def converge(module):
    params, members = module.params, garage.members()
    changes = role_changes(params, members)
    garage.connect([wanted["peer"] for wanted in params["nodes"].values()])
    if members and changes:
        check_capacity(changes)
    if params["prepare"]:
        return {"changed": False}
    if members and (changes or params["repair"]):
        node.set_record("garage-copy", True)
    if changes:
        # Discards what a person or an interrupted playbook has staged.
        garage.api("RevertClusterLayout")
        version = garage.api("UpdateClusterLayout", {"roles": changes})["version"]
        garage.api("ApplyClusterLayout", {"version": version + 1})
    if node.record("garage-copy"):
        with full_speed():
            restore_copies(module)
        node.set_record("garage-copy", None)
    return {"changed": bool(changes)}


if __name__ == "__main__":
    node.run_module(AnsibleModule(OPTIONS), converge)
