"""A company's storages and partners, and the servers of those partners."""

import json
import subprocess
import sys
from pathlib import Path

from machines import eventually, run
from nodes import CURL, HTTPS_PORT, SFTP_PORT, Node
from storages import Bucket

PASSWORD = "correct horse battery staple"
# The partners that log in, and the storage of each.
SENDERS = {"acme": "files", "bolt": "encrypted", "cargo": "bucket"}


def files_in(folder):
    return {file.name: file.read_text() for file in folder.glob("[!.]*")}


class As2Peer:
    """The AS2 server and client of a partner."""

    def __init__(self, folder):
        folder.mkdir()
        self.folder = folder
        script = Path(__file__).resolve().parents[2] / "clients/as2_partner.py"
        command = [sys.executable, "-B", script, json.dumps({"folder": str(folder), "source": "127.0.0.8"})]
        self.process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)

    def call(self, method, **arguments):
        print(json.dumps({"call": method, **arguments}), file=self.process.stdin, flush=True)
        return json.loads(self.process.stdout.readline())["result"]


class Company:
    """Creates its objects through `node`. Our systems collect the files of each partner from `received(partner)`."""

    def __init__(self, node, work, tools, cleanup):
        self.work = work
        self.files = work / "files"
        self.create_storages(node, Bucket(work, "127.0.0.7", tools, cleanup))

        node.cli("settings set --organization 'Example Ltd' --public-host 127.0.0.1")
        node.cli("certificate create main --self-signed --name 127.0.0.1")
        node.cli(f"service create https --type https --port {HTTPS_PORT} --certificate main --wait --wait-timeout 60")

        self.create_senders(node)
        self.bank = self.create_bank(node)
        self.initech = self.create_as2_partner(node)

    def create_storages(self, node, bucket):
        for name, flags in {"files": "", "encrypted": "--encryption-enabled true"}.items():
            (self.work / name).mkdir()
            node.cli(f"storage create {name} --root {self.work / name} --reserve 0 {flags} --wait --wait-timeout 60")
        objects = [{"kind": "storage", "name": "bucket", "spec": bucket.spec}]
        node.cli("apply --yes --wait --wait-timeout 60 --file -", input=json.dumps(objects))

    def create_senders(self, node):
        run("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", self.work / "key")
        for name, storage in SENDERS.items():
            flags = f"--storage {storage} --key-file {self.work}/key.pub --move-to files:/erp/{name}"
            node.cli(f"partner create {name} {flags} --wait --wait-timeout 60")

        staff = "--password-stdin --home-storage encrypted --home-folder /staff --share-allow all"
        node.cli(f"account create staff {staff} --wait --wait-timeout 60", input=PASSWORD)
        node.cli("account create archivist --password-stdin --home-storage bucket --wait --wait-timeout 60", input=PASSWORD)

    def create_bank(self, node):
        """Returns the folder of a partner to whose SFTP server we push, and from which we pull."""
        folder = self.work / "bank-files/us"
        for name in ("payments", "statements"):
            (folder / name).mkdir(parents=True)

        server = Node("bank", "127.0.0.9", self.work, node.program)
        server.cli(f"init {server.flags}")
        server.start()
        server.cli(f"storage create files --root {folder.parent} --reserve 0 --wait --wait-timeout 60")
        server.cli("account create us --password-stdin --home-storage files --home-folder /us --wait", input=PASSWORD)

        fingerprint = run("ssh-keygen", "-l", "-f", "-", input=f"ssh-ed25519 {server.host_key()}").split()[1]
        login = f"--server-url sftp://us@{server.address}:{SFTP_PORT} --server-password-file - --host-key {fingerprint}"
        routes = "--direction both --push-to /payments --pull-from /statements --move-to files:/erp/bank"
        node.cli(f"partner create bank {login} {routes} --wait --wait-timeout 60", input=PASSWORD)
        return folder

    def create_as2_partner(self, node):
        peer = As2Peer(self.work / "initech")
        theirs = peer.call("describe")
        names = f"--as2-local-name ARGOSY --as2-partner-name '{theirs['name']}'"
        server = f"--as2-url {theirs['url']}/as2 --as2-allow-plain-http true --as2-partner-certificate-file {peer.folder}/partner.pem"
        node.cli(f"partner create initech --via as2 {names} {server} --move-to files:/erp/initech --wait --wait-timeout 60")
        node.cli("service create http --type http --port 8080 --wait --wait-timeout 60")
        (peer.folder / "argosy.pem").write_text(node.cli("partner sheet initech --certificate"))
        return peer

    def received(self, partner):
        return files_in(self.files / "erp" / partner)

    def await_received(self, partner, name, content):
        eventually(f"{name} of {partner} to be delivered", lambda: self.received(partner).get(name) == content)

    def upload(self, node, partner, name, content, *options):
        """Uploads a file to the inbox of a partner, as that partner."""
        login = ["--user", f"{partner}:", "--key", self.work / "key"]
        run(*CURL, *login, *options, "-T", "-", f"sftp://{node.address}:{SFTP_PORT}/inbox/{name}", input=content)

    def send(self, node, partner, name, content):
        """Puts a file into the outbox of a partner, as an administrator."""
        (self.work / name).write_text(content)
        node.cli(f"file upload {self.work / name} files:/partners/{partner}/outbox/")

    def web(self, node, account, path, *options, **run_options):
        url = f"https://{node.address}:{HTTPS_PORT}{path}"
        return run(*CURL, "--user", f"{account}:{PASSWORD}", *options, url, **run_options)
