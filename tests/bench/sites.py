"""Three network namespaces with a delay between them, a node of Garage and of Argosy in each, and a minimal S3 client.

Packets are delayed, not streams as in `relay.py`, so TCP's acknowledgements and congestion control see the distance.
"""

import collections
import concurrent.futures
import contextlib
import ctypes
import fcntl
import hashlib
import hmac
import http.client
import json
import multiprocessing
import os
import pathlib
import re
import select
import socket
import sqlite3
import struct
import subprocess
import sys
import tempfile
import time

from cluster import Argosy, wait_until
from servers import ARGOSY, REPOSITORY, run, use_test_venv

use_test_venv()
import jinja2

TOOLS = pathlib.Path(os.environ.get("TEST_TOOLS", REPOSITORY / "target/test-tools")).resolve()
GARAGE = os.environ.get("GARAGE", TOOLS / "garage/bin/garage")
ROLE = REPOSITORY / "ansible/roles/argosy"
NETWORK = "10.0.0"
ADDRESSES = [f"{NETWORK}.{number}" for number in (1, 2, 3)]
INDEXES = range(len(ADDRESSES))
# The site of the caller.
LOCAL = INDEXES[-1]
S3_ADDRESS, BUCKET, KEY_ID, SECRET = "127.0.0.1:3900", "files", "GK" + "1" * 24, "2" * 64

# Garage's table of objects. `k` is the bucket's ID and the key. `v` lists the versions in MessagePack, with these words.
OBJECTS = "tree_object_COLON_table"
WRITTEN, DELETED = b"etag", b"DeleteMarker"

CLONE_NEWNET = 0x40000000
TUNSETIFF, IFF_TUN, IFF_NO_PI, IFF_VNET_HDR = 0x400454CA, 0x1, 0x1000, 0x4000
TUNSETOFFLOAD, TUN_F_CSUM, TUN_F_TSO4 = 0x400454D0, 0x1, 0x2
# The destination in an IPv4 header that follows a virtio header.
DESTINATION = slice(26, 30)

Request = collections.namedtuple("Request", "method key query body headers", defaults=("", b"", None))


def call_libc(name, *arguments):
    if getattr(ctypes.CDLL(None, use_errno=True), name)(*arguments):
        raise OSError(ctypes.get_errno(), f"{name} failed")


def delay_packets(devices, seconds):
    os.nice(-10)
    packets = collections.deque()
    while True:
        timeout = max(0, packets[0][0] - time.monotonic()) if packets else None
        for device in select.select(devices.values(), [], [], timeout)[0]:
            packets.append((time.monotonic() + seconds, os.read(device, 1 << 17)))
        while packets and packets[0][0] <= time.monotonic():
            _, packet = packets.popleft()
            if device := devices.get(packet[DESTINATION]):
                os.write(device, packet)


@contextlib.contextmanager
def three_sites(round_trip):
    """Restarts the script in a PID namespace, so that no server outlives it, and yields `Sites`. `round_trip` is in seconds."""
    if os.getpid() != 1:
        os.execvp("unshare", ["unshare", "--pid", "--kill-child", "--mount-proc", sys.executable, "-Bu", *sys.argv])

    parent = os.environ.get("BENCH_DIR", TOOLS.parent)
    with tempfile.TemporaryDirectory(dir=parent, prefix="sites-") as name, contextlib.ExitStack() as cleanup:
        folder = pathlib.Path(name).resolve()
        try:
            yield Sites(round_trip, folder, cleanup)
        except (Exception, SystemExit) as error:
            for log in sorted(folder.glob("*.log")):
                print(f"--- {log.name}", *log.read_text().splitlines()[-10:], sep="\n", file=sys.stderr)
            print(getattr(error, "stderr", ""), file=sys.stderr)
            raise


class Sites:
    """Creates the sites, and moves the caller to the last one."""

    def __init__(self, round_trip, folder, cleanup):
        self.folder, self.cleanup = folder, cleanup
        self.namespaces = []
        devices = {}
        for address in ADDRESSES:
            call_libc("unshare", CLONE_NEWNET)
            self.namespaces.append(os.open("/proc/thread-self/ns/net", os.O_RDONLY))
            device = devices[socket.inet_aton(address)] = os.open("/dev/net/tun", os.O_RDWR)
            fcntl.ioctl(device, TUNSETIFF, struct.pack("16sH22x", b"wan", IFF_TUN | IFF_NO_PI | IFF_VNET_HDR))
            # With segmentation offload, Python handles up to 64 KiB at a time although the MTU is 1500.
            fcntl.ioctl(device, TUNSETOFFLOAD, TUN_F_CSUM | TUN_F_TSO4)
            # CUBIC is Debian's default.
            setup = ["link set lo up", "link set wan up txqueuelen 20000", f"address add {address} dev wan",
                     f"route add {NETWORK}.0/24 dev wan congctl cubic"]
            run("ip", "-batch", "-", input="\n".join(setup))
        self.relay = multiprocessing.get_context("fork").Process(target=delay_packets, args=(devices, round_trip / 2))
        self.relay.start()
        cleanup.callback(self.relay.kill)

    @contextlib.contextmanager
    def enter(self, index):
        """Processes and sockets that this thread creates in the block belong to a site."""
        call_libc("setns", self.namespaces[index], CLONE_NEWNET)
        try:
            yield
        finally:
            call_libc("setns", self.namespaces[LOCAL], CLONE_NEWNET)

    def spawn(self, index, name, command, **options):
        with self.enter(index), open(self.folder / f"{name}-{index}.log", "a") as log:
            return self.kill_at_exit(subprocess.Popen(command, stdout=log, stderr=log, **options))

    def kill_at_exit(self, process):
        self.cleanup.callback(process.wait)
        self.cleanup.callback(process.kill)
        return process


