#!/usr/bin/env python3
"""Installs ansible/examples, unchanged but for its addresses, on three machines with the Ansible of Debian 12.

Then adds the optional load balancers, and restores the cluster on new machines.

Needs root, the tools from `install-tools`, and Garage and MinIO in the same folder, where `tests/run` puts them.
With --keep, every stage but `prepare` can be run again, `serve` only before `add_balancers`. Repeat `replace` before a
second complete `restore`.
"""

import ftplib
import json
import os
import re
import shutil
import socket
import ssl
import subprocess
import sys
import urllib.parse
from pathlib import Path

import clients
from machines import GATEWAY, Machine, Site, boot, eventually, open_ports, run
from scenario import OLD_VERSION, PASSPHRASE, PASSWORD, REPOSITORY, VIRTUAL_ADDRESS, Scenario, argosy, main

PUBLIC_HOST = "files.example.org"
# The example's public addresses. They are only announced, because the clients open data connections to the address of the
# control connection.
PUBLIC_ADDRESSES = ["203.0.113.11", "203.0.113.12", "203.0.113.13"]
BALANCER_PUBLIC_ADDRESS = "203.0.113.10"
# The mail server and the backup server.
SERVERS = "10.0.0.200"
BACKUP_ENDPOINT = f"https://{SERVERS}:9000"
BACKUP_KEY_ID = "backups"
BACKUP_SECRET = "walnut-orbit-63-compass"
MAIL_PASSWORD = "juniper-canal-29-velvet"
PARTNER = clients.ADDRESSES["sftp"]
ADMINISTRATOR_V6 = "fd00::fe"
PARTNER_V6 = "fd00::65"
SERVICE_PORTS = {21, 443, 2022}
PASSIVE_PORTS = set(range(50000, 50300))
# An empty file, one in Garage's metadata, one block, and a multipart upload.
FILES = {"empty": 0, "tiny": 100, "in/2027/März & April.csv": 200_000, "in/large": 9 << 20}
FOLDERS = ["in", "in/2027", "unused"]


class SeparateDisks(Site):
    """Machines that share no file system, and trust the CA of their organization."""

    def attach(self, machine):
        authority = (self.folder / "ca.crt").read_text()
        with open(machine.root / "etc/ssl/certs/ca-certificates.crt", "a") as bundle:
            bundle.write(authority)
        return ["--bind=/dev/fuse"]


