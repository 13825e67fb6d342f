"""Three network namespaces with a delay between them, a Garage node in each, and a minimal S3 client.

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
import re
import select
import socket
import struct
import subprocess
import sys
import time

import jinja2

from servers import REPOSITORY, run, wait_until

GARAGE = os.environ.get("GARAGE", REPOSITORY / "target/test-tools/garage/bin/garage")
ROLE = REPOSITORY / "ansible/roles/argosy"
NETWORK = "10.0.0"
ADDRESSES = [f"{NETWORK}.{number}" for number in (1, 2, 3)]
S3_ADDRESS, BUCKET, KEY_ID, SECRET = "127.0.0.1:3900", "files", "GK" + "1" * 24, "2" * 64

CLONE_NEWNET = 0x40000000
TUNSETIFF, IFF_TUN, IFF_NO_PI, IFF_VNET_HDR = 0x400454CA, 0x1, 0x1000, 0x4000
TUNSETOFFLOAD, TUN_F_CSUM, TUN_F_TSO4 = 0x400454D0, 0x1, 0x2
# The destination in an IPv4 header that follows a virtio header.
DESTINATION = slice(26, 30)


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


class Sites:
    """Creates the sites, and moves the caller to the last one."""

    def __init__(self, round_trip, cleanup):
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
        relay = multiprocessing.get_context("fork").Process(target=delay_packets, args=(devices, round_trip / 2))
        relay.start()
        cleanup.callback(relay.kill)

    @contextlib.contextmanager
    def enter(self, index):
        """Processes and sockets that this thread creates in the block belong to a site."""
        call_libc("setns", self.namespaces[index], CLONE_NEWNET)
        try:
            yield
        finally:
            call_libc("setns", self.namespaces[-1], CLONE_NEWNET)


class Garage:
    """A cluster with the playbook's configuration. `settings` is `argosy_garage_settings`."""

    def __init__(self, sites, folder, settings, cleanup):
        self.sites, self.folder, self.cleanup = sites, folder, cleanup
        (folder / "garage.secret").touch(0o600)
        (folder / "garage.secret").write_text(os.urandom(32).hex())
        indexes = range(len(ADDRESSES))
        self.processes = [self.start_node(index, settings) for index in indexes]
        for index in indexes:
            wait_until("Garage to start", lambda: self.command(index, "status"))
            peer = self.command(index, "node", "id", "--quiet")
            for other in range(index):
                self.command(other, "node", "connect", peer)
            self.command(0, "layout", "assign", "--zone", f"site-{index}", "--capacity", "100G", peer[:16])
        self.command(0, "layout", "apply", "--version", "1")
        for index in indexes:
            wait_until("the layout", lambda: json.loads(self.command(index, "json-api", "GetClusterLayout"))["version"])
        self.command(0, "key", "import", "--yes", KEY_ID, SECRET)
        self.command(0, "bucket", "create", BUCKET)
        self.command(0, "bucket", "allow", "--read", "--write", BUCKET, "--key", KEY_ID)
        self.token = self.command(0, "admin-token", "create", "--quiet", "--scope", "GetClusterStatus", "argosy")

    def start_node(self, index, settings):
        templates = jinja2.Environment(trim_blocks=True, undefined=jinja2.StrictUndefined)
        templates.filters.update(combine=dict.__or__, to_json=json.dumps, bool=bool)
        text = templates.from_string((ROLE / "templates/garage.toml.j2").read_text()).render(
            argosy_address=ADDRESSES[index], argosy_garage_address=ADDRESSES[index],
            argosy_garage_settings=settings, argosy_garage_trusted_network=False)
        config = self.folder / f"garage-{index}.toml"
        config.write_text(text.replace("/etc", str(self.folder)).replace("/var/lib/garage", str(config.with_suffix(""))))
        with self.sites.enter(index), open(config.with_suffix(".log"), "w") as log:
            return self.spawn([GARAGE, "--config", config, "server"], stderr=log, env={"RUST_LOG": "warn"})

    def spawn(self, command, **options):
        process = subprocess.Popen(command, **options)
        self.cleanup.callback(process.wait)
        self.cleanup.callback(process.kill)
        return process

    def command(self, index, *arguments):
        with self.sites.enter(index):
            return run(GARAGE, "--config", self.folder / f"garage-{index}.toml", *arguments, env={}).stdout.strip()

    def knows_free_space(self):
        statuses = [json.loads(self.command(index, "json-api", "GetClusterStatus")) for index in range(len(ADDRESSES))]
        return all(node.get("dataPartition") for status in statuses for node in status["nodes"])

    def start_nodelay_service(self):
        for process in self.processes:
            self.spawn([sys.executable, "-I", ROLE / "files/garage_nodelay.py", str(process.pid)])


class S3:
    """One connection to the Garage node at the caller's site."""

    def __init__(self):
        self.connection = http.client.HTTPConnection(S3_ADDRESS, timeout=60)

    def request(self, method, key, query="", body=None, headers=None):
        """Returns the response, with its body in `content`. `query` must be in the canonical form of Signature Version 4."""
        path = f"/{BUCKET}/{key}"
        now = time.strftime("%Y%m%dT%H%M%SZ", time.gmtime())
        headers = {"host": S3_ADDRESS, "x-amz-content-sha256": "UNSIGNED-PAYLOAD", "x-amz-date": now, **(headers or {})}
        names = ";".join(sorted(headers))
        lines = [f"{name}:{headers[name]}" for name in sorted(headers)]
        digest = hashlib.sha256("\n".join([method, path, query, *lines, "", names, "UNSIGNED-PAYLOAD"]).encode()).hexdigest()
        scope = f"{now[:8]}/garage/s3/aws4_request"
        signature = f"AWS4{SECRET}".encode()
        for text in *scope.split("/"), f"AWS4-HMAC-SHA256\n{now}\n{scope}\n{digest}":
            signature = hmac.digest(signature, text.encode(), "sha256")
        headers["authorization"] = f"AWS4-HMAC-SHA256 Credential={KEY_ID}/{scope},SignedHeaders={names},Signature={signature.hex()}"
        self.connection.request(method, f"{path}?{query}", body, headers)
        response = self.connection.getresponse()
        self.acknowledge()
        response.content = response.read()
        if response.status >= 300:
            sys.exit(f"{method} {key}: {response.status} {response.content}")
        return response

    def acknowledge(self):
        """Without TCP_NODELAY, Garage sends a small body only after the head has been acknowledged."""
        self.connection.sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_QUICKACK, 1)

    def put_parts(self, key, content, part_bytes, concurrency):
        upload = re.search("<UploadId>(.*?)<", self.request("POST", key, "uploads=").content.decode())[1]

        def put_part(start):
            number = start // part_bytes + 1
            body = memoryview(content)[start:start + part_bytes]
            etag = S3().request("PUT", key, f"partNumber={number}&uploadId={upload}", body).headers["etag"]
            return f"<Part><PartNumber>{number}</PartNumber><ETag>{etag}</ETag></Part>"

        with concurrent.futures.ThreadPoolExecutor(concurrency) as pool:
            parts = "".join(pool.map(put_part, range(0, len(content), part_bytes)))
        self.request("POST", key, f"uploadId={upload}", f"<CompleteMultipartUpload>{parts}</CompleteMultipartUpload>")
