"""Conformance test driver for SFTP. Uses raw packets to preserve the server's status codes and non-UTF-8 names."""

import stat
import struct

from conformance import RejectedError, parse_long_entry, serve, to_bytes, to_text
from rawsftp import *

DONE = {"done": True}
# Maximum data size of one request, even if the server would accept more.
CHUNK_SIZE = 32_768
ATTR_SIZE, ATTR_PERMISSIONS, ATTR_ACMODTIME, ATTR_UIDGID = 1, 4, 8, 2


def kind_from_mode(mode):
    return "folder" if stat.S_ISDIR(mode) else "link" if stat.S_ISLNK(mode) else "file"


class Sftp:
    def __init__(self):
        self.raw = RawSftp()

    def request(self, kind, body):
        """Returns the type and body of the response. Raises `RejectedError` for a status other than OK or EOF."""
        response_kind, response = self.raw.request(kind, body)
        if response_kind == STATUS:
            (code,) = struct.unpack(">I", response[:4])
            if code not in (OK, EOF):
                raise RejectedError(code, to_text(RawSftp.split_string(response[4:])[0]))
        return response_kind, response

    def execute(self, kind, body):
        self.request(kind, body)
        return DONE

    def open(self, path, flags):
        _, response = self.request(OPEN, ssh_string(to_bytes(path)) + struct.pack(">I", flags) + b"\0\0\0\0")
        return ssh_string(RawSftp.split_string(response)[0])

    def upload(self, path, source, flags, offset=0):
        handle = self.open(path, flags)
        with open(source, "rb") as file:
            while chunk := file.read(CHUNK_SIZE):
                self.request(WRITE, handle + struct.pack(">Q", offset) + ssh_string(chunk))
                offset += len(chunk)
        return self.execute(CLOSE, handle)

    def put(self, path, source):
        return self.upload(path, source, FOR_WRITE | CREATE | TRUNCATE)

    def put_at(self, path, source, offset):
        return self.upload(path, source, FOR_WRITE, offset)

    def append(self, path, source):
        return self.upload(path, source, FOR_WRITE | CREATE | APPEND)

    def put_with_mtime(self, path, source, time):
        self.put(path, source)
        return self.set_modified(path, time)

    def get_from(self, path, destination, offset):
        handle = self.open(path, FOR_READ)
        with open(destination, "wb") as file:
            while True:
                response_kind, response = self.request(READ, handle + struct.pack(">QI", offset, CHUNK_SIZE))
                if response_kind != DATA:
                    break
                chunk = RawSftp.split_string(response)[0]
                offset += len(chunk)
                file.write(chunk)
        self.request(CLOSE, handle)
        return {"downloaded": True}

    def get(self, path, destination):
        return self.get_from(path, destination, 0)

    def rename(self, path, to):
        """Renames with OpenSSH's posix-rename extension, which replaces an existing target."""
        return self.execute(
            EXTENDED, ssh_string(b"posix-rename@openssh.com") + ssh_string(to_bytes(path)) + ssh_string(to_bytes(to))
        )

    def rename_new(self, path, to):
        return self.execute(RENAME, ssh_string(to_bytes(path)) + ssh_string(to_bytes(to)))

    def delete(self, path):
        return self.execute(REMOVE, ssh_string(to_bytes(path)))

    def create_folder(self, path):
        return self.execute(MKDIR, ssh_string(to_bytes(path)) + b"\0\0\0\0")

    create_new_folder = create_folder

    def remove_folder(self, path):
        return self.execute(RMDIR, ssh_string(to_bytes(path)))

    def link(self, path, target):
        # The target comes first. This is OpenSSH's argument order, which all servers follow.
        return self.execute(SYMLINK, ssh_string(to_bytes(target)) + ssh_string(to_bytes(path)))

    def read_folder(self, path):
        """Returns (name, long name, attributes) for each entry."""
        _, response = self.request(OPENDIR, ssh_string(to_bytes(path)))
        handle = ssh_string(RawSftp.split_string(response)[0])
        entries = []
        while True:
            kind, response = self.request(READDIR, handle)
            if kind != NAME:
                break
            (count,), rest = struct.unpack(">I", response[:4]), response[4:]
            for _ in range(count):
                name, rest = RawSftp.split_string(rest)
                long_name, rest = RawSftp.split_string(rest)
                attributes, rest = self.parse_attributes(rest)
                if name not in (b".", b".."):
                    entries.append((to_text(name), to_text(long_name), attributes))
        self.request(CLOSE, handle)
        return entries

    @staticmethod
    def parse_attributes(body):
        """Parses the attributes at the start of `body`. Returns (size, mode, mtime) and the remaining bytes."""
        (flags,), body = struct.unpack(">I", body[:4]), body[4:]
        size = mode = modified = None
        if flags & ATTR_SIZE:
            (size,), body = struct.unpack(">Q", body[:8]), body[8:]
        if flags & ATTR_UIDGID:
            body = body[8:]
        if flags & ATTR_PERMISSIONS:
            (mode,), body = struct.unpack(">I", body[:4]), body[4:]
        if flags & ATTR_ACMODTIME:
            (_, modified), body = struct.unpack(">II", body[:8]), body[8:]
        return (size, mode, modified), body

    def list(self, path):
        def to_entry(name, size, mode):
            kind = kind_from_mode(mode)
            return [name, kind, size if kind == "file" else 0]

        return {"entries": [to_entry(name, size, mode) for name, _, (size, mode, _) in self.read_folder(path)]}

    def list_long(self, path):
        return {"entries": [parse_long_entry(long_name) for _, long_name, _ in self.read_folder(path)]}

    def names(self, path):
        return {"names": [name for name, _, _ in self.read_folder(path)]}

    def get_attributes(self, path):
        return self.parse_attributes(self.request(STAT, ssh_string(to_bytes(path)))[1])[0]

    def stat(self, path):
        size, mode, _ = self.get_attributes(path)
        kind = kind_from_mode(mode)
        return {"stat": [kind, size if kind == "file" else 0]}

    def modified(self, path):
        return {"time": self.get_attributes(path)[2]}

    def mode(self, path):
        return {"mode": self.get_attributes(path)[1] & 0o7777}

    def set_modified(self, path, time):
        return self.execute(SETSTAT, ssh_string(to_bytes(path)) + struct.pack(">III", ATTR_ACMODTIME, time, time))

    def set_mode(self, path, mode):
        return self.execute(SETSTAT, ssh_string(to_bytes(path)) + struct.pack(">II", ATTR_PERMISSIONS, mode))

    def hash(self, path):
        body = ssh_string(to_bytes(path)) + ssh_string(b"sha256") + struct.pack(">QQI", 0, 0, 0)
        _, response = self.request(EXTENDED, ssh_string(b"check-file-name") + body)
        _, response = RawSftp.split_string(response)
        algorithm, digest = RawSftp.split_string(response)
        assert algorithm == b"sha256", algorithm
        return {"hash": digest.hex()}


serve(Sftp())
