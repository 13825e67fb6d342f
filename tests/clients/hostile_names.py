"""Fails a login as `user`, then uploads a file to each of `paths` (list) and opens `missing`, which does not exist."""

import io

import paramiko

from client import ARGS, connect_sftp, connect_ssh, exit_now, expect_error

connection = connect_ssh(auth=False)
expect_error(lambda: connection.auth_password(ARGS["user"], "wrong"), "the login", paramiko.AuthenticationException)
connection.close()
client = connect_sftp()
for path in ARGS["paths"]:
    client.putfo(io.BytesIO(b"content"), path)
expect_error(lambda: client.open(ARGS["missing"]), "opening a missing file", OSError)
exit_now()
