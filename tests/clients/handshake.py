"""Sends invalid data before and during the SSH handshake, and out-of-order messages before authentication."""

import os
import socket
import struct
import time
from concurrent.futures import ThreadPoolExecutor

import paramiko

from client import ARGS, check, connect_ssh, connect_tcp, exit_now
from rawsftp import RawSftp

bystander = RawSftp()


def read_banner(sock):
    data = b""
    while b"\n" not in data:
        chunk = sock.recv(1024)
        if not chunk:
            break
        data += chunk
    return data


def packet_types(data):
    """Returns the types of the unencrypted packets in `data`."""
    types = []
    while len(data) > 5:
        types.append(data[5])
        data = data[4 + struct.unpack(">I", data[:4])[0] :]
    return types


def expect_disconnect(sock, label, may_stay_open, seconds):
    """Checks that the server closes the connection within `seconds` and sends little data until then.

    With `may_stay_open`, the server may instead respond to a valid but out-of-order packet with UNIMPLEMENTED. The
    connection then stays open until the login grace time expires.
    """
    sock.settimeout(seconds)
    response = b""
    try:
        while True:
            chunk = sock.recv(65536)
            if not chunk:
                break
            response += chunk
            check(len(response) < 1 << 20, "%s: the server sent too much data" % label)
    except socket.timeout:
        check(may_stay_open, "%s: the connection is still open after %d s" % (label, seconds))
        unexpected = set(packet_types(response)) - {1, 2, 3, 4, 20}
        check(not unexpected, "%s: the server sent unexpected message types %s" % (label, unexpected))
    except OSError:
        pass
    sock.close()


def send_after_banner(label, *parts, may_stay_open=False):
    sock = connect_tcp()
    response = read_banner(sock)
    check(response.startswith(b"SSH-2.0-"), "%s: unexpected banner %r" % (label, response))
    try:
        for part in parts:
            sock.sendall(part)
    except OSError:
        pass
    expect_disconnect(sock, label, may_stay_open, 1 if may_stay_open else 15)
    check(bystander.is_alive(), "%s: another session was affected" % label)


