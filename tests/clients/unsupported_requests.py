"""Checks that the server explicitly rejects unsupported SSH requests and keeps the connection open."""

import struct

import paramiko

from client import check, connect_ssh, exit_now, expect_error
from rawsftp import RawSftp

connection = connect_ssh()
REJECTION_ERROR = paramiko.SSHException


def send_channel_request(channel, name, *strings):
    """Sends a channel request with want-reply set, which some of paramiko's methods do not set."""
    message = paramiko.Message()
    message.add_byte(b"\x62")
    message.add_int(channel.remote_chanid)
    message.add_string(name)
    message.add_boolean(True)
    for string in strings:
        message.add_string(string)
    channel._event_pending()
    connection._send_user_message(message)
    channel._wait_for_event()


def expect_request_rejected(name, action):
    channel = connection.open_session(timeout=10)
    channel.settimeout(10)
    error = expect_error(lambda: action(channel), name, REJECTION_ERROR)
    check("imeout" not in str(error), "%s: no response (%s)" % (name, error))
    channel.close()


def expect_command_rejected(name, action):
    """Checks that a command is either rejected or exits with a non-zero status and a message on stderr."""
    channel = connection.open_session(timeout=10)
    channel.settimeout(10)
    try:
        action(channel)
    except REJECTION_ERROR:
        return
    check(channel.recv(1000) == b"", "%s: unexpected output on stdout" % name)
    check(len(channel.recv_stderr(1000)) > 10, "%s: no error message on stderr" % name)
    check(channel.recv_exit_status() > 0, "%s: the command did not fail" % name)
    channel.close()


expect_command_rejected("shell", lambda channel: channel.invoke_shell())
expect_command_rejected("exec", lambda channel: channel.exec_command("id"))
expect_command_rejected("exec of rm", lambda channel: channel.exec_command("rm -rf /"))
expect_request_rejected("pty", lambda channel: channel.get_pty())
expect_request_rejected("x11", lambda channel: channel.request_x11(handler=lambda *_: None))
expect_request_rejected(
    "environment", lambda channel: send_channel_request(channel, "env", b"LD_PRELOAD", b"/tmp/x.so")
)
expect_request_rejected("agent forwarding", lambda channel: send_channel_request(channel, "auth-agent-req@openssh.com"))
expect_request_rejected("an unknown request", lambda channel: send_channel_request(channel, "no-such@example.com"))
expect_request_rejected("another subsystem", lambda channel: channel.invoke_subsystem("netconf"))
expect_error(lambda: connection.request_port_forward("127.0.0.1", 0), "remote forwarding", REJECTION_ERROR)
error = expect_error(
    lambda: connection.open_channel("direct-tcpip", ("127.0.0.1", 22), ("127.0.0.1", 1), timeout=10),
    "local forwarding",
    REJECTION_ERROR,
)
check(isinstance(error, paramiko.ChannelException), "local forwarding: %r" % error)
expect_error(
    lambda: connection.open_channel("x11", src_addr=("127.0.0.1", 1), timeout=10), "an X11 channel", REJECTION_ERROR
)
expect_error(lambda: connection.open_channel("no-such@example.com", timeout=10), "an unknown channel", REJECTION_ERROR)

# The server cannot send on a channel with a maximum packet size of 0. It must reject the channel without blocking other
# connections.
other = connect_ssh()
other._sanitize_packet_size = lambda size: size
expect_error(lambda: other.open_session(max_packet_size=0, timeout=10), "a channel with a maximum packet size of 0")
check(RawSftp(connection).is_alive(), "SFTP no longer works on another connection")
exit_now()
