"""Attempts to escape from the account's folders with path traversal and links.

Arguments: outside (absolute paths of files on the node's disk outside the account's folders), marker (the content of
those files).
"""

import paramiko

from client import ARGS, check, check_equal, exit_now
from rawsftp import *

raw = RawSftp()
MARKER = ARGS["marker"].encode()


def read_all(path):
    handle = raw.open(path, FOR_READ)
    if not isinstance(handle, bytes):
        return b""
    result = raw.read(handle, 0, 100_000)
    raw.close(handle)
    return result if isinstance(result, bytes) else b""


def check_inaccessible(path, label):
    """Checks that `path` exposes no file or folder outside the account's folders."""
    check(MARKER not in read_all(path), "%s: an outside file is readable through %r" % (label, path))
    for kind in (OPENDIR,):
        response_kind, body = raw.request(kind, ssh_string(path))
        if response_kind == HANDLE:
            handle = raw.split_string(body)[0]
            response_kind, body = raw.request(READDIR, ssh_string(handle))
            check(
                response_kind != NAME or b"outside-marker" not in body,
                "%s: an outside folder is listable through %r" % (label, path),
            )
            raw.close(handle)


def path_variants(outside):
    """Yields traversal attempts that target the absolute path `outside`."""
    parents = b"../" * 30
    relative = outside.lstrip(b"/")
    yield outside
    yield parents + relative
    yield b"/" + parents + relative
    yield b"/x/" + parents + relative
    yield b"/./../" + parents + relative
    yield b"//" + parents + relative
    yield b"..\\" * 30 + relative.replace(b"/", b"\\")
    yield b"/..%2f..%2f..%2f..%2f" + relative
    yield b"/%2e%2e/%2e%2e/%2e%2e/" + relative
    yield b"/..;/..;/..;/" + relative
    yield b"/....//....//....//" + relative
    yield b"/\xc0\xae\xc0\xae/\xc0\xae\xc0\xae/" + relative
    yield b"/proc/self/root/" + relative
    yield b"~/../" + parents + relative
    yield b"~root/" + relative
    yield b"file://" + outside


for path in ARGS["outside"]:
    path = path.encode()
    for variant in path_variants(path):
        check_inaccessible(variant, "path traversal")
        status = raw.status(REMOVE, ssh_string(variant))
        check(status != OK, "REMOVE of %r succeeded" % variant)
        status = raw.status(RENAME, ssh_string(variant) + ssh_string(b"/stolen"))
        check(status != OK, "RENAME of %r succeeded" % variant)

# A symlink created by the client must either be rejected or resolve inside the account's folders.
for number, path in enumerate(ARGS["outside"]):
    path = path.encode()
    for kind, target in enumerate(
        (path, b"../" * 30 + path.lstrip(b"/"), path.rpartition(b"/")[0], b"/", b"..", b"../..")
    ):
        link = b"/link-%d-%d" % (number, kind)
        # The target comes first. This is OpenSSH's argument order, which all servers follow.
        raw.status(SYMLINK, ssh_string(target) + ssh_string(link))
        check_inaccessible(link, "a link to %r" % target)
        check_inaccessible(link + b"/" + path.rpartition(b"/")[2], "a link to %r" % target)
        check_inaccessible(link + path, "a link to %r" % target)
        handle = raw.open(link, FOR_WRITE | CREATE)
        if isinstance(handle, bytes):
            raw.write(handle, 0, b"overwritten by a link")
            raw.close(handle)

# Symlinks created directly on the storage, bypassing the server.
for name in ("link-to-file", "link-to-folder", "relative-link"):
    check_inaccessible(b"/" + name.encode(), "a pre-existing link")
    check_inaccessible(b"/" + name.encode() + b"/outside-marker", "a pre-existing link")
    status = raw.status(MKDIR, ssh_string(b"/" + name.encode() + b"/made") + b"\0\0\0\0")
    check(status != OK, "a folder was created through the pre-existing link %s" % name)

# Hard links to outside files.
for path in ARGS["outside"]:
    status = raw.status(
        EXTENDED, ssh_string(b"hardlink@openssh.com") + ssh_string(path.encode()) + ssh_string(b"/hard")
    )
    check(status != OK, "a hard link to %s was created" % path)
check(raw.is_alive(), "the session stopped responding")
exit_now()
