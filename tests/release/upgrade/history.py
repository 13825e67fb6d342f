"""What a company has accumulated after a month.

The previous release creates each item. `check` only looks, and runs whenever a node has changed its program. `use` runs once, on the
upgraded cluster. To cover something new, add a class to `ITEMS`.
"""

import json
import os
import urllib.parse

import paramiko
from company import SENDERS, files_in
from machines import eventually, run
from nodes import CURL, HTTPS_PORT, SFTP_PORT


def random_text(size=100_000):
    return os.urandom(size // 2).hex()


def tracked(node, name, state):
    """Waits until the only file of this name has the state, and returns its tracking ID."""

    def probe():
        files = node.json(f"file list --name {name}")["files"]
        assert [file["state"] for file in files] == [state], files
        return files[0]["id"]

    return eventually(f"{name} to be {state}", probe)


class Item:
    def __init__(self, company):
        self.company = company
        self.content = random_text()


class StoredFiles(Item):
    """Files at rest on the encrypted storage and in the bucket."""

    ACCOUNTS = ("staff", "archivist")

    def create(self, node):
        for account in self.ACCOUNTS:
            self.company.web(node, account, "/dav/contract.txt", "-T", "-", input=self.content)
        stored = (self.company.work / "encrypted/staff/contract.txt").read_bytes()
        assert self.content[:64].encode() not in stored

    def check(self, node):
        for account in self.ACCOUNTS:
            assert self.company.web(node, account, "/dav/contract.txt") == self.content, account

    def use(self, node):
        for account in self.ACCOUNTS:
            self.company.web(node, account, "/dav/new.txt", "-T", "-", input=self.content)
            assert self.company.web(node, account, "/dav/new.txt") == self.content, account


class ArchivedFiles(Item):
    """On each storage, a file that was delivered and that our systems have collected."""

    def create(self, node):
        for partner in SENDERS:
            self.company.upload(node, partner, f"archived-{partner}.csv", self.content)
        self.collect()
        self.ids = {partner: tracked(node, f"archived-{partner}.csv", "delivered") for partner in SENDERS}

    def collect(self):
        for partner in SENDERS:
            self.company.await_received(partner, f"archived-{partner}.csv", self.content)
            (self.company.files / f"erp/{partner}/archived-{partner}.csv").unlink()

    def check(self, node):
        for partner, tracking_id in self.ids.items():
            assert tracked(node, f"archived-{partner}.csv", "delivered") == tracking_id
            assert f"archived-{partner}.csv" not in self.company.received(partner)

    def use(self, node):
        node.cli(f"file resend --yes {' '.join(self.ids.values())}")
        self.collect()


class PartialUploads(Item):
    """On each storage, an upload whose connection broke."""

    # A bucket keeps only whole parts of an interrupted upload.
    SIZE = 24 << 20
    SENT = 20 << 20
    PATH = "/inbox/large.csv"

    def connect(self, node, partner):
        transport = paramiko.Transport((node.address, SFTP_PORT))
        transport.connect(username=partner, pkey=paramiko.PKey.from_path(self.company.work / "key"))
        return transport

    def kept(self, node, partner):
        with self.connect(node, partner) as transport:
            return transport.open_sftp_client().stat(self.PATH).st_size

    def create(self, node):
        self.content = random_text(self.SIZE)
        self.sizes = {}
        for partner in SENDERS:
            with self.connect(node, partner) as transport:
                file = transport.open_sftp_client().open(self.PATH, "wb", bufsize=0)
                file.write(self.content[: self.SENT])
            self.sizes[partner] = eventually("the partial upload", lambda partner=partner: self.kept(node, partner))

    def check(self, node):
        for partner, size in self.sizes.items():
            # This release has a client repeat up to 255 KiB, and the previous one a byte.
            kept = self.kept(node, partner)
            assert size - (256 << 10) < kept <= size, (partner, kept, size)
            assert "large.csv" not in self.company.received(partner)

    def use(self, node):
        local = self.company.work / "large.csv"
        local.write_text(self.content)
        options = ["-F", "none", "-i", self.company.work / "key", "-oStrictHostKeyChecking=no", "-oUserKnownHostsFile=/dev/null"]
        for partner in SENDERS:
            run("sftp", *options, "-P", SFTP_PORT, "-b", "-", f"{partner}@{node.address}", input=f"reput {local} {self.PATH}\n")
        for partner in SENDERS:
            self.company.await_received(partner, "large.csv", self.content)
            (self.company.files / f"erp/{partner}/large.csv").unlink()


class PulledFile(Item):
    """A statement that stays on the bank's server, and must not be fetched again."""

    def create(self, node):
        self.pull(node, "statement-1.csv")

    def pull(self, node, name):
        statement = self.company.bank / "statements" / name
        statement.write_text(self.content)
        os.utime(statement, (1_700_000_000, 1_700_000_000))
        eventually(name, lambda: node.cli("transfer run bank-in --wait") and name in self.company.received("bank"))

    def check(self, node):
        node.cli("transfer run bank-in --wait")
        assert self.company.received("bank") == {"statement-1.csv": self.content}

    def use(self, node):
        self.pull(node, "statement-2.csv")
        assert self.company.received("bank") == {"statement-1.csv": self.content, "statement-2.csv": self.content}


class HeldPayment(Item):
    """A payment that waits to be released."""

    def is_held(self, node):
        return [alert["cause"] for alert in node.json("transfer status bank-out")["alerts"]] == ["held"]

    def create(self, node):
        node.cli("transfer set bank-out --require-release true --wait --wait-timeout 60")
        (self.company.files / "partners/bank/outbox/payment.xml").write_text(self.content)
        eventually("the payment to be held", lambda: self.is_held(node))
        self.id = tracked(node, "payment.xml", "waiting")

    def check(self, node):
        assert tracked(node, "payment.xml", "waiting") == self.id
        eventually("the held payment", lambda: self.is_held(node))
        assert files_in(self.company.bank / "payments") == {}

    def use(self, node):
        node.cli(f"file release --yes {self.id}")
        eventually("the payment", lambda: files_in(self.company.bank / "payments") == {"payment.xml": self.content})


class FileInDoubt(Item):
    """An AS2 message whose receipt had the wrong digest."""

    def requests(self):
        return [request for request in self.company.initech.call("received") if request["name"] == "invoice.edi"]

    def create(self, node):
        self.company.initech.call("behave", behavior="wrong-digest")
        self.company.send(node, "initech", "invoice.edi", self.content)
        self.id = tracked(node, "invoice.edi", "in-doubt")
        self.company.initech.call("behave", behavior="")

    def check(self, node):
        assert tracked(node, "invoice.edi", "in-doubt") == self.id
        assert len(self.requests()) == 1

    def use(self, node):
        node.cli(f"file retry {self.id}")
        assert tracked(node, "invoice.edi", "delivered") == self.id
        assert len(self.requests()) == 2


class As2Message(Item):
    """A received message. Its sender repeats it, as if the receipt had been lost."""

    def post(self, node):
        peer = self.company.initech
        assert peer.call("post", id=self.message, url=f"http://{node.address}:8080/as2") == 200
        assert peer.call("receipt", id=self.message)["disposition"].startswith("processed")

    def create(self, node):
        (self.company.work / "order.edi").write_text(self.content)
        self.message = self.company.initech.call("build", file=str(self.company.work / "order.edi"), name="order.edi")
        self.post(node)
        self.id = tracked(node, "order.edi", "delivered")
        self.receipt = node.cli(f"file receipt {self.id}")

    def check(self, node):
        assert node.cli(f"file receipt {self.id}") == self.receipt
        assert self.company.received("initech") == {"order.edi": self.content}

    def use(self, node):
        self.post(node)
        assert files_in(self.company.files / "partners/initech/inbox") == {}
        assert tracked(node, "order.edi", "delivered") == self.id
        self.check(node)


class ShareLink(Item):
    def create(self, node):
        self.company.web(node, "staff", "/dav/offer.txt", "-T", "-", input=self.content)
        request = json.dumps({"kind": "download", "paths": ["/offer.txt"]})
        self.link = json.loads(self.company.web(node, "staff", "/api/files/v1/shares", "--json", request))

    def download(self, node):
        path = urllib.parse.urlsplit(self.link["url"]).path
        return run(*CURL, "--data", "password=", f"https://{node.address}:{HTTPS_PORT}{path}", check=False)

    def check(self, node):
        assert self.download(node) == self.content

    def use(self, node):
        node.cli(f"account share revoke {self.link['id']}")
        assert self.download(node) != self.content


class Alerts(Item):
    """The alerts that the items above have raised."""

    def current(self, node):
        return {(alert["id"], alert["explanation"]["since"]) for alert in node.json("alert list")["alerts"]}

    def create(self, node):
        self.alerts = eventually("alerts", lambda: len(alerts := self.current(node)) >= 2 and alerts)

    def check(self, node):
        eventually(f"the alerts {self.alerts}", lambda: self.current(node) >= self.alerts)

    def use(self, node):
        eventually("the alerts to end with their causes", lambda: not self.current(node) & self.alerts)


class Configuration(Item):
    """Every object with its history, and the host key."""

    def objects(self, node):
        return node.json("export")["objects"]

    def create(self, node):
        self.exported = self.objects(node)
        self.changes = node.json("history --limit 1000")
        self.host_key = node.host_key()

    def check(self, node):
        assert self.objects(node) == self.exported
        assert node.json("history --limit 1000")[-len(self.changes) :] == self.changes
        assert node.host_key() == self.host_key

    def use(self, node):
        assert "findings: 0" in node.cli("events verify")


ITEMS = [StoredFiles, ArchivedFiles, PartialUploads, PulledFile, HeldPayment, FileInDoubt, As2Message, ShareLink, Alerts, Configuration]
