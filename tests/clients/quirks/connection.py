"""What the FTP and the SFTP server share: the login, the folder, and the sizes and times that they report."""

import contextlib
import itertools
import os
import posixpath
import threading
import time

LOGIN = ("partner", "secret")
# A current time that differs at each reading, so that a client cannot succeed by being fast.
CLOCK = itertools.count(int(time.time()) - 3600)


class Refusal(Exception):
    """A negative reply. Its arguments are the code and the text."""


class Connection:
    """One client of the server whose files are in `root`."""

    cwd = "/"
    listing_offset = 0
    certificate = None

    def __init__(self, sock, root):
        self.sock, self.root = sock, root

    def absolute(self, path):
        return posixpath.normpath("/" + posixpath.join(self.cwd, path).lstrip("/"))

    def local(self, path):
        return self.root / self.absolute(path)[1:]

    def entries(self, path):
        """Returns the name and status of each entry that is still there when its turn comes."""
        found = []
        for name in sorted(os.listdir(self.local(path))):
            with contextlib.suppress(FileNotFoundError):
                found.append((name, (self.local(path) / name).stat()))
        return found

    def size(self, status):
        return status.st_size

    def modified(self, status):
        return int(status.st_mtime)


class Charset:
    """Sends and expects names in `charset`. The folder has them in UTF-8."""

    charset = "cp1252"

    def local(self, path):
        return super().local(os.fsencode(path).decode(self.charset))

    def entries(self, path):
        folder = self.local(path)
        return [(os.fsdecode(name.encode(self.charset)), (folder / name).stat()) for name in sorted(os.listdir(folder))]


class OneSession:
    """Lets `admit` succeed for one connection at a time."""

    sessions, lock = {}, threading.Lock()

    def admit(self):
        with self.lock:
            return self.sessions.setdefault(self.root, self) is self

    def run(self):
        try:
            super().run()
        finally:
            with self.lock:
                if self.sessions.get(self.root) is self:
                    del self.sessions[self.root]
