#!/usr/bin/env python3
"""Fills the disks of three Garage nodes until each alert fires, and follows its runbook.

The commands come from the documentation and from the playbook's units. Needs root, Prometheus, libfaketime, and Garage in
the folder of tools, where `tests/run` puts it.
"""

import contextlib
import hashlib
import json
import os
import re
import secrets
import shutil
import signal
import sqlite3
import subprocess
import sys
import textwrap
from pathlib import Path

import clients
from machines import eventually, run
from scenario import PASSWORD, REPOSITORY, main

MIB = 1 << 20
# The default of a storage.
RESERVE = 1024 * MIB
# Above the threshold of GarageLowSpace. The images are sparse.
DISK_SIZE = "6G"
# Seconds after which Garage frees a deleted block.
DELETION_DELAY = 610
# What garage-disk.service allocates beyond the end of the database, and of its log.
PREALLOCATION = 128 * MIB
FILES = 16
SMALL_FILES = 200
CURL = ["curl", "--silent", "--show-error", "--noproxy", "*"]

GARAGE_CONFIG = """
metadata_dir = "{disk}/meta"
data_dir = "{disk}/data"
db_engine = "sqlite"
replication_factor = 3
metadata_fsync = true
data_fsync = true
compression_level = "none"
rpc_timeout_msec = 10000
rpc_bind_addr = "{address}:3901"
rpc_public_addr = "{address}:3901"
rpc_secret = "{secret}"
s3_api = {{ s3_region = "garage", api_bind_addr = "{address}:3900" }}
admin = {{ api_bind_addr = "{address}:3903" }}
"""


def documented(page, heading):
    """Returns the `sh` blocks in a section of a page in docs/operations."""
    text = (REPOSITORY / "docs/operations" / page).read_text()
    section = re.search(rf"^#+ {heading}\n(.*?)(?=^##|\Z)", text, re.MULTILINE | re.DOTALL)[1]
    return [textwrap.dedent(block) for block in re.findall(r"```sh\n(.*?)```", section, re.DOTALL)]


def spawn(log, *command, **options):
    """Starts a process, which ends with the test's PID namespace."""
    with open(log, "ab") as file:
        return subprocess.Popen([str(word) for word in command], stdin=subprocess.DEVNULL, stdout=file, stderr=file, **options)


