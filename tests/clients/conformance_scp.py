"""Conformance test driver for the legacy SCP protocol and the hash commands. Each step uses its own channel."""

import contextlib
import shlex

from client import connect_ssh
from conformance import RejectedError, serve, to_bytes, to_text

DONE = {"done": True}


def shell_quote(path):
    return shlex.quote(path).encode("latin-1")


class Channel:
    """A channel that runs one command on the server."""

    def __init__(self, connection, command):
        self.channel = connection.open_session(timeout=20)
        self.channel.settimeout(30)
        self.channel.exec_command(command)
        self.buffer = b""

    def read_exact(self, count):
        """Reads `count` bytes, or fewer if the channel reaches EOF."""
        while len(self.buffer) < count:
            chunk = self.channel.recv(1 << 16)
            if not chunk:
                break
            self.buffer += chunk
        data, self.buffer = self.buffer[:count], self.buffer[count:]
        return data

    def read_line(self):
        """Reads a line and strips the newline. Returns empty bytes at EOF."""
        line = b""
        while (byte := self.read_exact(1)) not in (b"", b"\n"):
            line += byte
        return line

    def read_ack(self):
        """Reads the acknowledgement of a record and raises `RejectedError` if it reports an error."""
        status = self.read_exact(1)
        if status != b"\0":
            raise RejectedError(status[0] if status else -1, to_text(self.read_line()))

    def send(self, record):
        self.channel.sendall(record)
        self.read_ack()

    def finish(self):
        """Sends EOF, waits for the command to exit, and returns its stdout, stderr and exit status."""
        self.channel.shutdown_write()
        out = self.buffer
        while chunk := self.channel.recv(1 << 16):
            out += chunk
        err = b""
        while chunk := self.channel.recv_stderr(1 << 16):
            err += chunk
        status = self.channel.recv_exit_status()
        return out, err, status


class Record:
    """A file or folder sent by `scp -r -p -f`."""

    def __init__(self, depth, kind, modified, line):
        mode, size, name = line[1:].split(b" ", 2)
        self.depth, self.kind, self.modified = depth, kind, modified
        self.mode, self.size, self.name = int(mode, 8), int(size), name
        self.content = b""


class Scp:
    def __init__(self):
        self.connection = connect_ssh()

    @contextlib.contextmanager
    def open_command(self, command, path):
        channel = Channel(self.connection, command + b" -- " + shell_quote(path))
        try:
            yield channel
        finally:
            channel.channel.close()

    def upload(self, path, flags, records):
        """Sends records to `scp -t`."""
        with self.open_command(b"scp " + flags + b" -t", path) as channel:
            channel.read_ack()
            for record in records:
                channel.send(record)
            out, err, status = channel.finish()
        if status != 0:
            raise RejectedError(status, to_text(out + err))
        return DONE

    def file_records(self, path, source):
        with open(source, "rb") as file:
            content = file.read()
        name = to_bytes(path).rpartition(b"/")[2]
        return [b"C0644 %d %s\n" % (len(content), name), content + b"\0"]

    def put(self, path, source):
        return self.upload(path, b"", self.file_records(path, source))

    def put_with_mtime(self, path, source, time):
        return self.upload(path, b"-p", [b"T%d 0 %d 0\n" % (time, time)] + self.file_records(path, source))

    def create_folder(self, path):
        name = to_bytes(path).rpartition(b"/")[2]
        return self.upload(path, b"-r", [b"D0755 0 %s\n" % name, b"E\n"])

    def download(self, path, flags):
        """Runs `scp -f` and returns all records that it sends."""
        with self.open_command(b"scp " + flags + b" -f", path) as channel:
            records = self.read_records(channel)
            out, err, status = channel.finish()
        if status != 0 or not records:
            raise RejectedError(status, to_text(out + err))
        return records

    @staticmethod
    def read_records(channel):
        records, depth, modified = [], 0, None
        channel.channel.sendall(b"\0")
        while line := channel.read_line():
            record_type = line[:1]
            if record_type in (b"\1", b"\2"):
                raise RejectedError(line[0], to_text(line[1:]))
            if record_type == b"T":
                modified = int(line[1:].split()[0])
            elif record_type == b"E":
                depth -= 1
            else:
                records.append(Record(depth, "folder" if record_type == b"D" else "file", modified, line))
                depth += record_type == b"D"
            channel.channel.sendall(b"\0")
            if record_type == b"C":
                records[-1].content = channel.read_exact(records[-1].size)
                channel.read_ack()
                channel.channel.sendall(b"\0")
        return records

    def get(self, path, destination):
        records = self.download(path, b"")
        with open(destination, "wb") as file:
            file.write(records[0].content)
        return {"downloaded": True}

    def children(self, path):
        return [record for record in self.download(path, b"-r") if record.depth == 1]

    def list(self, path):
        return {"entries": [[to_text(record.name), record.kind, record.size] for record in self.children(path)]}

    def names(self, path):
        return {"names": [to_text(record.name) for record in self.children(path)]}

    def stat_record(self, path):
        return self.download(path, b"-r -p")[0]

    def stat(self, path):
        record = self.stat_record(path)
        return {"stat": [record.kind, record.size]}

    def modified(self, path):
        return {"time": self.stat_record(path).modified}

    def mode(self, path):
        return {"mode": self.stat_record(path).mode}

    def hash(self, path):
        with self.open_command(b"sha256sum", path) as channel:
            out, err, status = channel.finish()
        if status != 0:
            raise RejectedError(status, to_text(err))
        return {"hash": to_text(out).lstrip("\\").split(" ")[0]}


serve(Scp())
