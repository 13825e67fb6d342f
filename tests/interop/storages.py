"""The storages of the matrix. Their files are read directly, so that the server cannot hide any."""

import os
import socket
import subprocess
import urllib.parse
from xml.etree import ElementTree

from servers import run, wait_until


class Folder:
    def __init__(self, folder):
        self.root = folder / "files"
        self.root.mkdir()
        self.spec = {"root": str(self.root)}

    def list(self, folder):
        """Returns the paths of all files below `folder`, relative to it."""
        top = self.root / folder
        paths = [os.path.join(parent, name) for parent, _, names in os.walk(top) for name in names]
        return sorted(os.path.relpath(path, top) for path in paths)

    def read(self, path):
        return (self.root / path).read_bytes()


class Bucket:
    """A bucket of a new MinIO server, which `cleanup` stops."""

    KEY_ID = "matrix-key"
    SECRET = "matrix-secret"

    def __init__(self, folder, address, tools, cleanup):
        # MinIO also binds its port on 127.0.0.1.
        with socket.create_server(("127.0.0.1", 0)) as probe:
            server = "%s:%d" % (address, probe.getsockname()[1])
        self.url = "http://%s/files" % server
        self.spec = {"type": "s3", "endpoint": "http://" + server, "bucket": "files", "access_key_id": self.KEY_ID,
                     "secret_access_key": self.SECRET}

        environment = {"HOME": str(folder), "PATH": os.environ["PATH"], "MINIO_ROOT_USER": self.KEY_ID,
                       "MINIO_ROOT_PASSWORD": self.SECRET, "MINIO_UPDATE": "off", "MINIO_BROWSER": "off"}
        command = [tools / "minio/bin/minio", "server", folder / "minio", "--quiet", "--address", server]
        with open(folder / "minio.log", "w") as log:
            process = subprocess.Popen(command, stdout=log, stderr=log, env=environment)
        cleanup.callback(process.wait)
        cleanup.callback(process.kill)
        wait_until("MinIO to start", lambda: run(*self.curl("-X", "PUT", self.url)))

    def curl(self, *arguments):
        return ["curl", "-fsS", "--noproxy", "*", "--aws-sigv4", "aws:amz:us-east-1:s3", "--user",
                "%s:%s" % (self.KEY_ID, self.SECRET), "-H", "x-amz-content-sha256: UNSIGNED-PAYLOAD", *arguments]

    def list(self, folder):
        """Returns the paths of all files below `folder`, relative to it."""
        prefix = folder + "/"
        reply = run(*self.curl("%s?list-type=2&prefix=%s" % (self.url, urllib.parse.quote(prefix, safe=""))))
        keys = [key.text for key in ElementTree.fromstring(reply.stdout).iterfind(".//{*}Key")]
        return sorted(key.removeprefix(prefix) for key in keys if not key.endswith("/"))

    def read(self, path):
        return subprocess.check_output(self.curl("%s/%s" % (self.url, urllib.parse.quote(path))))