class Garage:
    """A Garage node with its own ext4 disk and its own clock."""

    def __init__(self, folder, number):
        self.address = f"127.0.0.{number}"
        self.disk = folder / f"garage-{number}"
        self.config = self.disk.with_suffix(".toml")
        self.clock = self.disk.with_suffix(".clock")
        self.filler = self.disk / "filler"
        self.environment = {**os.environ, "GARAGE_CONFIG_FILE": str(self.config), "RUST_LOG": "warn"}
        self.process = None
        self.disk_unit = None

    def create(self, secret):
        image = self.disk.with_suffix(".img")
        run("mkfs.ext4", "-q", "-m0", "-Elazy_journal_init=1", image, DISK_SIZE)
        run("mount", "--mkdir", "-o", "loop,noinit_itable", image, self.disk)
        for folder in ("meta", "data"):
            (self.disk / folder).mkdir()
            (self.disk / folder / "mounted").touch()
        self.config.write_text(GARAGE_CONFIG.format(disk=self.disk, address=self.address, secret=secret))
        self.set_clock(0)
        self.start()
        self.disk_unit = self.start_unit("garage-disk.service")
        self.start_unit("garage-sync.service")

    def start_unit(self, name):
        unit = (REPOSITORY / "ansible/roles/argosy/files" / name).read_text()
        script = re.search(r"^ExecStart=/bin/sh -c '(.*?)'$", unit, re.MULTILINE | re.DOTALL)[1]
        script = self.localize(script.replace("$$", "$").replace("%%", "%").replace("/usr/local/bin/", ""))
        return spawn(self.disk.with_suffix(".log"), "sh", "-c", script, env=self.environment)

    def start(self):
        faketime = {
            "LD_PRELOAD": str(next(Path("/usr/lib").glob("*/faketime/libfaketimeMT.so.1"))),
            "FAKETIME_TIMESTAMP_FILE": str(self.clock),
            "FAKETIME_CACHE_DURATION": "1",
            "FAKETIME_DONT_FAKE_MONOTONIC": "1",
        }
        self.process = spawn(self.disk.with_suffix(".log"), "garage", "server", env={**self.environment, **faketime})
        eventually("Garage", lambda: self.shell("garage status"))

    def stop(self):
        self.process.terminate()
        self.process.wait()

    def set_clock(self, offset):
        self.clock.with_suffix(".new").write_text(f"+{offset}\n")
        self.clock.with_suffix(".new").replace(self.clock)

    def localize(self, script):
        return re.sub(r"sudo (-u garage )?", "", script).replace("/var/lib/garage", str(self.disk))

    def shell(self, script):
        return run("bash", "-e", "-o", "pipefail", "-c", self.localize(script), env=self.environment)

    def free(self):
        return shutil.disk_usage(self.disk).free

    def assert_preallocated(self):
        for name in ("db.sqlite", "db.sqlite-wal"):
            status = (self.disk / "meta" / name).stat()
            spare = status.st_blocks * 512 - status.st_size
            assert spare > PREALLOCATION - MIB, f"{name} has {spare} bytes beyond its end"

    def settled_free(self):
        """Returns the free bytes. Fails for up to a second after a checkpoint of SQLite, which releases preallocated space."""
        self.assert_preallocated()
        free = self.free()
        self.assert_preallocated()
        return free

    def fill(self, remaining):
        """Lets another file take all but `remaining` bytes of the disk."""
        self.filler.unlink(missing_ok=True)
        run("sync", "--file-system", self.disk)
        free = eventually("space for deletions", self.settled_free)
        run("fallocate", "--length", free - remaining, self.filler, check=remaining > 0)

    def take_spare_space(self, name):
        """Has the effect of a file of the database that has used up what garage-disk.service has allocated."""
        self.disk_unit.send_signal(signal.SIGSTOP)
        self.process.send_signal(signal.SIGSTOP)
        os.waitpid(self.process.pid, os.WUNTRACED)

        path = self.disk / "meta" / name
        os.truncate(path, path.stat().st_size)
        run("sync", "--file-system", self.disk)
        run("fallocate", "--length", DISK_SIZE, self.filler, check=False)

        self.process.send_signal(signal.SIGCONT)
        self.disk_unit.send_signal(signal.SIGCONT)

    def leave_no_space_for_blocks(self):
        self.fill(0)
        # The next checkpoint would release this space.
        self.take_spare_space("db.sqlite")

    def knows(self, key):
        """Returns whether this node's own database has an object. A request would ask the other nodes too."""
        with contextlib.closing(sqlite3.connect(f"file:{self.disk}/meta/db.sqlite?mode=ro", uri=True)) as database:
            return any(row.endswith(key.encode()) for (row,) in database.execute("SELECT k FROM tree_object_COLON_table"))

    def block(self, contents):
        name = hashlib.blake2b(contents).hexdigest()[:64]
        return self.disk / "data" / name[:2] / name[2:4] / name

    def block_sizes(self):
        return [block.stat().st_size for block in self.disk.glob("data/??/??/" + "?" * 64)]


