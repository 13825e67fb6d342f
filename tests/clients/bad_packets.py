"""Sends malformed SFTP packets on separate channels and checks that a bystander session is unaffected.

The server must respond to each packet with a status or close the channel or connection. A timeout is a failure.
"""

import socket
import struct

import paramiko

from client import check, check_equal, connect_ssh, exit_now
from rawsftp import *

ERROR_CODES = (FAILURE, BAD_MESSAGE, NO_SUCH_FILE)
bystander = RawSftp()


def read_outcome(raw, label):
    """Returns the status code, "type N" for any other response, or "closed" if the channel was closed."""
    try:
        kind, body = raw.receive()
        return struct.unpack(">I", body[4:8])[0] if kind == STATUS else "type %d" % kind
    except (ChannelClosedError, EOFError, OSError, paramiko.SSHException) as error:
        check(not isinstance(error, socket.timeout), "%s: the server neither responded nor closed the channel" % label)
        return "closed"


def malformed_packets():
    """Yields (label, bytes, accepted outcomes) for each malformed packet."""
    request_id = struct.pack(">I", 77)
    yield "packet length of 4 GiB", b"\xff\xff\xff\xff" + b"\x05" + request_id, ("closed", BAD_MESSAGE)
    yield "packet length with the sign bit set", b"\x80\x00\x00\x01" + b"\x05" + request_id, ("closed", BAD_MESSAGE)
    yield "packet length of 16 MiB", struct.pack(">I", 16 << 20) + b"\x06" + request_id, ("closed", BAD_MESSAGE)
    yield "packet length of 0", b"\0\0\0\0", ("closed", BAD_MESSAGE)
    yield "missing request ID", struct.pack(">I", 1) + b"\x05", ("closed", BAD_MESSAGE)
    for kind in (0, 21, 99, 101, 105, 199, 201, 255):
        packet = bytes([kind]) + request_id
        yield "packet type %d" % kind, struct.pack(">I", len(packet)) + packet, (OP_UNSUPPORTED, BAD_MESSAGE, "closed")
    for kind in (
        OPEN,
        CLOSE,
        READ,
        WRITE,
        LSTAT,
        FSTAT,
        SETSTAT,
        FSETSTAT,
        OPENDIR,
        READDIR,
        REMOVE,
        MKDIR,
        RMDIR,
        REALPATH,
        STAT,
        RENAME,
        READLINK,
        SYMLINK,
        EXTENDED,
    ):
        for label, body in (
            ("an empty body", b""),
            ("a truncated string length", b"\0\0"),
            ("a string longer than the packet", b"\0\0\xff\xff/x"),
            ("a string of 4 GiB", b"\xff\xff\xff\xff/x"),
        ):
            packet = bytes([kind]) + request_id + body
            yield (
                "type %d with %s" % (kind, label),
                struct.pack(">I", len(packet)) + packet,
                (BAD_MESSAGE, FAILURE, OP_UNSUPPORTED, "closed"),
            )


def check_malformed_packets():
    for label, data, accepted in malformed_packets():
        raw = RawSftp()
        raw.channel.sendall(data)
        result = read_outcome(raw, label)
        check(result in accepted, "%s: %r, expected one of %r" % (label, result, accepted))
        if result != "closed":
            check(raw.is_alive(), "%s: the channel stopped responding afterwards" % label)
        raw.transport.close()
        check(bystander.is_alive(), "%s: another session was affected" % label)


def check_init_order():
    raw = RawSftp(init=False)
    raw.send_request(STAT, ssh_string(b"/"))
    check(
        read_outcome(raw, "request before INIT") in ("closed", BAD_MESSAGE, FAILURE), "a request before INIT was served"
    )
    raw.transport.close()
    raw = RawSftp()
    raw.send(bytes([INIT]) + struct.pack(">I", 3))
    check(
        read_outcome(raw, "second INIT") in ("closed", BAD_MESSAGE, FAILURE, OP_UNSUPPORTED, "type 2"),
        "bad response to second INIT",
    )
    raw.transport.close()