class Garage:
    """A cluster with the playbook's configuration. `settings` is `argosy_garage_settings`."""

    def __init__(self, sites, settings=None):
        self.sites, self.folder = sites, sites.folder
        (self.folder / "garage.secret").touch(0o600)
        (self.folder / "garage.secret").write_text(os.urandom(32).hex())
        self.processes = [self.start_node(index, settings or {}) for index in INDEXES]

        for index in INDEXES:
            wait_until("Garage to start", lambda: self.command(index, "status"))
            peer = self.command(index, "node", "id", "--quiet")
            for other in range(index):
                self.command(other, "node", "connect", peer)
            self.command(0, "layout", "assign", "--zone", f"site-{index}", "--capacity", "100G", peer[:16])
        self.command(0, "layout", "apply", "--version", "1")
        for index in INDEXES:
            wait_until("the layout", lambda: json.loads(self.command(index, "json-api", "GetClusterLayout"))["version"])

        self.command(0, "key", "import", "--yes", KEY_ID, SECRET)
        self.command(0, "bucket", "create", BUCKET)
        self.command(0, "bucket", "allow", "--read", "--write", BUCKET, "--key", KEY_ID)
        self.token = self.command(0, "admin-token", "create", "--quiet", "--scope", "GetClusterStatus", "argosy")

    def start_node(self, index, settings, wrapper=()):
        templates = jinja2.Environment(trim_blocks=True, undefined=jinja2.StrictUndefined)
        templates.filters.update(combine=dict.__or__, to_json=json.dumps, bool=bool)
        text = templates.from_string((ROLE / "templates/garage.toml.j2").read_text()).render(
            argosy_address=ADDRESSES[index], argosy_garage_address=ADDRESSES[index],
            argosy_garage_settings=settings, argosy_garage_trusted_network=False)
        config = self.folder / f"garage-{index}.toml"
        config.write_text(text.replace("/etc", str(self.folder)).replace("/var/lib/garage", str(config.with_suffix(""))))
        return self.sites.spawn(index, "garage", [*wrapper, GARAGE, "--config", config, "server"], env={"RUST_LOG": "warn", "NO_COLOR": "1"})

    def command(self, index, *arguments):
        with self.sites.enter(index):
            return run(GARAGE, "--config", self.folder / f"garage-{index}.toml", *arguments, env={}).stdout.strip()

    def sql(self, index, statement, *parameters):
        path = self.folder / f"garage-{index}/meta/db.sqlite"
        with contextlib.closing(sqlite3.connect(path, timeout=60, isolation_level=None)) as database:
            return database.execute(statement, parameters).fetchall()

    def rows(self, index, prefix):
        """Returns what one site has stored about the keys that start with `prefix`."""
        return dict(self.sql(index, f"SELECT k, v FROM {OBJECTS} WHERE instr(substr(k, 33), ?) = 1", prefix.encode()))

    def sites_with(self, prefix, state):
        return [index for index in INDEXES if any(state in row for row in self.rows(index, prefix).values())]

    def knows_free_space(self):
        statuses = [json.loads(self.command(index, "json-api", "GetClusterStatus")) for index in INDEXES]
        return all(node.get("dataPartition") for status in statuses for node in status["nodes"])

    def start_nodelay_service(self):
        for index, process in enumerate(self.processes):
            self.sites.spawn(index, "nodelay", [sys.executable, "-I", ROLE / "files/garage_nodelay.py", str(process.pid)])