class Example(Scenario):
    STAGES = [
        "prepare", "install", "examine", "firewall", "journal", "serve", "add_balancers", "upload", "revoke",
        "change_address", "back_up", "replace", "restore", "compare", "undelete",
    ]

    def __init__(self, arguments):
        super().__init__(arguments)
        self.tools = arguments.tools
        self.ansible = self.tools / "ansible-oldest/bin"
        self.site = SeparateDisks(self.folder, self.site.image)
        self.numbers = self.folder / "numbers.json"
        self.place_nodes(json.loads(self.numbers.read_text()) if self.numbers.exists() else [1, 2, 3])
        self.balancers = [Machine(self.site, machine.name, machine.number) for machine in self.balancers]
        self.uploaded = self.folder / "uploaded"
        self.client = clients.Client(self.folder, PUBLIC_HOST, PASSWORD)
        # Otherwise glibc may return only the first address of a name in /etc/hosts.
        os.environ["RESOLV_MULTI"] = "on"

    def place_nodes(self, numbers):
        self.nodes = [Machine(self.site, f"node-{index}", number) for index, number in enumerate(numbers, 1)]
        self.prometheus_host = self.nodes[2]

    def variables(self):
        return {}

    def running_balancers(self):
        return [machine for machine in self.balancers if machine.root.exists()]

    def playbook(self, name, *options, **variables):
        balancers = ["--inventory=inventory/balancers.yml"] if self.running_balancers() else []
        return super().playbook(name, "--vault-password-file=vault-password", *balancers, *options, **variables)

    def publish(self, *addresses):
        """Sets the addresses of the public name, for the clients."""
        lines = [line for line in Path("/etc/hosts").read_text().splitlines() if PUBLIC_HOST not in line]
        lines += [f"{address} {PUBLIC_HOST}" for address in addresses]
        (self.folder / "hosts").write_text("\n".join(lines) + "\n")

    def copy_inventory(self):
        """Copies the example, and replaces only addresses."""
        shutil.copytree(REPOSITORY / "ansible/examples", self.folder / "inventory", dirs_exist_ok=True)
        addresses = {
            **{f"10.0.{index}.1": node.address for index, node in enumerate(self.nodes, 1)},
            "10.0.9.0/24": f"{GATEWAY}, '{ADMINISTRATOR_V6}'",
            "mail.example.org": SERVERS,
            "https://s3.example.org": BACKUP_ENDPOINT,
        }
        inventory = self.folder / "inventory/inventory.yml"
        text = inventory.read_text()
        for old, new in addresses.items():
            assert text.count(old) == 1, old
            text = text.replace(old, new)
        inventory.write_text(text)
        self.numbers.write_text(json.dumps([node.number for node in self.nodes]))

    def issue_certificates(self):
        def request(name, *options):
            key = ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-noenc", "-keyout", f"{name}.key"]
            run("openssl", "req", "-x509", *key, "-days", "365", "-subj", f"/CN={name}", "-out", f"{name}.crt", *options, cwd=self.folder)

        request("ca")
        for name, subject in {"files": f"DNS:{PUBLIC_HOST}", "servers": f"IP:{SERVERS}"}.items():
            request(name, "-CA", "ca.crt", "-CAkey", "ca.key", "-addext", "basicConstraints=CA:false", "-addext", f"subjectAltName={subject}")
        with open(self.folder / "files.crt", "a") as chain:
            chain.write((self.folder / "ca.crt").read_text())

    def start_servers(self):
        def start(name, *command, **environment):
            with open(self.folder / f"{name}.log", "wb") as log:
                environment.update(HOME=str(self.folder), PATH=os.environ["PATH"])
                subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log, cwd=self.folder, env=environment)

        script = REPOSITORY / "tests/deployment/mail_server.py"
        start("mail", self.ansible / "python", "-u", script, SERVERS, "servers.crt", "servers.key", MAIL_PASSWORD)
        (self.folder / "minio/argosy-backups").mkdir(parents=True)
        run("install", "-D", "servers.crt", "minio-tls/public.crt", cwd=self.folder)
        run("install", "-D", "servers.key", "minio-tls/private.key", cwd=self.folder)
        start(
            "minio", self.tools / "minio/bin/minio", "server", "--address", f"{SERVERS}:9000", "--certs-dir", "minio-tls", "minio",
            MINIO_ROOT_USER=BACKUP_KEY_ID, MINIO_ROOT_PASSWORD=BACKUP_SECRET, MINIO_BROWSER="off", MINIO_UPDATE="off",
        )

    def create_vault(self):
        secrets = {
            "vault_alice_password": PASSWORD,
            "vault_backup_passphrase": PASSPHRASE,
            "vault_backup_key_id": BACKUP_KEY_ID,
            "vault_backup_secret_key": BACKUP_SECRET,
            "vault_mail_password": MAIL_PASSWORD,
            "vault_certificate_key": (self.folder / "files.key").read_text(),
        }
        (self.folder / "vault-password").write_text(os.urandom(16).hex())
        run(
            self.ansible / "ansible-vault", "encrypt", "--vault-password-file=vault-password", "--output=inventory/group_vars/all.yml",
            input=json.dumps(secrets), cwd=self.folder, env={"HOME": str(self.folder), "LC_ALL": "C.UTF-8"},
        )

    def prepare(self):
        self.folder.mkdir(parents=True, exist_ok=True)
        self.logs.mkdir(exist_ok=True)
        self.site.create([*clients.ADDRESSES.values(), SERVERS])
        self.publish(*(node.address for node in self.nodes))
        # Only this test's mount namespace sees it.
        run("mount", "--bind", self.folder / "hosts", "/etc/hosts")
        command = [REPOSITORY / "packaging/deb/build", "--binary", self.program, "--output", self.folder, "--version", OLD_VERSION]
        build = subprocess.Popen(command, stdout=subprocess.DEVNULL)
        (self.folder / "garage").symlink_to(self.tools / "garage/bin/garage")
        self.issue_certificates()
        self.start_servers()
        boot(*self.nodes)
        self.install_collection()
        self.create_vault()
        eventually("the servers", lambda: len(open_ports(GATEWAY, SERVERS, [587, 9000])) == 2)
        assert build.wait() == 0

    def wait_for_doctor(self):
        """Waits, because the machines share their processors, and the doctor measures times."""
        eventually("no findings", lambda: argosy(self.nodes[0], "doctor")["findings"] == [])

    def install(self):
        playbook = self.playbook("install")
        playbook.succeeds()
        keys = eventually("the host keys", lambda: run("ssh-keyscan", "-T", "60", "-p", "2022", PUBLIC_HOST))
        (self.folder / "known_hosts").write_text(keys)
        report = playbook.log.read_text().rpartition("Show the findings")[2]
        assert "argosy doctor has no findings" in report, report

    def examine(self):
        node = self.nodes[0]
        node.run("argosy", "settings", "smtp-server", "test", "mail", "--to", "operators@example.org")
        assert "To: operators@example.org" in (self.folder / "mail.log").read_text()
        self.wait_for_scrapes()
        self.wait_for_doctor()
        node.run("argosy", "node", "drain")
        try:
            self.playbook("doctor").refuses("Fix: ")
        finally:
            node.run("argosy", "node", "undrain")

    def wait_for_scrapes(self):
        def scraped():
            targets = self.prometheus("targets")["activeTargets"]
            return {urllib.parse.urlsplit(target["scrapeUrl"]).netloc for target in targets if target["health"] == "up"}

        expected = {f"{node.address}:{port}" for node in self.nodes for port in (3903, 8443)}
        eventually("Prometheus to scrape Argosy and Garage", lambda: scraped() == expected)

    def check_ports(self):
        """Tries every port on which something listens, as a partner and as an administrator."""
        for machine in [*self.nodes, *self.running_balancers()]:
            listening = {int(line.split()[3].rpartition(":")[2]) for line in machine.run("ss", "-Hltn").splitlines()}
            # Each connection to a passive port is forwarded and logged.
            listening -= PASSIVE_PORTS
            internal = {22, 3903, 8443, 8444} if machine in self.nodes else {22}
            for source, expected in {PARTNER: SERVICE_PORTS, GATEWAY: SERVICE_PORTS | internal}.items():
                found = open_ports(source, machine.address, listening)
                assert found == expected, f"{source} reaches {found} on {machine.name}"

    def check_not_admitted(self, address):
        for node in self.nodes:
            rules = json.loads(node.run("nft", "--json", "list", "set", "inet", "argosy", "nodes4"))
            assert not node.run("nft", "get", "element", "inet", "argosy", "nodes4", f"{{ {address} }}", check=False), rules

    def firewall(self):
        node = self.nodes[0]
        self.check_ports()

        for address in (ADMINISTRATOR_V6, PARTNER_V6):
            run("ip", "address", "replace", f"{address}/64", "dev", "site", "nodad")
        node.run("ip", "address", "replace", "fd00::1/64", "dev", "eth0", "nodad")
        assert open_ports(ADMINISTRATOR_V6, "fd00::1", [22])
        assert not open_ports(PARTNER_V6, "fd00::1", [22])

        node.run("argosy", "service", "create", "added", "--port", "2222", "--host-key", "ed25519", "--wait")
        eventually("the new service", lambda: ":2222 " in node.run("ss", "-Hltn"))
        assert not open_ports(PARTNER, node.address, [2222])
        self.playbook("firewall", f"--limit={node.name}").succeeds()
        assert open_ports(PARTNER, node.address, [2222]), "a service that the inventory does not list stays closed"
        node.run("argosy", "service", "delete", "added", "--yes", "--wait")
        assert self.playbook("firewall", f"--limit={node.name}").succeeds() == 1

        for verb in ("start", "reload", "stop"):
            node.run("systemctl", verb, "nftables")
            assert not open_ports(PARTNER, node.address, [8443]), f"`systemctl {verb} nftables` removed the rules"
        # As at boot.
        node.run("nft", "flush", "ruleset")
        assert open_ports(PARTNER, node.address, [8443])
        assert "argosy-firewall.service" in node.run("systemctl", "show", "--property=Wants", "sysinit.target")
        node.run("systemd-analyze", "verify", "--man=no", "default.target", "argosy-firewall.service")
        node.run("systemctl", "start", "argosy-firewall")
        assert not open_ports(PARTNER, node.address, [8443])

        self.playbook("firewall", f"--limit={node.name}", argosy_admin_networks=["192.0.2.0/24"]).refuses(f"block SSH from {GATEWAY}")

    def logs_of(self, node, cursor, priority):
        # With a filter, --after-cursor would skip the first line that matches.
        return node.run("journalctl", "--quiet", "--identifier=argosy", "--output=cat", f"--cursor={cursor}", "-p", priority)

    def journal(self):
        name = argosy(self.nodes[0], "status")["leader"]
        leader = next(node for node in self.nodes if node.name == name)
        others = [node for node in self.nodes if node is not leader]
        cursors = {node: json.loads(node.run("journalctl", "-n1", "--output=json"))["__CURSOR"] for node in others}
        leader.run("systemctl", "stop", "argosy")
        try:
            eventually("a warning", lambda: any(name in self.logs_of(node, cursors[node], "warning") for node in others))
            elected = rf"leader changed leader=({others[0].name}|{others[1].name})"
            eventually("the new leader", lambda: all(re.search(elected, self.logs_of(node, cursors[node], "info")) for node in others))
        finally:
            leader.run("systemctl", "start", "argosy")
        self.members(leader)

    def passive_address(self):
        """Returns the address in the reply to PASV."""
        context = ssl.create_default_context(cafile=self.folder / "files.crt")
        with ftplib.FTP_TLS(PUBLIC_HOST, "alice", PASSWORD, context=context, timeout=clients.TRANSFER_TIMEOUT) as session:
            session.prot_p()
            return ftplib.parse227(session.sendcmd("PASV"))[0]

    def serve(self):
        """Each node serves the public name, and clients pass over a drained node without a load balancer."""
        assert self.playbook("configure").succeeds() == 0
        for node, public_address in zip(self.nodes, PUBLIC_ADDRESSES):
            self.publish(node.address)
            eventually(f"transfers on {node.name}", self.client.check_all_protocols)
            assert (announced := self.passive_address()) == public_address, announced

        nodes = {node.address: node for node in self.nodes}
        self.publish(*nodes)
        resolved = [entry[4][0] for entry in socket.getaddrinfo(PUBLIC_HOST, 443, type=socket.SOCK_STREAM)]
        assert set(resolved) == nodes.keys(), resolved
        first = nodes[resolved[0]]
        first.run("argosy", "node", "drain")
        try:
            eventually("closed ports", lambda: not open_ports(PARTNER, first.address, SERVICE_PORTS))
            self.client.check_all_protocols()
        finally:
            first.run("argosy", "node", "undrain")
        self.members(first)

    def add_balancers(self):
        """The clients keep their name, host keys and certificate. All later stages have the load balancers."""
        boot(*(machine for machine in self.balancers if not machine.root.exists()))
        self.playbook("install").succeeds()
        self.active_balancer()
        self.publish(VIRTUAL_ADDRESS)
        eventually("transfers through a load balancer", self.client.check_all_protocols)
        assert (announced := self.passive_address()) == BALANCER_PUBLIC_ADDRESS, announced

        self.check_ports()
        assert open_ports(PARTNER, VIRTUAL_ADDRESS, [22, 443, 9090]) == {443}
        for balancer in self.balancers:
            connect = "import socket, sys; print(*(port for port in (3903, 8443, 8444) if not socket.socket().connect_ex((sys.argv[1], port))))"
            assert balancer.run("python3", "-c", connect, self.nodes[0].address).split() == ["8444"]

    def sftp(self, account, script):
        options = ["BatchMode=no", f"UserKnownHostsFile={self.folder}/known_hosts", f"BindAddress={PARTNER}"]
        command = ["sshpass", "-e", "sftp", *(f"-o{option}" for option in options), "-P2022", "-b-", f"{account}@{PUBLIC_HOST}"]
        run(*command, input=script, env={**os.environ, "SSHPASS": PASSWORD})

    def upload_folder(self, name):
        for folder in FOLDERS:
            (self.uploaded / name / folder).mkdir(parents=True, exist_ok=True)
        for path, size in FILES.items():
            (self.uploaded / name / path).write_bytes(os.urandom(size))
        self.sftp("alice", f"put -R {self.uploaded / name} /")

    def add_storage(self):
        """Adds a storage with its own bucket and key, of which the inventory knows nothing."""
        node = self.nodes[0]
        if any(storage["name"] == "second" for storage in argosy(node, "storage", "list")):
            return
        key = json.loads(node.run("garage", "json-api", "CreateKey", json.dumps({"name": "second"})))
        node.run("garage", "bucket", "create", "second")
        node.run("garage", "bucket", "allow", "--read", "--write", "second", "--key", key["accessKeyId"])
        token = node.run("garage", "admin-token", "create", "--quiet", "--scope", "GetClusterStatus", "second").strip()
        spec = {
            "type": "s3", "endpoint": "http://127.0.0.1:3900", "region": "garage", "bucket": "second",
            "access_key_id": key["accessKeyId"], "secret_access_key": key["secretAccessKey"],
            "garage": {"admin_endpoints": ["http://127.0.0.1:3903"], "admin_token": token},
        }
        node.run("argosy", "apply", "--file", "-", input=json.dumps([{"kind": "storage", "name": "second", "spec": spec}]))

    def upload(self):
        """Fills alice's home before and after its storage is encrypted. The account bob reads it when alice is revoked."""
        node = self.nodes[0]
        self.add_storage()
        mount = {"path": "/alice", "storage": "replicated", "folder": "/home/alice", "grants": [{"allow": ["read", "list"]}]}
        home = {"storage": "second", "folder": "/home/bob", "grants": [{"allow": ["all"], "deny": ["links"]}]}
        bob = {"password": PASSWORD, "home": home, "mounts": [mount]}
        node.run("argosy", "apply", "--file", "-", "--adopt-files", input=json.dumps([{"kind": "account", "name": "bob", "spec": bob}]))
        node.run("argosy", "account", "set", "alice", "--allowed-network", "any")
        node.run("argosy", "account", "enable", "alice", "--wait")
        self.client.check_all_protocols()
        self.sftp("alice", "rm check")
        self.upload_folder("before")
        node.run("argosy", "storage", "set", "replicated", "--encryption-enabled", "true", "--wait")
        self.upload_folder("after")
        node.run("argosy", "storage", "encryption", "replicated", "--wait")
        self.sftp("bob", f"put -R {self.uploaded}/before /")
        self.check_files()

    def check_files(self):
        downloaded = self.folder / "downloaded"
        eventually("a login", lambda: self.sftp("bob", "ls /alice") is None)
        for folder, expected in {"/alice": self.uploaded, "/before": self.uploaded / "before"}.items():
            shutil.rmtree(downloaded, ignore_errors=True)
            self.sftp("bob", f"get -R {folder} {downloaded}")
            run("diff", "--recursive", "--brief", expected, downloaded)

    def check_revoked(self):
        for node in self.nodes:
            alice = argosy(node, "account", "show", "alice")["spec"]
            assert not alice["enabled"] and len(alice["keys"]) == 1 and alice["allowed_networks"] == [f"{PARTNER}/32"], alice
        # This address is in the allowed network.
        status = run(*self.client.curl(PARTNER), "--write-out", "%{http_code}", self.client.url("https", "after/tiny"), check=False)
        assert status == "401", status

    def revoke(self):
        node = self.nodes[0]
        if not argosy(node, "account", "show", "alice")["spec"].get("keys"):
            node.run("argosy", "account", "key", "add", "alice", input=Path(f"{self.site.key}.pub").read_text())
        node.run("argosy", "account", "set", "alice", "--allowed-network", f"{PARTNER}/32")
        node.run("argosy", "account", "disable", "alice", "--wait")
        self.check_revoked()
        assert self.playbook("install", "--check").succeeds() == 0
        assert self.playbook("install").succeeds() == 0
        self.check_revoked()

    def change_address(self):
        old = self.nodes[1]
        before = json.loads(self.nodes[0].run("argosy", "status", "--output=json", check=False))["nodes"]
        member_id = next(member["id"] for member in before if member["name"] == old.name)
        self.place_nodes([node.number + 20 if node is old else node.number for node in self.nodes])
        new = self.nodes[1]
        setup = f"address flush dev eth0\naddress add {new.address}/24 dev eth0\nroute add default via {GATEWAY}\n"
        new.run("ip", "-4", "-batch", "-", input=setup)
        self.copy_inventory()
        self.playbook("change_address").succeeds()

        member = self.members(self.nodes[0])[new.name]
        assert member["id"] == member_id and member["peer_address"] == f"{new.address}:7400", member
        self.check_not_admitted(old.address)
        self.wait_for_scrapes()
        # The doctor expects a backup of each storage that was added since the installation.
        new.run("/usr/local/sbin/argosy-file-backup", "run")
        self.wait_for_doctor()
        self.check_ports()
        self.check_files()

    def back_up(self):
        self.playbook("backup", argosy_backup_file="cluster.backup").succeeds()

    def check_disk(self, machine):
        """The scheduled backup needs its secrets on the nodes, but only root may read them."""
        pattern = f"{PASSWORD}|{PASSPHRASE}|{BACKUP_SECRET}|{MAIL_PASSWORD}"
        assert not re.search(pattern, machine.run("journalctl", "--output=export", errors="replace")), f"the journal of {machine.name}"
        for name in run("grep", "-rlP", pattern, machine.changes, self.logs, check=False, env={"LC_ALL": "C"}).splitlines():
            path = Path(name)
            assert path.is_relative_to(machine.changes / "etc"), f"{path} has a secret"
            assert path.stat().st_uid == 0 and not path.stat().st_mode & 0o077, f"{path} is not private"

    def replace(self):
        """Replaces every node with an empty machine at another address."""
        self.destroy(*(node for node in self.nodes if node.root.exists()))
        self.place_nodes([31, 33, 35])
        self.copy_inventory()
        (self.folder / "latest.backup").unlink(missing_ok=True)
        boot(*self.nodes)

    def restore(self):
        """Uses only the backup server: the playbook fetches a file that does not exist from there."""
        # At the interruption, the cluster runs and its storages are empty.
        self.interrupted(lambda: self.playbook("restore", argosy_backup_file="latest.backup"), after="garage_storage")

    def compare(self):
        node = self.nodes[0]
        self.check_files()
        self.check_revoked()
        assert argosy(node, "storage", "show", "replicated")["spec"]["encryption"]["enabled"]
        node.run("argosy", "node", "job", "resume")
        # The restored cluster still knows which fields the inventory has set.
        self.playbook("configure").succeeds()
        self.check_revoked()
        self.check_ports()
        self.wait_for_doctor()
        self.check_disk(node)

    def undelete(self):
        """The restored cluster makes a backup in the sandbox of the timer's unit, and a deleted file returns from it."""
        node = self.nodes[1]
        added = self.uploaded / "before/tiny"
        self.sftp("bob", f"put {added} /added")
        # The next backup is not due yet.
        unit = node.run("cat", "/etc/systemd/system/argosy-file-backup.service").replace(" --if-due", "")
        node.run("tee", "/run/systemd/system/backup-now.service", input=unit)
        node.run("systemctl", "start", "backup-now")
        self.sftp("bob", "rm /added")
        self.playbook("restore_files", argosy_file_backup_folder="second:/home/bob").succeeds()
        self.sftp("bob", f"get /added {self.folder}/added")
        run("cmp", added, self.folder / "added")


if __name__ == "__main__":
    sys.exit(main(Example, __doc__))
