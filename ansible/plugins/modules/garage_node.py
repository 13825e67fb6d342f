"""Starts, restarts or deletes the Garage node on a host."""

import hashlib
import os
import secrets
import shutil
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
    description: C(restarted) does nothing if the node has the program and the files already.
    choices: [started, restarted, absent]
    required: true
  program: {description: The program to install., type: path}
  files: {description: The text of each configuration file by its path., type: dict}
  secret: {description: The RPC secret of the cluster. By default a node without one generates it., type: str}
"""

RETURN = """
peer: {description: The node as ID@ADDRESS., type: str, returned: if started}
capacity: {description: The size of its file system in bytes., type: int, returned: if started}
"""

OPTIONS = {
    "state": {"choices": ["started", "restarted", "absent"], "required": True},
    "program": {"type": "path"},
    "files": {"type": "dict"},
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
    node.run(["systemctl", "restart", "garage"])
    wait_for_start()


def wait_for_start():
    node.wait_for("Garage (see `journalctl --unit garage`)", status_error)


def status_error(program=garage.PROGRAM):
    result = node.run([program, "status"], accept=None)
    return result.returncode and (result.stderr.strip() or "it failed")


def start(module):
    is_new = not (garage.own_id() and garage.SECRET.exists() and node.record("garage"))
    is_up = all(node.run(["systemctl", verb, "garage"], accept=None).returncode == 0 for verb in ("is-enabled", "is-active"))
    if module.check_mode:
        return {"changed": is_new or not is_up}
    if is_new:
        node.run(["systemd-sysusers", "--inline", "u garage - Garage"])
        owner = ["install", "--owner=garage", "--group=garage"]
        node.run([*owner, "--mode=700", "--directory", garage.DATA, garage.DATA / "meta", garage.DATA / "data"])
        secret = module.params["secret"] or node.read_file(garage.SECRET) or secrets.token_hex(32)
        node.run([*owner, "--mode=600", "/dev/stdin", garage.SECRET], stdin=secret)
        install(module.params)
        node.set_record("garage", digest(module.params))
    if not is_up:
        node.run(["systemctl", "enable", "--now", "garage"])
        wait_for_start()
    peer = node.run([garage.PROGRAM, "node", "id", "--quiet"]).stdout.strip()
    return {"changed": is_new or not is_up, "peer": peer, "capacity": shutil.disk_usage(garage.DATA / "data").total}


def restart(module):
    changed = node.record("garage") != digest(module.params)
    if changed and not module.check_mode:
        if not garage.own_id():
            raise node.NodeError(f"Garage has no data; mount {garage.DATA}")
        # An interrupted restart has recorded the peers, and may have left this node down.
        peers = node.record("garage-restart") or garage.peers()
        if not status_error():
            if error := status_error(module.params["program"]):
                raise node.NodeError(f"the new Garage cannot work with the running one: {error}")
            garage.connect(peers)
        node.set_record("garage-restart", peers)
        node.set_record("garage", "restarting")
        install(module.params)
        garage.connect(peers)
        node.set_record("garage-restart", None)
        node.set_record("garage", digest(module.params))
    return {"changed": changed}


def delete(module):
    changed = garage.SECRET.exists()
    if changed and not module.check_mode:
        node.run(["systemctl", "disable", "--now", "garage"])
        # The two folders may be mount points.
        node.run(["find", garage.DATA / "data", garage.DATA / "meta", "-mindepth", "1", "-delete"])
        garage.SECRET.unlink()
    return {"changed": changed}


def converge(module):
    step = {"started": start, "restarted": restart, "absent": delete}[module.params["state"]]
    if module.check_mode:
        return step(module)
    with node.exclusive():
        return step(module)


if __name__ == "__main__":
    node.run_module(AnsibleModule(OPTIONS, supports_check_mode=True), converge)
