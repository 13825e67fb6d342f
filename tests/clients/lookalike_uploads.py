"""Tries to change files that it has handed over, by making a node mistake them for other uploads with the same content."""

import io

from client import ARGS, connect_sftp, expect_error

first, second, third = (connect_sftp(host) for host in ARGS["hosts"])


def put(client, name):
    client.putfo(io.BytesIO(b"order"), name)


def hand_over(name):
    put(first, name + ".part")
    first.rename(name + ".part", name)


hand_over("in/a")
put(second, "in/decoy")
expect_error(lambda: third.posix_rename("in/a", "in/decoy"), "replacing an upload with a handed-over file", PermissionError)

# The second node is not told that its upload is gone.
handle = second.open("in/decoy", "a")
third.remove("in/decoy")
first.rename("in/a", "in/decoy")
expect_error(lambda: second.remove("in/decoy"), "removing a handed-over file", PermissionError)
handle.write(b" and more")
handle.close()

put(first, "in/b")
handle = second.open("in/b", "a")
third.rename("in/b", "in/c")
third.rename("in/c", "in/b")
handle.write(b" and more")
handle.close()
expect_error(lambda: second.remove("in/b"), "removing a file after a late write", PermissionError)

# paramiko ignores the result of a close.
sizes = {entry.filename: entry.st_size for entry in first.listdir_attr("in")}
assert sizes == {"b": 5, "decoy": 5}, sizes
