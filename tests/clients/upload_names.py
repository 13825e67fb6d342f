"""Uploads a small file under each of `names` with SFTP."""

import io

import paramiko
from client import ARGS, connect_ssh

with connect_ssh() as connection:
    sftp = paramiko.SFTPClient.from_transport(connection)
    for name in ARGS["names"]:
        sftp.putfo(io.BytesIO(b"a,b\n"), name)
