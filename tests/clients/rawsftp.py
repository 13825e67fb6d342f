"""Packet-level SFTP version 3 client over a paramiko channel. Sends both valid packets and arbitrary bytes."""

import struct

from client import connect_ssh

INIT, VERSION, OPEN, CLOSE, READ, WRITE, LSTAT, FSTAT, SETSTAT, FSETSTAT = range(1, 11)
OPENDIR, READDIR, REMOVE, MKDIR, RMDIR, REALPATH, STAT, RENAME, READLINK, SYMLINK = range(11, 21)
STATUS, HANDLE, DATA, NAME, ATTRS = range(101, 106)
EXTENDED, EXTENDED_REPLY = 200, 201
OK, EOF, NO_SUCH_FILE, PERMISSION_DENIED, FAILURE, BAD_MESSAGE, _, _, OP_UNSUPPORTED = range(9)
FOR_READ, FOR_WRITE, APPEND, CREATE, TRUNCATE, EXCLUSIVE = 1, 2, 4, 8, 16, 32


class ChannelClosedError(Exception):
    """The server closed the channel."""


def ssh_string(value):
    """Encodes `value` as a length-prefixed SSH string."""
    return struct.pack(">I", len(value)) + value


class RawSftp:
    """An SFTP channel."""

    def __init__(self, connection=None, init=True, timeout=20):
        self.transport = connection or connect_ssh()
        self.channel = self.transport.open_session(timeout=timeout)
        self.channel.settimeout(timeout)
        self.channel.invoke_subsystem("sftp")
        self.last_request_id = 0
        self.extensions = {}
        if init:
            self.send(bytes([INIT]) + struct.pack(">I", 3))
            kind, body = self.receive()
            assert kind == VERSION and struct.unpack(">I", body[:4]) == (3,), (kind, body)
            rest = body[4:]
            while rest:
                name, rest = self.split_string(rest)
                value, rest = self.split_string(rest)
                self.extensions[name] = value

    @staticmethod
    def split_string(body):
        """Returns the SSH string at the start of `body` and the remaining bytes."""
        (length,) = struct.unpack(">I", body[:4])
        assert len(body) >= 4 + length, body[:100]
        return body[4 : 4 + length], body[4 + length :]

    def send(self, packet):
        """Sends a packet, prefixed with its length."""
        self.channel.sendall(struct.pack(">I", len(packet)) + packet)

    def read_exact(self, count):
        """Reads exactly `count` bytes."""
        data = b""
        while len(data) < count:
            chunk = self.channel.recv(count - len(data))
            if not chunk:
                raise ChannelClosedError()
            data += chunk
        return data

    def receive(self):
        """Returns the type and body of the next packet."""
        (length,) = struct.unpack(">I", self.read_exact(4))
        assert 1 <= length <= 1 << 20, "invalid packet length %d" % length
        packet = self.read_exact(length)
        return packet[0], packet[1:]

    def send_request(self, kind, body):
        """Sends a request and returns its ID."""
        self.last_request_id += 1
        self.send(bytes([kind]) + struct.pack(">I", self.last_request_id) + body)
        return self.last_request_id

    def receive_response(self, request_id):
        """Reads the next response, which must match `request_id`. Returns its type and its body without the ID."""
        kind, body = self.receive()
        assert body[:4] == struct.pack(">I", request_id), "unexpected request ID in response: %r" % body[:4]
        return kind, body[4:]

    def request(self, kind, body):
        """Sends a request and returns the type and body of the response."""
        return self.receive_response(self.send_request(kind, body))

    def status(self, kind, body):
        """Sends a request and returns the status code, or the negated packet type if the response is not STATUS."""
        response_kind, response = self.request(kind, body)
        return struct.unpack(">I", response[:4])[0] if response_kind == STATUS else -response_kind

    def open(self, path, flags, attributes=b"\0\0\0\0"):
        """Opens a file and returns its handle, or the status code on failure."""
        kind, body = self.request(OPEN, ssh_string(path) + struct.pack(">I", flags) + attributes)
        return self.split_string(body)[0] if kind == HANDLE else struct.unpack(">I", body[:4])[0]

    def close(self, handle):
        """Closes a handle and returns the status code."""
        return self.status(CLOSE, ssh_string(handle))

    def read(self, handle, offset, length):
        """Returns the bytes read, or the status code on failure or end of file."""
        kind, body = self.request(READ, ssh_string(handle) + struct.pack(">QI", offset, length))
        return self.split_string(body)[0] if kind == DATA else struct.unpack(">I", body[:4])[0]

    def write(self, handle, offset, data):
        """Writes `data` and returns the status code."""
        return self.status(WRITE, ssh_string(handle) + struct.pack(">Q", offset) + ssh_string(data))

    def is_alive(self):
        """Returns whether the channel still responds to a simple request."""
        kind, body = self.request(REALPATH, ssh_string(b"."))
        return kind == NAME
