#!/usr/bin/env python3
"""Grows one node with a folder to three distant sites with Garage, while a client uploads. The node is killed during the move.

Needs the same as datacenters.py.
"""

import json
import sys
from concurrent.futures import ThreadPoolExecutor

from datacenters import OBJECTS, SMALL, Datacenters, Uploads
from machines import GATEWAY, eventually, run
from scenario import PLAYBOOK_TIMEOUT, argosy, main

FOLDER = "/srv/argosy"


class Growth(Datacenters):
    STAGES = ("prepare", "pilot", "grow")

    def set_objects(self, objects):
        (self.folder / "inventory/sites/group_vars/argosy.yml").write_text(objects.replace("replicated", "files"))

    def pilot(self):
        first = self.nodes[0]
        first.run("mount", "--mkdir", "-t", "tmpfs", "-o", "uid=740,gid=740,mode=750", "tmpfs", FOLDER)
        self.set_objects(OBJECTS + f"  - {{kind: storage, name: files, spec: {{root: {FOLDER}}}}}\n")
        inventory = {"argosy": {"hosts": {first.name: {"ansible_host": first.address}}}}
        (self.folder / "inventory/sites/hosts.json").write_text(json.dumps(inventory))
        self.playbook("install").succeeds()

        (self.folder / "files.crt").write_text(argosy(first, "certificate", "show", "files")["spec"]["chain"])
        keys = run("ssh-keyscan", "-T", "60", "-p", "2022", first.address)
        (self.folder / "known_hosts").write_text(keys.replace(f"[{first.address}]:2022", "*"))
        run(*self.client_of(first).curl(GATEWAY), "-XMKCOL", f"https://{first.address}/dav/changed")

    def kill_during_move(self, machine, uploads, growth):
        def is_copying():
            if growth.done():
                return True
            latest = argosy(machine, "storage", "move", "files")["latest"]
            return latest and latest["phase"] in ("copying", "catching-up")

        eventually("the start of the move", is_copying, PLAYBOOK_TIMEOUT)
        assert not growth.done(), growth.result()
        assert not uploads.failures[machine], uploads.failures[machine]
        machine.run("systemctl", "kill", "--signal=KILL", "argosy")

        # Clients fail while the only node is down.
        eventually("the restart", lambda: argosy(machine, "storage", "move", "files"))
        print("  the node was killed, and continues the move at", argosy(machine, "storage", "move", "files")["latest"]["progress"])
        uploads.wait_for_progress([machine])
        uploads.failures[machine].clear()
        uploads.changes[machine].failures.clear()

    def grow(self):
        first = self.nodes[0]
        self.set_objects(OBJECTS)
        self.write_inventory(self.nodes)

        uploads = Uploads(self, [first])
        with ThreadPoolExecutor() as pool:
            growth = pool.submit(lambda: self.playbook("grow").succeeds())
            self.kill_during_move(first, uploads, growth)
            growth.result()
        uploads.stop([first])
        assert not uploads.changes[first].failures, uploads.changes[first].failures

        assert len(self.members(first)) == len(self.nodes)
        storages = {storage["name"]: storage["spec"]["type"] for storage in argosy(first, "storage", "list")}
        assert storages == {"files": "s3"}, storages
        assert self.playbook("grow").succeeds() == 0

        # The files no longer depend on the pilot's machine.
        survivor = self.nodes[1]
        self.destroy(first)
        eventually("an upload", lambda: self.upload(survivor, "sftp", SMALL) is None, PLAYBOOK_TIMEOUT)
        self.verify(survivor)


if __name__ == "__main__":
    sys.exit(main(Growth, __doc__))
