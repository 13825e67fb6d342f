"""Access to the Garage node on the managed host, and through it to the other Garage nodes."""

import hashlib
import json
import re
from pathlib import Path

from ansible_collections.argosy.cluster.plugins.module_utils import network, node

PROGRAM = Path("/usr/local/bin/garage")
CONFIG = Path("/etc/garage.toml")
SECRET = Path("/etc/garage.secret")
DATA = Path("/var/lib/garage")
PTRACE_SCOPE = Path("/proc/sys/kernel/yama/ptrace_scope")
RPC_PORT = 3901
# Earlier versions acknowledge a block that they have failed to write.
MIN_VERSION = (2, 3)
# The name of the storage in Argosy.
STORAGE = "replicated"
S3_PORT = 3900
LOCATION = {"type": "s3", "endpoint": f"http://127.0.0.1:{S3_PORT}", "region": "garage", "bucket": "files"}
# Time limit of one request, in seconds.
REQUEST_TIMEOUT = 60


def api(operation, request=None, peer=None):
    """Calls the admin API of this host's node, or of `peer` (ID@ADDRESS), over Garage's encrypted RPC port."""
    target = ["--rpc-host", peer, "--rpc-secret-file", SECRET] if peer else []
    command = [PROGRAM, *target, "json-api", operation, "-"]
    try:
        return json.loads(node.run(command, stdin=json.dumps(request), timeout=REQUEST_TIMEOUT).stdout)
    except node.NodeError as error:
        # An operation accepts only null until a version gives it optional parameters, and then only an object.
        if request is None and "invalid type: null" in str(error):
            return api(operation, {}, peer)
        raise


def on_node(node_id, operation, request=None):
    """Calls an operation that concerns a single node."""
    response = api(operation, {"node": node_id, "body": request})
    if response["error"]:
        raise node.NodeError(f"{operation} failed: {response['error']}")
    return response["success"][node_id]


def version_problem(program):
    """Returns why a program is not a supported Garage, or None."""
    try:
        output = node.run([program, "--version"]).stdout
    except node.NodeError as error:
        return f"does not run on this machine: {error}"

    found = re.match(r"garage (?:git:|cargo:)?v?(\d+)\.(\d+)\.\d", output)
    if not found:
        return f"does not report a version of Garage, but `{output.partition('[')[0].strip()}`"
    if (int(found[1]), int(found[2])) < MIN_VERSION:
        return f"is Garage {found[1]}.{found[2]}, which loses files on a full disk"
    return None


def own_id():
    key = DATA / "meta/node_key.pub"
    return key.read_bytes().hex() if key.exists() else None


def own_address():
    return node.setting(CONFIG, "rpc_public_addr")


def members():
    """Returns the nodes in the layout by the name of their host, which is their tag. The address of a node that has moved may be its old one."""
    return {
        "".join(entry["role"]["tags"]) or entry["id"]: {
            "id": entry["id"], "zone": entry["role"]["zone"], "up": entry["isUp"], "address": entry["addr"]
        }
        for entry in api("GetClusterStatus")["nodes"]
        if entry["role"]
    }


def connect(nodes, moved=None):
    """Connects every node to every other. Each direction has its own connection, which Garage may retry only slowly.

    A dead connection to an old address counts as one, so the node with the ID `moved` must also answer each of them.
    """

    def errors():
        for peer in nodes:
            source = peer.partition("@")[2]
            try:
                results = api("ConnectClusterNodes", nodes, peer)
                silent = moved and api("GetNodeInfo", {"node": moved, "body": None}, peer)["error"]
            except node.NodeError as error:
                # Garage suspects the secret whatever the cause is.
                return f"cannot reach {source}: {network.connect_error(source, is_listening=True) or error}"
            for other, result in zip(nodes, results):
                if result["error"]:
                    return f"{source} cannot connect to {other.partition('@')[2]}: {result['error']}"
            if silent:
                return f"{source} gets no answer from the new address: {silent}"
        return None

    node.wait_for("the Garage nodes to reach each other", errors)


def wait_for_announcement(nodes):
    """Waits until all nodes know the version of this one. For some seconds they report its old one, which Argosy may refuse."""

    def version(peer=None):
        entries = api("GetClusterStatus", peer=peer)["nodes"]
        return next((entry["garageVersion"] for entry in entries if entry["id"] == own_id()), None)

    def problem():
        current = version()
        outdated = [peer.partition("@")[2] for peer in nodes if version(peer) != current]
        return outdated and f"{', '.join(outdated)} still reports the old one"

    node.wait_for("the Garage nodes to learn the new version", problem)


def storage():
    """Returns the storage that the playbooks maintain, or None. One that was moved to Garage has kept its own name."""
    storages = {item["name"]: item for item in node.query("storage", "list", "--local")}
    moved = (item for item in storages.values() if LOCATION.items() <= item["spec"].items() and not item["spec"].get("prefix"))
    return storages.get(STORAGE) or next(moved, None)


def state(argosy_responds, address):
    """Returns what a plan needs. `members` is None if Garage does not respond."""
    configured = own_id() and own_address() and network.endpoint(*network.split(own_address()))
    # The command would wait for an answer from the old address.
    is_stranded = configured and not network.is_own(network.split(configured)[0])
    secret = (node.read_file(SECRET) or "").strip()
    try:
        layout = None if is_stranded else members()
    except node.NodeError:
        layout = None
    return {
        "id": own_id(),
        "members": layout,
        "unsupported": bool(own_id() and PROGRAM.exists() and version_problem(PROGRAM)),
        "ptrace_scope": int(node.read_file(PTRACE_SCOPE) or 0),
        "address": address,
        "old_address": configured,
        "moved": bool(configured and (configured != address or node.record("garage-address"))),
        "has_secret": bool(secret),
        "secret_digest": secret and hashlib.sha256(secret.encode()).hexdigest()[:16],
        "has_blocks": any(DATA.glob("data/??")),
        "copying": bool(node.record("garage-copy")),
        "has_storage": argosy_responds and not layout and storage() is not None,
    }
