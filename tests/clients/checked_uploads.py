"""Uploads with paramiko, rclone and OpenSSH through a relay with a round trip of 50 ms. Each checks its files afterwards."""

import os
import pathlib
import subprocess
import sys

import paramiko
from client import ARGS, authenticate, check_equal

sys.path.append(str(pathlib.Path(__file__).parents[1] / "bench"))
from relay import Relay  # noqa: E402


def connect():
    connection = paramiko.Transport((host, relay.port))
    connection.start_client()
    authenticate(connection)
    return paramiko.SFTPClient.from_transport(connection)


def local_file(name):
    path = pathlib.Path(ARGS["folder"], name)
    path.write_text(name)
    os.utime(path, (1_000_000_000, 1_000_000_000))
    return str(path)


host, account = ARGS["host"], ARGS["account"]
relay = Relay(host, ARGS["port"], 0.05)
try:
    first, second = connect(), connect()
    first.put(local_file("paramiko"), "in/paramiko")
    second.utime("in/paramiko", (2_000_000_000, 2_000_000_000))
    check_equal(second.open("in/paramiko").read(), b"paramiko", "the content through a second connection")
    remote = f":sftp,host={host},port={relay.port},user={account},key_file='{ARGS['key']}':in"
    subprocess.run(["rclone", "--config", "", "--retries", "1", "copy", local_file("rclone"), remote], check=True)
    commands = f"put -p {local_file('openssh')} in/openssh\nchmod 600 in/openssh\nls -l in/openssh\n"
    options = ["-F", "none", "-o", "StrictHostKeyChecking=no", "-o", "UserKnownHostsFile=/dev/null", "-i", ARGS["key"]]
    subprocess.run(["sftp", *options, "-b", "-", "-P", str(relay.port), f"{account}@{host}"], input=commands, text=True,
                   check=True)
finally:
    relay.stop()