class FullDisks:
    """Each stage starts from the state that the previous one left."""

    STAGES = [
        "prepare", "protect", "reach_reserve", "fill_completely", "compact",
        "fill_other_site", "fill_own_site", "fill_two_sites", "damage_copies",
    ]

    def __init__(self, arguments):
        self.folder = arguments.folder / "site"
        self.logs = arguments.folder / "logs"
        self.program = arguments.program
        os.environ["PATH"] = f"{self.folder}/bin:{arguments.tools}/garage/bin:{os.environ['PATH']}"
        os.environ["ARGOSY_DATA"] = str(self.folder / "argosy")
        self.garages = [Garage(self.folder, number) for number in (1, 2, 3)]
        self.key = f"GK{secrets.token_hex(12)}"
        self.secret = secrets.token_hex(32)
        self.acknowledged = {}
        self.client = clients.Client(self.folder, "127.0.0.1", PASSWORD)
        self.changed_files = []

    def save_journals(self):
        shutil.copytree(self.folder, self.logs, ignore=lambda _, names: [name for name in names if not name.endswith(".log")])

    def connect_garages(self):
        peers = [garage.shell("garage node id --quiet").strip() for garage in self.garages]
        for garage in self.garages:
            for peer in peers:
                eventually("a connection", lambda: garage.shell(f"garage node connect {peer}"))
        return peers

    def prepare(self):
        run("ip", "link", "set", "lo", "up")
        run("ip", "address", "add", clients.ADDRESSES["sftp"], "dev", "lo")
        run("mount", "--mkdir", "-t", "tmpfs", "tmpfs", self.folder)
        (self.folder / "bin").mkdir()
        (self.folder / "bin/argosy").symlink_to(self.program)
        secret = secrets.token_hex(32)
        for garage in self.garages:
            garage.create(secret)
        first = self.garages[0]
        for zone, peer in enumerate(self.connect_garages()):
            first.shell(f"garage layout assign --zone {zone} --capacity 1G {peer[:16]}")
        first.shell("garage layout apply --version 1")
        for garage in self.garages:
            eventually("the layout", lambda: garage.shell("garage bucket list"))
        first.shell(f"garage key import --yes {self.key} {self.secret}")
        first.shell(f"garage bucket create files; garage bucket allow --read --write files --key {self.key}")
        self.start_argosy()
        self.start_prometheus()

    def start_argosy(self):
        run("argosy", "init", "--name=node-1", "--peer=127.0.0.1:7400", "--service-address=127.0.0.1", "--admin=127.0.0.1:8443")
        spawn(self.folder / "argosy.log", "argosy", "serve")
        eventually("Argosy", lambda: run("argosy", "status"))
        bucket = {"type": "s3", "endpoint": "http://127.0.0.1:3900", "region": "garage", "bucket": "files"}
        home = {"storage": "replicated", "folder": "/alice", "grants": [{"allow": ["all"]}]}
        objects = [
            {"kind": "storage", "name": "replicated", "spec": {**bucket, "access_key_id": self.key, "secret_access_key": self.secret}},
            {"kind": "certificate", "name": "files", "spec": {"self_signed": {"names": ["127.0.0.1"]}}},
            {"kind": "service", "name": "https", "spec": {"type": "https", "port": 443, "tls": {"certificates": ["files"]}}},
            {"kind": "account", "name": "alice", "spec": {"home": home, "password": PASSWORD}},
        ]
        run("argosy", "apply", "--file", "-", input=json.dumps(objects))
        (self.folder / "known_hosts").write_text(eventually("SFTP", lambda: run("ssh-keyscan", "-p", "2022", "127.0.0.1")))

    def start_prometheus(self):
        """Starts Prometheus with the shipped rules, without their `for` durations."""
        rules = (REPOSITORY / "packaging/prometheus/alerts.yml").read_text()
        (self.folder / "alerts.yml").write_text(re.sub(r" +for: \w+\n", "", rules))
        argosy = {"job_name": "argosy", "scheme": "https", "tls_config": {"insecure_skip_verify": True}}
        config = {
            "global": {"scrape_interval": "2s", "evaluation_interval": "2s"},
            "rule_files": ["alerts.yml"],
            "scrape_configs": [
                {**argosy, "static_configs": [{"targets": ["127.0.0.1:8443"]}]},
                {"job_name": "garage", "static_configs": [{"targets": [f"{garage.address}:3903" for garage in self.garages]}]},
            ],
        }
        (self.folder / "prometheus.yml").write_text(json.dumps(config))
        options = ["--config.file=prometheus.yml", "--storage.tsdb.path=prometheus"]
        spawn(self.folder / "prometheus.log", "prometheus", *options, cwd=self.folder)

    def alerts(self):
        alerts = json.loads(run(*CURL, "--fail", "http://127.0.0.1:9090/api/v1/alerts"))["data"]["alerts"]
        return {alert["labels"]["alertname"] for alert in alerts}

    def reported_free(self):
        """Returns the free bytes of the fullest disk, as Argosy knows them."""
        metrics = run(*CURL, "--insecure", "https://127.0.0.1:8443/metrics")
        found = re.search(r'^argosy_object_store_free_bytes{.*} (.+)', metrics, re.MULTILINE)
        assert found, "the free space is unknown"
        return float(found[1])

    def wait_for_alert(self, name):
        eventually(name, lambda: name in self.alerts())

    def request(self, name, *options):
        """Sends a request as alice, and returns the status."""
        login = ["--insecure", "--user", f"alice:{PASSWORD}", "--output", self.folder / "response", "--write-out", "%{http_code}"]
        return int(run(*CURL, *login, *options, f"https://127.0.0.1/api/files/v1/tree/{name}"))

    def upload(self, name):
        contents = os.urandom(MIB)
        (self.folder / "upload").write_bytes(contents)
        status = self.request(name, "--upload-file", self.folder / "upload")
        if status < 300:
            self.acknowledged[name] = contents
        return status

    def wait_for_upload(self, name):
        def is_accepted():
            status = self.upload(name)
            assert status == 201, f"{status} {(self.folder / 'response').read_text(errors='replace')}"
            return True

        try:
            eventually(f"the upload of {name}", is_accepted)
        except AssertionError:
            print(f"Free MiB: {[garage.free() // MIB for garage in self.garages]}; reserve: {RESERVE // MIB}", flush=True)
            print(run("argosy", "status", check=False), flush=True)
            raise

    def delete(self, name):
        assert self.request(name, "--request", "DELETE") == 204, (self.folder / "response").read_text()
        del self.acknowledged[name]

    def verify(self):
        for name, contents in self.acknowledged.items():
            assert self.request(name) == 200 and (self.folder / "response").read_bytes() == contents, f"{name} is damaged"
        for file in self.changed_files:
            file.verify(self.client)

    def change_files(self):
        for file in self.changed_files:
            file.replace()
            file.append()

    def check_changes_fail(self):
        """A replacement and an append fail, and damage nothing."""
        replaced, appended = self.changed_files
        for change in (replaced.replace, appended.append):
            try:
                change()
            except AssertionError:
                continue
            raise AssertionError(f"`{change.__name__}` was acknowledged")

        self.verify()

    def s3(self, method, keys, contents=b""):
        """Bypasses Argosy, and returns the set of statuses. `keys` may contain a range such as [1-9]."""
        (self.folder / "upload").write_bytes(contents)
        login = ["--aws-sigv4", "aws:amz:garage:s3", "--user", f"{self.key}:{self.secret}", "-Hx-amz-content-sha256: UNSIGNED-PAYLOAD"]
        request = ["--request", method, "--data-binary", f"@{self.folder}/upload", f"http://127.0.0.1:3900/files/{keys}"]
        return set(run(*CURL, *login, "--output", "/dev/null", "--write-out", "%{http_code} ", *request).split())

    def wait_until_freed(self, description, condition):
        """Advances Garage's clocks until it has freed the deleted blocks, and sets them back."""
        offset = 0

        def is_freed():
            nonlocal offset
            offset += DELETION_DELAY
            for garage in self.garages:
                garage.set_clock(offset)
            # Wakes the workers, which sleep by the monotonic clock.
            self.garages[0].shell("garage repair --all-nodes --yes blocks")
            return condition()

        eventually(description, is_freed)
        # Garage's metrics stand still after its clock was set back.
        for garage in self.garages:
            garage.stop()
            garage.set_clock(0)
            garage.start()
        self.connect_garages()

    def protect(self):
        """A Garage that was set up by hand gets no uploads until the documented command has run."""

        def has_warning():
            return "garage" in run("argosy", "status", check=False).lower()

        eventually("the warning", has_warning)
        assert self.upload("refused") >= 400

        (command,) = documented("garage.md", "Use a Garage of your own")
        self.garages[0].shell(command)
        eventually("the warning to end", lambda: not has_warning())
        self.wait_for_upload("kept")
        self.changed_files = [clients.ChangingFile(self.client, name) for name in ("first", "second")]
        self.change_files()
        eventually("Prometheus without an alert", lambda: not any(name.startswith("Garage") for name in self.alerts()))

    def reach_reserve(self):
        for garage in self.garages:
            garage.fill(2 * RESERVE)
        self.wait_for_alert("GarageLowSpace")
        for number in range(FILES):
            assert self.upload(f"old-{number}") == 201, "uploads were refused as early as the alert"
        for garage in self.garages:
            eventually("the copies", lambda: garage.block_sizes().count(MIB) > FILES)
            garage.fill(RESERVE - FILES // 2 * MIB)
        self.wait_for_alert("ArgosyStorageFull")
        assert self.upload("refused") == 507
        assert self.upload("kept") == 507
        self.check_changes_fail()

        clean_up, retry, _ = documented("runbooks.md", "GarageLowSpace")
        for number in range(FILES):
            self.delete(f"old-{number}")
        self.garages[0].shell(clean_up)
        for garage in self.garages:
            garage.shell(retry)
        self.wait_until_freed("free space", lambda: all(garage.block_sizes().count(MIB) == 1 for garage in self.garages))
        self.wait_for_upload("after-reserve")
        self.change_files()
        eventually("the alert to end", lambda: "ArgosyStorageFull" not in self.alerts())

    def fill_completely(self):
        """Deleting works although another program has taken the last byte, and Garage's database has grown since."""
        for garage in self.garages:
            garage.fill(0)
            assert garage.free() == 0
        self.s3("PUT", f"small-[1-{SMALL_FILES}]", os.urandom(3000))
        self.wait_for_alert("GarageDiskFull")
        self.wait_for_alert("ArgosyStorageFull")
        assert self.upload("refused") == 507
        self.check_changes_fail()
        self.delete("kept")
        assert self.s3("DELETE", f"small-[1-{SMALL_FILES}]") == {"204"}
        for garage in self.garages:
            garage.filler.unlink()
        self.wait_for_upload("after-full")
        self.change_files()
        eventually("the alerts to end", lambda: not {"GarageDiskFull", "GarageLowSpace"} & self.alerts())

    def compact(self):
        """The space of deleted small files is returned."""
        *_, compact = documented("runbooks.md", "GarageLowSpace")
        garage = self.garages[2]
        database = garage.disk / "meta/db.sqlite"
        garage.stop()
        size = database.stat().st_size
        garage.shell(compact)
        assert database.stat().st_size < size - SMALL_FILES * 1000, (size, database.stat().st_size)
        garage.start()
        self.connect_garages()
        self.verify()

    def fill_one_site(self, garage):
        """Uploads continue while one site can store no blocks, and then no metadata either. It catches up when it has space."""
        prefix = garage.disk.name
        garage.leave_no_space_for_blocks()
        self.wait_for_alert("GarageDiskFull")
        eventually("Argosy to see the full disk", lambda: self.reported_free() < MIB)
        assert self.upload(f"{prefix}-no-block") == 201
        self.change_files()

        def misses_metadata():
            key = secrets.token_hex(8)
            assert self.s3("PUT", f"{key}-[1-50]", os.urandom(3000)) == {"200"}
            return not garage.knows(f"{key}-1")

        garage.take_spare_space("db.sqlite-wal")
        eventually("a full database", misses_metadata)
        assert self.upload(f"{prefix}-no-metadata") == 201
        self.change_files()
        self.verify()
        assert "ArgosyStorageFull" not in self.alerts()

        missed = [f"{prefix}-no-block", f"{prefix}-no-metadata"]
        assert not any(garage.block(self.acknowledged[name]).exists() for name in missed)
        garage.filler.unlink()
        for name in missed:
            contents = self.acknowledged[name]
            eventually(f"the copy of {name}", lambda: garage.knows(name) and garage.block(contents).read_bytes() == contents)
        eventually("Argosy to see the space", lambda: self.reported_free() > RESERVE)

    def fill_other_site(self):
        self.fill_one_site(self.garages[2])

    def fill_own_site(self):
        self.fill_one_site(self.garages[0])

    def fill_two_sites(self):
        """Garage refuses changes at once, and Argosy as soon as it has the figures."""
        full = self.garages[1:]
        for garage in full:
            garage.leave_no_space_for_blocks()
        self.check_changes_fail()
        assert self.s3("PUT", "one-copy", os.urandom(MIB)) == {"503"}

        self.wait_for_alert("ArgosyStorageFull")
        assert self.upload("refused") == 507

        full[0].filler.unlink()
        self.wait_for_upload("after-two")
        self.change_files()
        full[1].filler.unlink()

    def damage_copies(self):
        """A scrub repairs two truncated copies."""
        contents = self.acknowledged["after-full"]
        damaged = self.garages[1:]
        for garage in damaged:
            os.truncate(garage.block(contents), MIB // 2)

        scrub, delete_damaged = documented("runbooks.md", "GarageBlocksDamaged")
        self.garages[0].shell(scrub)
        self.wait_for_alert("GarageBlocksDamaged")
        for garage in damaged:
            eventually("the repair", lambda: garage.block(contents).read_bytes() == contents)
            assert list(garage.disk.glob("data/**/*.corrupted"))
            garage.shell(delete_damaged)
            assert not list(garage.disk.glob("data/**/*.corrupted"))
        self.verify()


if __name__ == "__main__":
    sys.exit(main(FullDisks, __doc__))
