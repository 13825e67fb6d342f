#!/usr/bin/env python3
"""Installs a node and two gateways with keepalived from the Ansible collection, then fails over and replaces a gateway."""

import json
import sys

import clients
from machines import GATEWAY, Machine, boot, eventually, open_ports, run
from scenario import VIRTUAL_ADDRESS, Scenario, argosy, main


class Gateways(Scenario):
    """The gateways take the place of the load balancers."""

    STAGES = ["prepare", "install", "fail_over", "replace"]

    def __init__(self, arguments):
        super().__init__(arguments)
        self.nodes = self.nodes[:1]
        self.balancers = [Machine(self.site, f"dmz-{number}", 10 + number) for number in (1, 2)]

    def playbook(self, name, *options, **variables):
        if variables:
            return super().playbook(name, *options, **variables)

        def hosts(machines):
            return {"hosts": {machine.name: {"ansible_host": machine.address} for machine in machines}}

        inventory = {"argosy": hosts(self.nodes), "argosy_gateway": hosts(self.balancers)}
        (self.folder / "inventory/gateways.json").write_text(json.dumps(inventory))
        published, tls = {"gateways": [machine.name for machine in self.balancers]}, {"tls": {"certificates": ["files"]}}
        home = {"storage": "files", "folder": "/home/alice", "grants": [{"allow": ["all"], "deny": ["links"]}]}
        objects = [
            *(("gateway", machine.name, {"address": f"{machine.address}:7500", "client_networks": ["10.0.0.0/8"]})
              for machine in self.balancers),
            ("storage", "files", {"root": "/srv/files/argosy"}),
            ("certificate", "files", {"self_signed": {"names": [VIRTUAL_ADDRESS]}}),
            ("service", "sftp", {"port": 2022, "host_keys": ["ed25519"], **published}),
            ("service", "https", {"type": "https", "port": 443, **published, **tls}),
            ("service", "ftps", {"type": "ftps", "port": 21, **published, **tls}),
            ("account", "alice", {"home": home, "password": "{{ vault_alice_password }}"}),
        ]
        return super().playbook(
            name, *options, inventory="gateways.json", argosy_gateway_virtual_address=f"{VIRTUAL_ADDRESS}/24",
            argosy_admin_networks=[GATEWAY],
            argosy_objects=[{"kind": kind, "name": name, "spec": spec} for kind, name, spec in objects],
        )

    def keys(self):
        eventually("a healthy cluster", lambda: argosy(self.nodes[0], "status"))
        return [gateway["spec"]["public_key"] for gateway in argosy(self.nodes[0], "gateway", "list")]

    def install(self):
        self.playbook("install").succeeds()
        assert self.playbook("gateways", "--check").succeeds() > 0
        self.playbook("gateways").succeeds()
        keys = self.keys()
        assert self.playbook("install").succeeds() + self.playbook("gateways").succeeds() == 0
        assert self.keys() == keys

        (self.folder / "files.crt").write_text(argosy(self.nodes[0], "certificate", "show", "files")["spec"]["chain"])
        self.active_balancer()
        (self.folder / "known_hosts").write_text(run("ssh-keyscan", "-T", "60", "-p", "2022", VIRTUAL_ADDRESS))
        self.client.check_all_protocols()
        assert open_ports(clients.ADDRESSES["sftp"], VIRTUAL_ADDRESS, [22, 443, 7500]) == {443}
        self.check_copy_is_refused("argosy_gateway", self.balancers[0])

    def fail_over(self):
        first = self.active_balancer()
        first.run("systemctl", "stop", "argosy-gateway")
        eventually("the virtual address to move", lambda: self.active_balancer() is not first)
        eventually("transfers", self.client.check_all_protocols)
        first.run("systemctl", "start", "argosy-gateway")

    def replace(self):
        before, lost = self.keys(), self.active_balancer()
        assert "argosy_gateway_" not in lost.run("journalctl", "--output=export", errors="replace").replace("argosy_gateway_listen", "")
        self.destroy(lost)
        self.playbook("add_node").succeeds()
        boot(lost)
        self.playbook("gateways").succeeds()
        assert [old != new for old, new in zip(before, self.keys())] == [machine is lost for machine in self.balancers]
        eventually("transfers", self.client.check_all_protocols)


if __name__ == "__main__":
    sys.exit(main(Gateways, __doc__))