client_version = b"SSH-2.0-test\r\n"
send_after_banner("HTTP", b"GET / HTTP/1.1\r\nHost: x\r\n\r\n")
send_after_banner("TLS", b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03" + os.urandom(500))
send_after_banner("zeros", b"\0" * 65536)
send_after_banner("random bytes", os.urandom(65536))
send_after_banner("an unterminated line", b"A" * 1_000_000)
send_after_banner("many non-SSH lines", b"no SSH\r\n" * 100_000)
send_after_banner("SSH 1", b"SSH-1.5-old\r\n")
send_after_banner("random bytes after the version", client_version, os.urandom(100_000))
send_after_banner("a packet of 4 GiB", client_version, b"\xff\xff\xff\xff" + os.urandom(100))
send_after_banner("a packet of 0 bytes", client_version, b"\0\0\0\0" * 100)
send_after_banner("padding longer than the packet", client_version, struct.pack(">IB", 12, 255) + os.urandom(100))


def build_packet(payload):
    padding = 8 - (len(payload) + 5) % 8
    padding += 8 if padding < 4 else 0
    return struct.pack(">IB", len(payload) + padding + 1, padding) + payload + b"\0" * padding


send_after_banner("an empty KEXINIT", client_version, build_packet(b"\x14"))
send_after_banner(
    "KEXINIT with a list of 4 GiB", client_version, build_packet(b"\x14" + b"c" * 16 + b"\xff\xff\xff\xff")
)
send_after_banner(
    "KEXINIT with no algorithm", client_version, build_packet(b"\x14" + b"c" * 16 + b"\0\0\0\0" * 10 + b"\0" * 5)
)
send_after_banner("NEWKEYS first", client_version, build_packet(b"\x15"), may_stay_open=True)
send_after_banner(
    "unencrypted USERAUTH_REQUEST",
    client_version,
    build_packet(b"\x32" + b"\0\0\0\4root\0\0\0\x0essh-connection\0\0\0\4none"),
    may_stay_open=True,
)
send_after_banner("unencrypted USERAUTH_SUCCESS", client_version, build_packet(b"\x34"), may_stay_open=True)
send_after_banner(
    "unencrypted CHANNEL_OPEN",
    client_version,
    build_packet(b"\x5a\0\0\0\7session\0\0\0\0\0\x20\0\0\0\0\x80\0"),
    may_stay_open=True,
)


def build_message(kind, *strings, tail=b""):
    result = paramiko.Message()
    result.add_byte(bytes([kind]))
    for string in strings:
        result.add_string(string)
    result.add_bytes(tail)
    return result


# Between key exchange and authentication, the server must not act on messages of a later stage or on messages that only
# a server sends. This applies both before and after the ssh-userauth service request.
OUT_OF_ORDER_MESSAGES = {
    "USERAUTH_SUCCESS": build_message(52),
    "CHANNEL_OPEN": build_message(90, b"session", tail=struct.pack(">III", 0, 1 << 21, 32768)),
    "CHANNEL_REQUEST": build_message(98, tail=struct.pack(">I", 0) + b"\0\0\0\tsubsystem\1\0\0\0\4sftp"),
    "CHANNEL_DATA": build_message(94, tail=struct.pack(">I", 0) + b"\0\0\0\5\0\0\0\1\1"),
    "CHANNEL_WINDOW_ADJUST": build_message(93, tail=struct.pack(">II", 0, 0xFFFFFFFF)),
    "CHANNEL_CLOSE": build_message(97, tail=struct.pack(">I", 5)),
    "GLOBAL_REQUEST": build_message(80, b"tcpip-forward", tail=b"\1\0\0\0\0\0\0\0\0"),
    "USERAUTH_INFO_RESPONSE": build_message(61, tail=struct.pack(">I", 0)),
    "USERAUTH_INFO_RESPONSE with 2^32 - 1 responses": build_message(61, tail=struct.pack(">I", 0xFFFFFFFF)),
    "an unknown message": build_message(192),
}
for number in (6, 51, 53, 60, 81, 82, 91, 92, 95, 96, 99, 100):
    OUT_OF_ORDER_MESSAGES["message %d" % number] = build_message(number, tail=b"\0" * 16)
# The server must parse the key blob and never treat it as a file path.
for signed, signature in (b"\0", ()), (b"\1", (b"/dev/null",)):
    key_fields = build_message(0, b"ssh-ed25519", b"../../../etc/passwd", *signature).asbytes()[1:]
    user = ARGS["account"].encode()
    OUT_OF_ORDER_MESSAGES["a path as the key, %r" % signed] = build_message(
        50, user, b"ssh-connection", b"publickey", tail=signed + key_fields
    )


def check_not_authenticated(label, *messages):
    """Checks that sending `messages` neither authenticates the client nor allows it to open a channel."""
    connection = connect_ssh(auth=False)
    for message in messages:
        connection._send_message(message)
    time.sleep(0.05)
    check(not connection.is_authenticated(), "%s: authenticated without credentials" % label)
    try:
        connection.open_session(timeout=1)
    except Exception:
        pass
    else:
        raise SystemExit("FAILED: %s: a channel was opened without authentication" % label)
    connection.close()


service_request = build_message(5, b"ssh-userauth")
# Most cases wait for a timeout, so run them in parallel. A node allows 20 unauthenticated connections per address.
with ThreadPoolExecutor(6) as pool:
    futures = {}
    for label, message in OUT_OF_ORDER_MESSAGES.items():
        futures[label] = pool.submit(check_not_authenticated, label, message)
        futures[label + " after the service request"] = pool.submit(
            check_not_authenticated, label, service_request, message
        )
    for label, future in futures.items():
        future.result()
        check(bystander.is_alive(), "%s: another session was affected" % label)
exit_now()
