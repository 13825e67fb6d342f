"""Argument parsing, connection setup and assertions shared by the test clients. Contains no product logic."""

import json
import os
import socket
import sys
import threading
import time

ARGS = json.loads(sys.argv[1])


def check(condition, message):
    """Exits with `message` unless `condition` is true."""
    if not condition:
        raise SystemExit("FAILED: " + message)


def check_equal(actual, expected, label):
    """Exits unless `actual` equals `expected`. Long values are truncated in the message."""
    if actual != expected:
        raise SystemExit("FAILED: %s: got %.300r, expected %.300r" % (label, actual, expected))


def expect_error(action, label, error_type=Exception):
    """Runs `action`, which must raise `error_type`, and returns the exception."""
    try:
        action()
    except error_type as error:
        return error
    raise SystemExit("FAILED: %s was not rejected" % label)


def report(**fields):
    """Prints `fields` and the current Unix time as one line of JSON."""
    fields["time"] = time.time()
    print(json.dumps(fields), flush=True)


def connect_tcp(timeout=20, host=None):
    """Connects from this client's source address to the node, or to `host` if given."""
    return socket.create_connection((host or ARGS["host"], ARGS["port"]), timeout, (ARGS["from"], 0))


def connect_ssh(auth=True, host=None):
    """Returns a connected paramiko transport with default settings, authenticated if `auth` is true."""
    import paramiko

    connection = paramiko.Transport(connect_tcp(host=host))
    connection.start_client()
    if auth:
        authenticate(connection)
    return connection


def authenticate(connection):
    """Authenticates with the key from the arguments, or with the password if there is no key."""
    import paramiko

    if ARGS.get("key"):
        connection.auth_publickey(ARGS["account"], paramiko.Ed25519Key.from_private_key_file(ARGS["key"]))
    else:
        connection.auth_password(ARGS["account"], ARGS["password"])


def connect_sftp(host=None):
    """Returns an authenticated SFTP client for the node, or for `host` if given.

    Its transport is `.get_channel().get_transport()`.
    """
    import paramiko

    client = paramiko.SFTPClient.from_transport(connect_ssh(host=host))
    client.get_channel().settimeout(60)
    return client


def start_sftp_session(watch_close=True):
    """Returns an authenticated SFTP client for a script that reads commands from stdin.

    Reports {"started"} on success; reports {"ended"} and exits if the login fails. With `watch_close`, also reports
    {"ended"} and exits when the server closes the session.
    """
    try:
        client = connect_sftp()
    except Exception as error:
        report(ended="%s: %s" % (type(error).__name__, error))
        exit_now()
    report(started=True)

    def watch():
        connection = client.get_channel().get_transport()
        while connection.is_active() and not client.get_channel().closed:
            time.sleep(0.01)
        report(ended="the server closed")
        exit_now()

    if watch_close:
        threading.Thread(target=watch, daemon=True).start()
    return client


def close_checked(client, file):
    """Closes a paramiko file and raises any error from the server, which paramiko's close() would ignore."""
    from paramiko.sftp import CMD_CLOSE

    file.flush()
    if file.pipelined:
        client._finish_responses(file)
        file._check_exception()
    file._closed = True
    client._request(CMD_CLOSE, file.handle)


def asyncssh_options():
    """Returns the options for asyncssh.connect."""
    options = dict(
        host=ARGS["host"],
        port=ARGS["port"],
        username=ARGS["account"],
        known_hosts=None,
        local_addr=(ARGS["from"], 0),
        config=None,
        agent_path=None,
        login_timeout=20,
        connect_timeout=20,
    )
    if ARGS.get("both"):
        options.update(client_keys=[ARGS["key"]], password=ARGS["password"])
    elif ARGS.get("key"):
        options.update(client_keys=[ARGS["key"]], preferred_auth="publickey")
    else:
        options.update(password=ARGS["password"], client_keys=None, preferred_auth="password")
    return options


def random_bytes(seed, length):
    """Returns `length` pseudo-random bytes determined by `seed`."""
    import random

    return random.Random(seed).randbytes(length)


# The server must treat file names as opaque bytes and return each of these unchanged.
UNUSUAL_NAMES = [
    b"a blank",
    b" at both ends ",
    b"new\nline",
    b"tab\tand\x01control\x7f",
    b"quote\"s'and`more",
    b"back\\slash\\..\\up",
    b"\xff\xfe\x80 not UTF-8",
    "\u00fc\u4e2d\U0001f6a2 text".encode(),
    b"-dash",
    b"*?[glob]",
    b"$HOME;`id`|&",
    b"' OR 1=1 --",
    b"%2e%2e%2f",
    b"...",
    b".hidden",
    b"n" * 255,
]


def run_with_timeout(function, seconds):
    """Runs `function` in a thread and exits with an error if it takes longer than `seconds`."""
    thread = threading.Thread(target=function, daemon=True)
    thread.start()
    thread.join(seconds)
    check(not thread.is_alive(), "timed out after %s seconds" % seconds)


def exit_now():
    """Exits successfully without waiting for library threads."""
    sys.stdout.flush()
    os._exit(0)
