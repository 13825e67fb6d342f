"""Access to the Garage node on the managed host, and through it to the other Garage nodes."""

import json
from pathlib import Path

from ansible_collections.argosy.cluster.plugins.module_utils import node

PROGRAM = Path("/usr/local/bin/garage")
SECRET = Path("/etc/garage.secret")
DATA = Path("/var/lib/garage")
# The name of the storage in Argosy.
STORAGE = "replicated"
# Time limit of one request, in seconds.
REQUEST_TIMEOUT = 60


def api(operation, request=None, peer=None):
    """Calls the admin API of this host's node, or of `peer` (ID@ADDRESS), over Garage's encrypted RPC port."""
    target = ["--rpc-host", peer, "--rpc-secret-file", SECRET] if peer else []
    command = [PROGRAM, *target, "json-api", operation, "-"]
    return json.loads(node.run(command, stdin=json.dumps(request), timeout=REQUEST_TIMEOUT).stdout)


def on_node(node_id, operation, request=None):
    """Calls an operation that concerns a single node."""
    response = api(operation, {"node": node_id, "body": request})
    if response["error"]:
        raise node.NodeError(f"{operation} failed: {response['error']}")
    return response["success"][node_id]


def own_id():
    key = DATA / "meta/node_key.pub"
    return key.read_bytes().hex() if key.exists() else None


def members():
    """Returns the nodes in the layout by the name of their host, which is their tag."""
    return {
        "".join(entry["role"]["tags"]) or entry["id"]: {
            "id": entry["id"], "zone": entry["role"]["zone"], "up": entry["isUp"], "address": entry["addr"]
        }
        for entry in api("GetClusterStatus")["nodes"]
        if entry["role"]
    }


def peers():
    """Returns each member as ID@ADDRESS, and fails if one is down."""
    layout = members()
    if down := [host for host, member in layout.items() if not member["up"]]:
        raise node.NodeError(f"Garage is down on {', '.join(down)}")
    return [f"{member['id']}@{member['address']}" for member in layout.values()]


def connect(nodes):
    """Connects every node to every other. Each direction has its own connection, which Garage may retry only slowly."""

    def errors():
        return [result["error"] for peer in nodes for result in api("ConnectClusterNodes", nodes, peer) if result["error"]]

    node.wait_for("the Garage nodes to reach each other", errors)


def storage():
    """Returns the spec of the storage in Argosy, or None."""
    return next((item["spec"] for item in node.query("storage", "list", "--local") if item["name"] == STORAGE), None)


def state(argosy_responds):
    """Returns what a plan needs. `members` is None if Garage does not respond."""
    try:
        layout = members()
    except node.NodeError:
        layout = None
    return {
        "id": own_id(),
        "members": layout,
        "has_secret": SECRET.exists(),
        "has_blocks": any(DATA.glob("data/??")),
        "copying": bool(node.record("garage-copy")),
        "has_storage": argosy_responds and storage() is not None,
    }
