"""Client load: OpenSSH, curl and ftplib upload random files, download them again and compare them."""

import ftplib
import io
import os
import ssl
import subprocess
import threading
import time
from dataclasses import dataclass

from machines import WAIT_TIMEOUT, eventually

# Each protocol has its own client address, by which its connections are found in the load balancer.
ADDRESSES = {"sftp": "10.0.0.101", "https": "10.0.0.102", "ftps": "10.0.0.103"}
LONG_TRANSFER_ADDRESS = "10.0.0.104"
FILE_BYTES = 512 * 1024
# Garage keeps less than 3 KiB in its metadata, where a change takes only one step.
CHANGE_BYTES = 5000
# Seconds after which a transfer has failed, and between two transfers of one client.
TRANSFER_TIMEOUT = 45
PAUSE = 0.3


class Client:
    """Transfers files as alice, and verifies the server with `known_hosts` and `files.crt` in `folder`."""

    def __init__(self, folder, server, password):
        self.folder, self.server, self.password = folder, server, password

    def curl(self, source):
        options = ["--silent", "--show-error", "--fail", "--noproxy", "*", "--cacert", self.folder / "files.crt"]
        return ["curl", *options, "--interface", source, "--user", f"alice:{self.password}"]

    def url(self, protocol, name):
        return f"ftp://{self.server}/{name}" if protocol == "ftps" else f"https://{self.server}/api/files/v1/tree/{name}"

    def transfer(self, protocol, verb, name, local):
        """Runs `put` or `get` in a connection of its own. With SFTP, `reput` appends what the remote file lacks."""
        source, script = ADDRESSES[protocol], ""
        if protocol == "sftp":
            options = ["BatchMode=no", f"UserKnownHostsFile={self.folder}/known_hosts", f"BindAddress={source}"]
            command = ["sshpass", "-e", "sftp", *(f"-o{option}" for option in options), "-P2022", "-b-"]
            command.append(f"alice@{self.server}")
            script = f"get {name} {local}" if verb == "get" else f"{verb} {local} {name}"
        else:
            direction = "--upload-file" if verb == "put" else "--output"
            command = [*self.curl(source), "--ssl-reqd", direction, local, self.url(protocol, name)]
        result = subprocess.run(
            ["timeout", "--verbose", str(TRANSFER_TIMEOUT), *command],
            input=script, capture_output=True, text=True, env={**os.environ, "SSHPASS": self.password},
        )
        assert result.returncode == 0, f"{protocol} {verb} exited with {result.returncode}: {result.stderr}"

    def put(self, protocol, name, contents):
        if protocol == "ftps":
            # curl 7.88 omits close_notify if its send buffer is full, so the server rejects about 1% of its uploads.
            context = ssl.create_default_context(cafile=self.folder / "files.crt")
            options = {"context": context, "timeout": TRANSFER_TIMEOUT, "source_address": (ADDRESSES[protocol], 0)}
            with ftplib.FTP_TLS(self.server, "alice", self.password, **options) as session:
                session.prot_p()
                session.storbinary(f"STOR {name}", io.BytesIO(contents))
            return
        local = self.folder / f"{protocol}.put"
        local.write_bytes(contents)
        self.transfer(protocol, "put", name, local)

    def get(self, protocol, name):
        local = self.folder / f"{protocol}.get"
        local.unlink(missing_ok=True)
        self.transfer(protocol, "get", name, local)
        return local.read_bytes()

    def check_all_protocols(self):
        for protocol in ADDRESSES:
            contents = os.urandom(FILE_BYTES)
            self.put(protocol, "check", contents)
            assert self.get(protocol, "check") == contents, f"{protocol} changed the file"
        return True


class ChangingFile:
    """A file that is replaced and appended to over SFTP. A change that fails must leave the old contents or the new."""

    def __init__(self, client, name):
        self.client = client
        self.name = name
        self.local = client.folder / name.replace("/", "-")
        self.allowed = []
        self.replace()

    def replace(self):
        self.send("put", os.urandom(CHANGE_BYTES))

    def append(self):
        (contents,) = self.allowed
        self.send("reput", contents + os.urandom(CHANGE_BYTES))

    def send(self, verb, contents):
        self.local.write_bytes(contents)
        self.allowed.append(contents)
        self.client.transfer("sftp", verb, self.name, self.local)
        self.allowed = [contents]

    def verify(self, client):
        contents = client.get("sftp", self.name)
        assert contents in self.allowed, f"{self.name} has {len(contents)} other bytes; expected {list(map(len, self.allowed))}"


@dataclass
class Failure:
    protocol: str
    start: float
    end: float
    error: str


class Load:
    """Keeps one client busy for each protocol."""

    def __init__(self, client):
        self.client, self.stopping = client, threading.Event()
        self.verified = dict.fromkeys(ADDRESSES, 0)
        self.failures, self.corrupt = [], []
        self.threads = [threading.Thread(target=self.work, args=[protocol], daemon=True) for protocol in ADDRESSES]
        for thread in self.threads:
            thread.start()

    def work(self, protocol):
        while not self.stopping.wait(PAUSE):
            # A failed upload may keep its name locked, so the next one uses another.
            name, contents = f"{protocol}-{len(self.failures)}", os.urandom(FILE_BYTES)
            start = time.monotonic()
            try:
                self.client.put(protocol, name, contents)
                start = time.monotonic()
                if self.client.get(protocol, name) != contents:
                    self.corrupt.append(name)
                self.verified[protocol] += 1
            except Exception as error:
                self.failures.append(Failure(protocol, start, time.monotonic(), repr(error)))

    def wait_for_progress(self):
        before = dict(self.verified)
        eventually("transfers", lambda: all(self.verified[protocol] >= count + 3 for protocol, count in before.items()))

    def stop(self):
        """Returns the failed transfers."""
        self.wait_for_progress()
        self.stopping.set()
        for thread in self.threads:
            thread.join()
        print(f"  verified round trips: {self.verified}, failed transfers: {len(self.failures)}")
        assert not self.corrupt, f"downloads differed from their uploads: {self.corrupt}"
        return self.failures


class LongUpload:
    """An HTTPS upload that keeps sending until `finish` is called."""

    def __init__(self, client):
        self.client, self.sent, self.stopping = client, bytearray(), threading.Event()
        command = [*client.curl(LONG_TRANSFER_ADDRESS), "--upload-file", "-", client.url("https", "long")]
        self.curl = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.DEVNULL, stderr=subprocess.PIPE)
        self.thread = threading.Thread(target=self.send, daemon=True)
        self.thread.start()

    def send(self):
        while not self.stopping.wait(0.25):
            block = os.urandom(16 * 1024)
            self.curl.stdin.write(block)
            self.sent += block

    def finish(self):
        self.stopping.set()
        self.thread.join()
        _, error = self.curl.communicate(timeout=WAIT_TIMEOUT)
        assert self.curl.returncode == 0, f"the long upload failed: {error}"

    def verify(self):
        assert self.client.get("https", "long") == self.sent, "the long upload is incomplete"
