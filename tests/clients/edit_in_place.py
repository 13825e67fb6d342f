"""Changes the file `path` with the SFTP requests that OpenSSH's client never sends."""

from client import ARGS, connect_sftp

sftp = connect_sftp()

if ARGS["edit"] == "truncate":
    sftp.truncate(ARGS["path"], 3)
else:
    with sftp.open(ARGS["path"], "r+") as file:
        if ARGS["edit"] == "truncate-open":
            file.truncate(3)
        else:
            file.seek(1)
            file.write(b"new")