def check_invalid_values():
    raw = RawSftp()
    for handle in (b"", b"\0\0\0\1", b"99999999", b"/etc/passwd", b"h" * 256, b"h" * 300):
        check(raw.close(handle) in ERROR_CODES, "CLOSE of the unknown handle %r" % handle[:20])
        check(raw.read(handle, 0, 100) in ERROR_CODES, "READ of the unknown handle %r" % handle[:20])
        check(raw.write(handle, 0, b"x") in ERROR_CODES, "WRITE of the unknown handle %r" % handle[:20])
    check_equal(
        raw.status(EXTENDED, ssh_string(b"no-such@example.com") + b"junk"), OP_UNSUPPORTED, "an unknown extension"
    )
    folder = raw.request(OPENDIR, ssh_string(b"/"))
    check_equal(folder[0], HANDLE, "OPENDIR")
    folder = raw.split_string(folder[1])[0]
    check(raw.read(folder, 0, 10) in ERROR_CODES, "READ of a folder handle")
    check_equal(raw.close(folder), OK, "CLOSE of a folder")
    check(raw.close(folder) in ERROR_CODES, "a second CLOSE")
    file = raw.open(b"/values", FOR_READ | FOR_WRITE | CREATE | TRUNCATE)
    check(isinstance(file, bytes), "OPEN: %r" % file)
    check_equal(raw.write(file, 0, b"0123456789"), OK, "WRITE")
    check(raw.status(READDIR, ssh_string(file)) in ERROR_CODES, "READDIR of a file handle")
    for offset in (1 << 63, (1 << 64) - 1):
        result = raw.read(file, offset, 10)
        check(result in ERROR_CODES + (EOF, OP_UNSUPPORTED), "READ at %d: %r" % (offset, result))
    check_equal(raw.read(file, 4, 0xFFFFFFFF), b"456789", "READ of 4 GiB")
    check_equal(raw.read(file, 10, 1), EOF, "READ at end of file")
    check_equal(raw.read(file, 4, 0), b"", "READ of 0 bytes")
    check_equal(raw.close(file), OK, "CLOSE")
    for offset in ((1 << 64) - 1, (1 << 63) - 1):
        overflow_handle = raw.open(b"/beyond", FOR_WRITE | CREATE | TRUNCATE)
        check(raw.write(overflow_handle, offset, b"xx") not in (OK, EOF), "WRITE at %d was accepted" % offset)
        check(raw.close(overflow_handle) in ERROR_CODES, "file was published after a failed WRITE at %d" % offset)
        check_equal(raw.status(STAT, ssh_string(b"/beyond")), NO_SUCH_FILE, "STAT after the failed upload")
    for path in (b"/a\0b", b"/" + b"x" * 5000, b"/" + b"x/" * 3000):
        check(raw.status(STAT, ssh_string(path)) in (NO_SUCH_FILE, FAILURE, BAD_MESSAGE), "STAT of %r" % path[:20])

    result = raw.open(b"/values", FOR_READ, struct.pack(">I", 0xFFFFFFFF))
    check(result in (BAD_MESSAGE, FAILURE, OP_UNSUPPORTED), "OPEN with unknown attribute flags: %r" % result)
    check(raw.is_alive(), "the channel stopped responding")
    raw.transport.close()


def check_truncated_packet():
    """Sends EOF in the middle of a packet. The partial request must not be executed."""
    raw = RawSftp()
    packet = bytes([REMOVE]) + struct.pack(">I", 5) + ssh_string(b"/values")
    raw.channel.sendall(struct.pack(">I", len(packet)) + packet[:-3])
    raw.channel.shutdown_write()
    check(read_outcome(raw, "EOF inside a packet") in ("closed", BAD_MESSAGE), "EOF inside a packet")
    raw.transport.close()
    check(bystander.status(STAT, ssh_string(b"/values")) != NO_SUCH_FILE, "a truncated REMOVE was executed")


def check_request_flood():
    """Sends many requests without reading. All responses must arrive once the client starts to read."""
    raw = RawSftp(timeout=60)
    import threading

    count = 20_000

    def send_requests():
        for _ in range(count):
            raw.send_request(STAT, ssh_string(b"/"))

    thread = threading.Thread(target=send_requests, daemon=True)
    thread.start()
    thread.join(2)
    for _ in range(count):
        kind, _ = raw.receive()
        check(kind == ATTRS, "unexpected response type %d during a STAT flood" % kind)
    raw.transport.close()


for step in (
    check_invalid_values,
    check_init_order,
    check_malformed_packets,
    check_truncated_packet,
    check_request_flood,
):
    step()
    check(bystander.is_alive(), "%s: another session was affected" % step.__name__)
exit_now()
