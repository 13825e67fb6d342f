"""Argosy and Garage at three sites, with SFTP clients."""

import contextlib
import logging
import signal
import socket
import sys

from faults import FaultyGarage
from cluster import SFTP_PORT, wait_until
from servers import run, use_test_venv
from sites import ADDRESSES, INDEXES, Cluster

use_test_venv()
import paramiko

logging.getLogger("paramiko").setLevel(logging.CRITICAL)


def succeeds(action):
    try:
        action()
        return True
    except (OSError, EOFError, paramiko.SSHException):
        return False


class Session(paramiko.SFTPClient):
    def start_upload(self, path, content, mode="w"):
        """Returns the function that closes the file. Unlike paramiko's own, it reports errors."""
        file = self.open(path, mode, bufsize=0)
        file.write(content)
        file._closed = True
        return lambda: self._request(paramiko.sftp.CMD_CLOSE, file.handle)

    def upload(self, path, content, mode="w"):
        self.start_upload(path, content, mode)()

    def download(self, path):
        """Returns the content, None for a missing file, or the error."""
        try:
            with self.open(path) as file:
                return file.read()
        except FileNotFoundError:
            return None
        except OSError as error:
            return error

    def files(self, folder):
        """Returns the contents by name. A listing alone can show deleted files."""
        contents = {name: self.download(f"{folder}/{name}") for name in self.listdir(folder)}
        return {name: content for name, content in contents.items() if content is not None}

    def close(self):
        self.sock.get_transport().close()


class Deployment(Cluster):
    def __init__(self, sites):
        # Six servers would otherwise wait for one disk. Only this script's processes see the mount.
        run("mount", "-t", "tmpfs", "-o", "size=16g,mode=700", "tmpfs", sites.folder)
        sites.cleanup.callback(run, "umount", "--lazy", sites.folder)

        self.garage = FaultyGarage(sites)
        super().__init__(self.garage)
        self.sessions = contextlib.ExitStack()
        self.failures = []

    def login(self, site, account="bench"):
        wait_until(f"node {site} to be ready", lambda: self.is_ready(site))
        with self.sites.enter(site):
            connection = socket.create_connection((ADDRESSES[site], SFTP_PORT))
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)

        transport = paramiko.Transport(connection)
        transport.connect(username=account, pkey=paramiko.Ed25519Key(filename=self.folder / "key"))
        session = self.sessions.enter_context(Session.from_transport(transport))
        session.sock.settimeout(120)
        return session

    def is_ready(self, index):
        with self.sites.enter(index):
            return super().is_ready(index)

    def create_folders(self, folder):
        session = self.login(0)
        for path in folder, f"{folder}/in", f"{folder}/out":
            session.mkdir(path)

    def kill(self, site):
        self.stop_node(site, signal.SIGKILL)

    def recover(self):
        """Ends all sessions, restarts killed nodes, and waits until the cluster is healthy."""
        self.sessions.close()
        for index in INDEXES:
            if self.processes[index].poll() == -signal.SIGKILL:
                self.processes[index] = self.start_node(index)

        for index in INDEXES:
            wait_until(f"node {index} to recover", lambda: self.is_ready(index) and self.command(index, "status"))

    def report(self, case, problems):
        print(f"{case}: {'FAILED: ' + ', '.join(problems) if problems else 'ok'}")
        self.failures += problems

    def finish(self):
        if self.failures:
            sys.exit(f"{len(self.failures)} checks failed")