class Cluster(Argosy):
    """One node at each site, the storage `replicated`, and the account `bench` with the home `/argosy` and the key file `key`."""

    def __init__(self, garage):
        self.sites = garage.sites
        super().__init__(garage.folder, NETWORK)

        wait_until("Garage to report its free space", garage.knows_free_space)
        self.create("storage", "replicated", {
            "type": "s3", "endpoint": f"http://{S3_ADDRESS}", "region": "garage", "bucket": BUCKET,
            "access_key_id": KEY_ID, "secret_access_key": SECRET,
            "garage": {"admin_endpoints": ["http://127.0.0.1:3903"], "admin_token": garage.token}})

        run("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", self.folder / "key")
        self.create("account", "bench", {
            "keys": [{"key": (self.folder / "key.pub").read_text().strip()}],
            "home": {"storage": "replicated", "folder": "/argosy", "grants": [{"allow": ["all"], "deny": ["links"]}]}})

    def create_node(self, index, *arguments, **options):
        with self.sites.enter(index):
            return super().create_node(index, *arguments, **options)

    def start_node(self, index):
        with self.sites.enter(index):
            return self.sites.kill_at_exit(super().start_node(index))

    def command(self, index, *arguments, **options):
        return run(ARGOSY, *arguments, "--data", self.data_dir(index), **options)

    def create(self, kind, name, spec):
        text = json.dumps({"objects": [{"kind": kind, "name": name, "spec": spec}]})
        wait_until(f"the {kind} to be in effect", lambda: self.command(LOCAL, "apply", "-f", "-", "--wait", input=text))

    def create_transfer(self, folder, **destination):
        """Creates a transfer that moves files from `folder`/in to `folder`/out, and returns the index of its node."""
        self.create("transfer", folder, {
            "source": {"storage": "replicated", "path": f"/argosy/{folder}/in", "stable_for": "1s", "linger": "0s"},
            "destinations": [{"storage": "replicated", "path": f"/argosy/{folder}/out", **destination}],
            "after": "delete"})

        def find_node():
            return re.search(rf"transfer/{folder} .*\bn(\d)\b", self.command(LOCAL, "node", "job", "list").stdout)

        wait_until("the transfer to start", find_node)
        return int(find_node()[1]) - 1


class StatusError(OSError):
    """A store has answered with an error. `errno` is the HTTP status."""


class S3:
    """One connection to the store at the caller's site."""

    root = f"/{BUCKET}"

    def __init__(self):
        self.connection = http.client.HTTPConnection(S3_ADDRESS, timeout=60)

    def sign(self, method, path, query, headers):
        """Returns all headers. `query` must be in the canonical form of Signature Version 4."""
        now = time.strftime("%Y%m%dT%H%M%SZ", time.gmtime())
        headers = {"host": S3_ADDRESS, "x-amz-content-sha256": "UNSIGNED-PAYLOAD", "x-amz-date": now, **headers}
        names = ";".join(sorted(headers))
        lines = [f"{name}:{headers[name]}" for name in sorted(headers)]
        digest = hashlib.sha256("\n".join([method, path, query, *lines, "", names, "UNSIGNED-PAYLOAD"]).encode()).hexdigest()
        scope = f"{now[:8]}/garage/s3/aws4_request"
        signature = f"AWS4{SECRET}".encode()
        for text in *scope.split("/"), f"AWS4-HMAC-SHA256\n{now}\n{scope}\n{digest}":
            signature = hmac.digest(signature, text.encode(), "sha256")
        headers["authorization"] = f"AWS4-HMAC-SHA256 Credential={KEY_ID}/{scope},SignedHeaders={names},Signature={signature.hex()}"
        return headers

    def send(self, method, key, query="", body=b"", headers=None):
        path = f"{self.root}/{key}".rstrip("/")
        headers = self.sign(method, path, query, {"content-length": len(body), **(headers or {})})
        self.connection.request(method, f"{path}?{query}", body, headers)

    def request(self, method, key, query="", body=b"", headers=None):
        """Returns the response, with its body in `content`."""
        self.send(method, key, query, body, headers)
        response = self.connection.getresponse()
        self.acknowledge()
        response.content = response.read()
        if response.status >= 300:
            raise StatusError(response.status, f"{method} {key}: {response.content}")
        return response

    def acknowledge(self):
        """Without TCP_NODELAY, Garage sends a small body only after the head has been acknowledged."""
        if self.connection.sock:
            self.connection.sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_QUICKACK, 1)

    def create_upload(self, key):
        return re.search("<UploadId>(.*?)<", self.request("POST", key, "uploads=").content.decode())[1]

    def copy_request(self, source, key):
        return Request("PUT", key, headers={"x-amz-copy-source": f"{self.root}/{source}"})

    def part_request(self, key, upload, number, body):
        return Request("PUT", key, f"partNumber={number}&uploadId={upload}", body)

    def completion_request(self, key, upload, etags):
        parts = "".join(f"<Part><PartNumber>{number}</PartNumber><ETag>{etag}</ETag></Part>" for number, etag in enumerate(etags, 1))
        return Request("POST", key, f"uploadId={upload}", f"<CompleteMultipartUpload>{parts}</CompleteMultipartUpload>".encode())

    def put_parts(self, key, content, part_bytes, concurrency):
        upload = self.create_upload(key)

        def put_part(start):
            body = memoryview(content)[start:start + part_bytes]
            return S3().request(*self.part_request(key, upload, start // part_bytes + 1, body)).headers["etag"]

        with concurrent.futures.ThreadPoolExecutor(concurrency) as pool:
            self.request(*self.completion_request(key, upload, pool.map(put_part, range(0, len(content), part_bytes))))
