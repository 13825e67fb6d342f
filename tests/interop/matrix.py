"""Runs real clients against partners with the default settings, at a round trip of 40 ms, and prints a table.

Each case has its own partner. An upload is cut at most once, and a client that then fails is run a second time. The
client must report success, and the destination must end up with exactly one file, which has the right name and bytes.
The partner must be left without an alert, although `alert_delay` has its lowest value.

Three cases are a person's mistakes. After `cancel`, no part of the file may be delivered, and an alert must report what is
held. After `repeat`, the second file must be held with an alert. `wrong-resume` continues the upload of another file.

Run it with the Python of target/test-venv, after `tests/run --part interop` has installed the clients.
"""

import argparse
import concurrent.futures
import contextlib
import dataclasses
import fnmatch
import io
import json
import logging
import os
import pathlib
import random
import shutil
import signal
import ssl
import subprocess
import sys
import tempfile
import textwrap
import time

REPOSITORY = pathlib.Path(__file__).resolve().parents[2]
CASES = ["download", "upload", "cut-start", "cut-middle", "cut-end", "cancel", "repeat", "wrong-resume"]


def parse_arguments():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("argosy", type=pathlib.Path, help="the program to test")
    parser.add_argument("--rows", nargs="+", default=["*"], metavar="PATTERN", help="such as curl-ftps or 'rclone-*'")
    parser.add_argument("--cases", nargs="+", default=CASES, choices=CASES)
    parser.add_argument("--storages", nargs="+", default=["folder", "bucket"], choices=["folder", "bucket"])
    parser.add_argument("--tools", type=pathlib.Path, default=REPOSITORY / "target/test-tools")
    parser.add_argument("--folder", type=pathlib.Path, help="an empty folder in which the files and logs are kept")
    parser.add_argument("--address", default="127.0.75.1", help="the node's loopback address; the next one is also used")
    parser.add_argument("--parallel", type=int, default=10, help="how many clients run at once")
    return parser.parse_args()


OPTIONS = parse_arguments()
# The modules of the benchmarks read this variable when they are imported.
os.environ["ARGOSY"] = str(OPTIONS.argosy.resolve())
sys.path.append(str(REPOSITORY / "tests/bench"))

import paramiko
from cluster import SFTP_PORT, Argosy
from link import Cut, Link
from rows import CANCELLED_FILE_BYTES, MOVE_AFTER_SFTP, NAME, RESUMES, ROWS, JavaClients, Job, Row, openssh_upload
from servers import ARGOSY, run
from storages import Bucket, Folder

HTTPS_PORT = 7480
# Each FTP case has its own service, so that its link knows which data connections to cut. A service takes a block of
# ports: the first for control connections, and the others for data.
FIRST_FTP_PORT = 20_000
PORTS_PER_FTP_SERVICE = 10
# Only detects a file that is never delivered.
DELIVERY_TIMEOUT_SECONDS = 150
# Only detects an alert that never opens or ends.
ALERT_TIMEOUT_SECONDS = 60
OFFICE_PASSWORD = "hands over the files"
# The only partner that is meant to get an alert.
SENTINEL = "sentinel"


@dataclasses.dataclass
class Case:
    row: Row
    kind: str
    number: int
    # Why the case has failed, and what its client reported in each run.
    problem: str = None
    is_held: bool = False
    runs: list = dataclasses.field(default_factory=list)

    @property
    def partner(self):
        return "%s-%s" % (self.row.name, self.kind)

    @property
    def content(self):
        return random.Random(self.partner).randbytes(CANCELLED_FILE_BYTES if self.kind == "cancel" else self.row.file_bytes)

    @property
    def ftp_port(self):
        return FIRST_FTP_PORT + self.number * PORTS_PER_FTP_SERVICE

    @property
    def passive_ports(self):
        return range(self.ftp_port + 1, self.ftp_port + PORTS_PER_FTP_SERVICE)

    @property
    def cut(self):
        if self.kind != "cut-end":
            return {"cut-start": Cut.START, "cut-middle": Cut.MIDDLE, "cancel": Cut.CANCEL}.get(self.kind)
        return Cut.BEFORE_REPLY if self.row.closes_at_once else Cut.BEFORE_CLOSE

    def attempt(self, client, job):
        """Runs the client once, and returns whether it reported success."""
        try:
            client(job)
        except Exception as error:
            self.runs.append("%s: %s" % (type(error).__name__, str(error).strip()))
            return False
        self.runs.append("success")
        return True


