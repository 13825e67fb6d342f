"""Tries to change files that it has handed over, by making a node mistake them for other uploads with the same content."""

import contextlib
import io
import threading

from client import ARGS, connect_sftp, expect_error

first, second, third = (connect_sftp(host) for host in ARGS["hosts"])


def put(client, name):
    client.putfo(io.BytesIO(b"order"), name)


def hand_over(name):
    put(first, name + ".part")
    first.rename(name + ".part", name)


def try_to_append(handle):
    """The write or the close can fail, and paramiko ignores the latter. The sizes are checked at the end."""
    with contextlib.suppress(PermissionError), handle:
        handle.write(b" and more")


hand_over("in/a")
put(second, "in/decoy")
expect_error(lambda: third.posix_rename("in/a", "in/decoy"), "replacing an upload with a handed-over file", PermissionError)

# The second node still has the removed upload open.
handle = second.open("in/decoy", "a")
third.remove("in/decoy")
first.rename("in/a", "in/decoy")
expect_error(lambda: second.remove("in/decoy"), "removing a handed-over file", PermissionError)
try_to_append(handle)

put(first, "in/b")
handle = second.open("in/b", "a")
third.rename("in/b", "in/c")
third.rename("in/c", "in/b")
try_to_append(handle)
expect_error(lambda: second.remove("in/b"), "removing a file after a late write", PermissionError)

sizes = {entry.filename: entry.st_size for entry in first.listdir_attr("in")}
assert sizes == {"b": 5, "decoy": 5}, sizes


def try_to_rename(client, old, new):
    with contextlib.suppress(OSError):
        client.rename(old, new)


# One node finds nothing that it would hide, while another gives the name to a handed-over file.
for number in range(20):
    hand_over(f"in/{number}")
    free = f"in/free-{number}"
    moving = threading.Thread(target=try_to_rename, args=(first, f"in/{number}", free))

    moving.start()
    while moving.is_alive():
        try_to_rename(second, free, free + ".tmp")

hidden = [name for name in first.listdir("in") if name.endswith(".tmp")]
assert not hidden, hidden
