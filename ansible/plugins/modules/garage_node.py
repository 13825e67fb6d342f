"""Starts, restarts or deletes the Garage node on a host."""

import hashlib
import os
import secrets
import shutil
import tempfile
from pathlib import Path

from ansible.module_utils.basic import AnsibleModule
from ansible_collections.argosy.cluster.plugins.module_utils import garage, node

DOCUMENTATION = """
module: garage_node
short_description: Start, restart or delete the Garage node on a host
description: The program and the files of a node that exists change only when it is restarted.
author: The Argosy authors
options:
  state:
    description:
      - C(restarted) does nothing if the node has the program and the files already.
      - C(moved) restarts the installed program with the files, which have a new address.
      - C(settled) waits until the node reports the C(hosts) as healthy after one has moved.
      - C(rekeyed) restarts the node with another C(secret), and C(connected) waits until the C(peers) reach each other.
    choices: [started, restarted, moved, settled, rekeyed, connected, absent]
    required: true
  program: {description: The program to install., type: path}
  files: {description: The text of each configuration file by its path., type: dict}
  peers: {description: "The nodes to connect after a restart or a move, as ID@ADDRESS.", type: list, elements: str, default: []}
  hosts: {description: The hosts on which Garage runs., type: list, elements: str, default: []}
  secret: {description: The RPC secret of the cluster. By default a node without one generates it., type: str}
"""

RETURN = """
peer: {description: The node as ID@ADDRESS., type: str, returned: if started}
capacity: {description: The size of its file system in bytes., type: int, returned: if started}
"""

OPTIONS = {
    "state": {"choices": ["started", "restarted", "moved", "settled", "rekeyed", "connected", "absent"], "required": True},
    "program": {"type": "path"},
    "files": {"type": "dict"},
    "peers": {"type": "list", "elements": "str", "default": []},
    "hosts": {"type": "list", "elements": "str", "default": []},
    "secret": {"no_log": True},
}


def digest(params):
    program = Path(params["program"])
    return program.exists() and hashlib.sha256(program.read_bytes() + repr(params["files"]).encode()).hexdigest()


def install(params):
    # The units recognize the disks by these files.
    for folder in ("meta", "data"):
        (garage.DATA / folder / "mounted").touch()
    shutil.copy(params["program"], f"{garage.PROGRAM}.new")
    os.sync()
    os.replace(f"{garage.PROGRAM}.new", garage.PROGRAM)
    for path, text in params["files"].items():
        node.write_file(Path(path), text)
    node.run(["systemctl", "daemon-reload"])
    # A node that has an ID must respond to the next playbook, even after a power failure.
    node.run(["systemctl", "enable", "--no-reload", "garage"])
    node.run(["systemctl", "restart", "garage"])
    wait_for_start()


def wait_for_start():
    node.wait_for("Garage (see `journalctl --unit garage`)", status_error)


def status_error(program=garage.PROGRAM, config=garage.CONFIG):
    result = node.run([program, "--config", config, "status"], accept=None)
    return result.returncode and (result.stderr.strip() or "it failed")


def start(module):
    stored = (node.read_file(garage.SECRET) or "").strip()
    secret = (module.params["secret"] or stored or secrets.token_hex(32)).strip()
    is_new = not (garage.own_id() and secret == stored and node.record("garage"))
    is_up = all(node.run(["systemctl", verb, "garage"], accept=None).returncode == 0 for verb in ("is-enabled", "is-active"))
    if module.check_mode:
        return {"changed": is_new or not is_up}
    if is_new:
        node.run(["systemd-sysusers", "--inline", "u garage - Garage"])
        owner = ["install", "--owner=garage", "--group=garage"]
        node.run([*owner, "--mode=700", "--directory", garage.DATA, garage.DATA / "meta", garage.DATA / "data"])
        node.set_record("garage", None)
        node.run([*owner, "--mode=600", "/dev/stdin", garage.SECRET], stdin=secret)
        install(module.params)
        node.set_record("garage", digest(module.params))
    if not is_up:
        node.run(["systemctl", "enable", "--now", "garage"])
        wait_for_start()
    peer = node.run([garage.PROGRAM, "node", "id", "--quiet"]).stdout.strip()
    return {"changed": is_new or not is_up, "peer": peer, "capacity": shutil.disk_usage(garage.DATA / "data").total}


def move(module):
    if not module.check_mode:
        params = {**module.params, "program": garage.PROGRAM}
        node.set_record("garage-address", True)
        install(params)
        garage.connect(params["peers"], moved=garage.own_id())
        node.set_record("garage", digest(params))
        node.set_record("garage-address", None)
    return {"changed": True}


def settle(module):
    """When an attempt to reach an old address fails, Garage reports the peer as down for 30 seconds, even if it is connected."""

    def problem():
        if node.run(["ss", "-Htn", "--kill", "state", "syn-sent", "dport", f":{garage.RPC_PORT}"], accept=None).stdout:
            return "it is still trying an old address"
        down = [host for host, member in garage.members().items() if host in module.params["hosts"] and not member["up"]]
        return down and f"it is down on {', '.join(down)}"

    if not module.check_mode:
        node.wait_for("Garage to use the new addresses", problem)
    return {"changed": False}


def rekey(module):
    if not module.check_mode:
        # No other user may open the temporary file.
        os.umask(0o077)
        node.write_file(garage.SECRET, module.params["secret"])

        node.run(["systemctl", "restart", "garage"])
        wait_for_start()
    return {"changed": True}


def connect(module):
    if not module.check_mode:
        garage.connect(module.params["peers"])
    return {"changed": False}


def check_successor(params):
    """Fails unless the new program accepts the new settings and can talk to the running node."""
    with tempfile.NamedTemporaryFile("w", encoding="utf-8") as config:
        config.write(params["files"][str(garage.CONFIG)])
        config.flush()
        if error := status_error(params["program"], config.name):
            raise node.NodeError(f"the new Garage rejects argosy_garage_settings, or cannot work with the running one: {error}")


def restart(module):
    # Someone may have replaced the installed program.
    changed = node.record("garage") != digest(module.params) or bool(garage.version_problem(garage.PROGRAM))
    is_running = changed and not status_error()
    if is_running and Path(module.params["program"]).exists():
        check_successor(module.params)
    if changed and not module.check_mode:
        if not garage.own_id():
            raise node.NodeError(f"Garage has no data; mount {garage.DATA}")
        peers = module.params["peers"]
        # An interrupted restart may have left this node down.
        if is_running:
            garage.connect(peers)
        node.set_record("garage", "restarting")
        install(module.params)
        garage.connect(peers)
        garage.wait_for_announcement(peers)
        node.set_record("garage", digest(module.params))
    return {"changed": changed}


def delete(module):
    changed = garage.SECRET.exists()
    if changed and not module.check_mode:
        node.run(["systemctl", "disable", "--now", "garage"])
        # The two folders may be mount points.
        node.run(["find", garage.DATA / "data", garage.DATA / "meta", "-mindepth", "1", "-delete"])
        for name in ("garage", "garage-address", "garage-copy"):
            node.set_record(name, None)
        garage.SECRET.unlink()
    return {"changed": changed}


def converge(module):
    steps = {"started": start, "restarted": restart, "moved": move, "settled": settle, "rekeyed": rekey, "connected": connect, "absent": delete}
    step = steps[module.params["state"]]
    if module.check_mode:
        return step(module)
    with node.exclusive():
        return step(module)


if __name__ == "__main__":
    node.run_module(AnsibleModule(OPTIONS, supports_check_mode=True), converge)