def select_cases():
    cases = []
    for row in [*ROWS, MOVE_AFTER_SFTP]:
        if not any(fnmatch.fnmatch(row.name, pattern) for pattern in OPTIONS.rows):
            continue
        for kind in OPTIONS.cases:
            if (kind == "download" and not row.download) or (row is MOVE_AFTER_SFTP and kind != "cut-end"):
                continue
            if kind not in row.faults and (kind != "cancel" or row.can_cancel):
                cases.append(Case(row, kind, len(cases)))
    return cases


def becomes_true(probe, deadline):
    while not probe():
        if time.monotonic() > deadline:
            return False
        time.sleep(0.5)
    return True


class Site:
    """A node with one storage and its services, which `cleanup` stops."""

    def __init__(self, storage, folder, cleanup):
        network, _, host = OPTIONS.address.rpartition(".")
        self.link_address = "%s.%d" % (network, int(host) + 1)
        self.folder = folder
        self.tools = OPTIONS.tools.resolve()

        self.storage = Folder(folder) if storage == "folder" else Bucket(folder, OPTIONS.address, self.tools, cleanup)
        self.node = Argosy(folder, network, nodes=1, first_host=int(host))
        cleanup.callback(self.node.stop)

        self.cli("certificate", "create", "main", "--self-signed", "--name", self.link_address)
        self.cli("settings", "set", "--alert-delay", "1s")
        office = {"password": OFFICE_PASSWORD,
                  "home": {"storage": "files", "folder": "/outgoing", "grants": [{"allow": ["list", "write"]}]}}
        self.apply([{"kind": "storage", "name": "files", "spec": self.storage.spec},
                    {"kind": "account", "name": "office", "spec": office},
                    {"kind": "service", "name": "https",
                     "spec": {"type": "https", "port": HTTPS_PORT, "tls": {"certificates": ["main"]}}}])

        self.certificate = folder / "certificate.pem"
        self.certificate.write_text(ssl.get_server_certificate((OPTIONS.address, HTTPS_PORT)))
        host_key = run("ssh-keyscan", "-t", "ed25519", "-p", SFTP_PORT, OPTIONS.address).stdout
        self.host_key_fingerprint = run("ssh-keygen", "-l", "-f", "-", input=host_key).stdout.split()[1]

        self.java = JavaClients(folder, self.tools, self.certificate)
        cleanup.callback(self.java.stop)

    def cli(self, *arguments, **options):
        try:
            result = run(ARGOSY, *arguments, "--data", self.node.data_dir(0), "--output", "json", **options)
        except subprocess.CalledProcessError as error:
            sys.exit("%s\n%s%s" % (error, error.stdout, error.stderr))
        return json.loads(result.stdout)

    def apply(self, objects):
        self.cli("apply", "-f", "-", "--wait", "--wait-timeout", 60, input=json.dumps({"objects": objects}))

    def create_ftp_services(self, cases):
        services = []
        for case in cases:
            if case.row.protocol not in ("ftp", "ftps"):
                continue
            ports = "%d-%d" % (case.passive_ports[0], case.passive_ports[-1])
            spec = {"type": case.row.protocol, "port": case.ftp_port,
                    "ftp": {"passive_address": self.link_address, "passive_ports": ports}}
            if case.row.protocol == "ftps":
                spec["tls"] = {"certificates": ["main"]}
            services.append({"kind": "service", "name": case.partner, "spec": spec})
        if services:
            self.apply(services)

    def create_partner(self, case):
        """Creates the partner of a case, and returns its password."""
        routes = ["--move-to", "/received/" + case.partner]
        if case.kind == "download":
            routes += ["--send-from", "/outgoing/" + case.partner]
        created = self.cli("partner", "create", case.partner, "--login", "password", *routes, "--wait", "--wait-timeout", 60)
        return created["password"]

    def hand_over(self, case):
        """Gives the route to the outbox a file, as an internal application would."""
        self.put("office", OFFICE_PASSWORD, "/%s/%s" % (case.partner, NAME), case.content)

    def put(self, user, password, path, content):
        with paramiko.Transport((OPTIONS.address, SFTP_PORT)) as transport:
            transport.connect(username=user, password=password)
            transport.open_sftp_client().putfo(io.BytesIO(content), path, confirm=False)

    def listen(self, case, link):
        """Makes the service of a case reachable through `link`, and returns the port for the client."""
        if case.row.protocol in ("sftp", "scp"):
            return link.listen(SFTP_PORT)
        if case.row.protocol == "webdav":
            return link.listen(HTTPS_PORT)

        for port in case.passive_ports:
            link.listen(port, port, starts_with_tls=case.row.protocol == "ftps")
        return link.listen(case.ftp_port)

    def run_client(self, case):
        password = self.create_partner(case)
        home = self.folder / "clients" / case.partner
        home.mkdir(parents=True)

        with contextlib.closing(Link(self.link_address, OPTIONS.address, case.cut, case.row.file_bytes)) as link:
            job = Job(case.row.protocol, self.link_address, self.listen(case, link), case.partner, password, home / NAME,
                      self.certificate, self.host_key_fingerprint, self.tools, self.java)
            if case.kind == "download":
                case.problem = self.download(case, job)
            else:
                mistakes = {"cancel": self.cancel, "repeat": self.repeat, "wrong-resume": self.resume_wrongly}
                case.problem = mistakes.get(case.kind, self.upload)(case, job, link)

    def cancel(self, case, job, link):
        job.file.write_bytes(case.content)
        link.cancel = job.cancel
        # Ctrl-C ends the whole JVM, so a Java client needs its own.
        job.java = JavaClients(job.file.parent, self.tools, shutil.copy(self.certificate, job.file.parent))
        case.attempt(case.row.upload, job)
        job.java.stop()
        job.file.unlink()
        return None if link.has_cut else "the upload did not reach the cancellation"

    def repeat(self, case, job, link):
        deadline = time.monotonic() + DELIVERY_TIMEOUT_SECONDS
        return self.upload(case, job, link) or self.check_destination(case, deadline) or self.upload(case, job, link)

    def resume_wrongly(self, case, job, link):
        with paramiko.Transport((OPTIONS.address, SFTP_PORT)) as transport:
            transport.connect(username=job.user, password=job.password)
            unclosed = transport.open_sftp_client().open("/inbox/" + NAME, "wb")
            unclosed.write(random.Random("another file").randbytes(case.row.file_bytes // 2))
            unclosed.flush()

        job.file.write_bytes(case.content)
        if case.attempt(RESUMES.get(case.row.client, case.row.upload), job):
            return None
        return self.upload(case, job, link)

    def download(self, case, job):
        """Returns the problem, if there is one."""
        self.hand_over(case)
        deadline = time.monotonic() + DELIVERY_TIMEOUT_SECONDS
        if not becomes_true(lambda: self.storage.list("partners/%s/outbox" % case.partner) == [NAME], deadline):
            return "the file did not reach the outbox"

        if not case.attempt(case.row.download, job):
            return "the client failed"
        if not job.file.exists() or job.file.read_bytes() != case.content:
            return "the client reported success without the right bytes"
        return None

    def upload(self, case, job, link):
        """Returns the problem, if there is one. The destination is checked later."""
        job.file.write_bytes(case.content)
        if case.row is MOVE_AFTER_SFTP:
            case.attempt(openssh_upload, dataclasses.replace(job, protocol="sftp", port=link.listen(SFTP_PORT)))
            succeeded = False
        else:
            succeeded = case.attempt(case.row.upload, job)

        if case.cut and not link.has_cut:
            return "the upload did not reach the cut"
        if not succeeded and not case.cut:
            return "the client failed"
        if not succeeded and not case.attempt(case.row.upload, job):
            return "the client failed again after the cut"
        return None

    def check_destination(self, case, deadline):
        """Waits until the route has nothing left to do. Returns the problem, if there is one."""
        def inbox():
            return self.storage.list("partners/%s/inbox" % case.partner)

        def state():
            return self.cli("transfer", "status", case.partner + "-in")["state"]

        def is_held():
            alerts = self.cli("alert", "list", "--partner", case.partner)["alerts"]
            return any(alert["cause"] == "held" and alert["state"] == "open" for alert in alerts)

        def is_settled():
            # A cancelled client can leave its temporary file, which no transfer takes.
            if all(case.kind == "cancel" and name != NAME for name in inbox()):
                return state() == "idle"
            case.is_held = case.kind in ("cancel", "repeat") and is_held()
            return case.is_held

        if not becomes_true(is_settled, deadline):
            return "the transfer is %s, and the inbox has %s" % (state(), inbox())

        folder = "received/" + case.partner
        files = {name: self.storage.read("%s/%s" % (folder, name)) for name in self.storage.list(folder)}
        if files == {NAME: case.content} or (case.kind == "cancel" and not files):
            return None
        descriptions = ["%s (%s)" % (name, "right bytes" if content == case.content else "%d wrong bytes" % len(content))
                        for name, content in files.items()]
        return "the destination has " + (", ".join(descriptions) or "no file")

    def raise_sentinel_alert(self):
        """Leaves an upload under a temporary name. When its alert opens, all earlier requests have been assessed."""
        created = self.cli("partner", "create", SENTINEL, "--login", "password", "--wait", "--wait-timeout", 60)
        self.put(SENTINEL, created["password"], "/inbox/%s.filepart" % NAME, b"unfinished")

    def check_alerts(self, cases):
        """Gives a problem to each of `cases` that is left with an alert. One may have been open during a cut."""
        def alerts():
            return self.cli("alert", "list")["alerts"]

        def has_sentinel_alert():
            return any(alert["partner"] == SENTINEL and alert["state"] == "open" for alert in alerts())

        def false_alarms():
            return [(case, alert) for alert in alerts() for case in cases if alert["partner"] in (case.partner, None)]

        deadline = time.monotonic() + ALERT_TIMEOUT_SECONDS
        if not becomes_true(has_sentinel_alert, deadline):
            sys.exit("error: an upload that has kept its temporary name has raised no alert")
        if becomes_true(lambda: not false_alarms(), deadline):
            return

        for case, alert in false_alarms():
            case.problem = "false alarm `%s`: %s" % (alert["cause"], alert["explanation"]["summary"])


def run_cases(storage, folder):
    cases = select_cases()
    with contextlib.ExitStack() as cleanup:
        site = Site(storage, folder, cleanup)
        site.create_ftp_services(cases)
        with concurrent.futures.ThreadPoolExecutor(OPTIONS.parallel) as clients:
            list(clients.map(site.run_client, cases))
        site.raise_sentinel_alert()

        deadline = time.monotonic() + DELIVERY_TIMEOUT_SECONDS
        for case in cases:
            if case.kind != "download" and not case.problem:
                case.problem = site.check_destination(case, deadline)
        site.check_alerts([case for case in cases if not case.problem and case.kind not in ("cancel", "repeat")])
    return cases


def print_results(storage, cases):
    rows = {}
    for case in cases:
        rows.setdefault(case.row.name, {})[case.kind] = "FAILED" if case.problem else "held" if case.is_held else "ok"

    line = "%-32s" + "%-12s" * len(CASES)
    print(line % ("On a " + storage, *CASES))
    for name, results in rows.items():
        print(line % (name, *(results.get(kind, "-") for kind in CASES)))

    for case in cases:
        if case.problem:
            print("\n%s, %s: %s" % (case.row.name, case.kind, case.problem))
            for number, outcome in enumerate(case.runs, 1):
                print(textwrap.indent("run %d: %s" % (number, outcome), "    "))
    print(flush=True)


def main():
    for pattern in OPTIONS.rows:
        if not fnmatch.filter([row.name for row in [*ROWS, MOVE_AFTER_SFTP]], pattern):
            sys.exit("error: no row matches " + pattern)

    # Paramiko logs each cut connection.
    logging.getLogger("paramiko").addHandler(logging.NullHandler())
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("terminated"))

    has_failed = False
    with tempfile.TemporaryDirectory() as temporary:
        for storage in OPTIONS.storages:
            folder = pathlib.Path(OPTIONS.folder or temporary).resolve() / storage
            folder.mkdir(parents=True)
            cases = run_cases(storage, folder)
            print_results(storage, cases)
            has_failed |= any(case.problem for case in cases)
    sys.exit(1 if has_failed else 0)


main()
