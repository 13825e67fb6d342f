#!/usr/bin/env python3
"""Grows one node with a folder to three distant sites with Garage, while a client uploads.

Needs the same as datacenters.py.
"""

import json
import sys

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

    def grow(self):
        first = self.nodes[0]
        self.set_objects(OBJECTS)
        self.write_inventory(self.nodes)

        uploads = Uploads(self, [first])
        self.playbook("grow").succeeds()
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
