"""Writes files and leaves without a reply to CLOSE. Each file is named after the way in which its client left."""

import contextlib
import socket

import paramiko
from client import check_equal, exit_now
from rawsftp import *


def start_upload(name):
    raw = RawSftp()
    handle = raw.open(name, FOR_WRITE | CREATE | TRUNCATE)
    check_equal(raw.write(handle, 0, b"content"), OK, "WRITE")
    return raw, handle


def end_connection(raw):
    """Closes the TCP connection without an SSH message, and waits for the server to close its side."""
    # After a disconnect message, the server may close first.
    with contextlib.suppress(OSError):
        raw.transport.sock.shutdown(socket.SHUT_WR)
    raw.transport.join(20)


raw, _ = start_upload(b"eof")
raw.channel.shutdown_write()
check_equal(raw.channel.recv_exit_status(), 0, "exit status")

raw, _ = start_upload(b"channel-closed")
raw.channel.close()
end_connection(raw)

raw, _ = start_upload(b"disconnect-message")
message = paramiko.Message()
message.add_byte(paramiko.common.cMSG_DISCONNECT)
message.add_int(11)
message.add_string("")
message.add_string("")
raw.transport._send_user_message(message)
end_connection(raw)

raw, _ = start_upload(b"connection-lost")
end_connection(raw)

raw, _ = start_upload(b"incomplete-packet")
raw.channel.sendall(struct.pack(">IB", 100, WRITE))
raw.channel.shutdown_write()
raw.channel.recv_exit_status()

# The fsync keeps the CLOSE queued until the channel is gone.
raw, handle = start_upload(b"close-not-awaited")
requests = [(EXTENDED, ssh_string(b"fsync@openssh.com") + ssh_string(handle))] * 20 + [(CLOSE, ssh_string(handle))]
raw.channel.sendall(b"".join(ssh_string(struct.pack(">BI", kind, 9) + body) for kind, body in requests))
end_connection(raw)
exit_now()
