"""Emulates WinSCP's SFTP requests at packet level, for platforms where WinSCP cannot run.

Covers uploading to a temporary name and renaming it, setting times after close, resuming, appending, and listing a
folder through `..`.

Argument: phase, either "break" (start an upload and drop the connection) or "resume" (resume it and run the other
checks).
"""

import os
import stat

import paramiko

from client import ARGS, check, check_equal, exit_now, random_bytes
from rawsftp import *

CHUNK_SIZE = 32_768 - 13
CONTENT = random_bytes(11, 900_000)
HALF = 400_000
TIMES = (1_500_000_000, 1_400_000_000)
raw = RawSftp(timeout=60)


def extended(name, *fields):
    """Sends an EXTENDED request and returns the type and body of the response."""
    return raw.request(EXTENDED, ssh_string(name) + b"".join(fields))


def get_attributes(path, kind=STAT):
    """Returns the attributes of `path`, or None if it does not exist."""
    response_kind, body = raw.request(kind, ssh_string(path))
    if response_kind == STATUS:
        check_equal(struct.unpack(">I", body[:4])[0], NO_SUCH_FILE, "STAT of %r" % path)
        return None
    message = paramiko.Message(body)
    return paramiko.SFTPAttributes._from_msg(message)


def list_names(folder):
    """Returns the names in a folder, in READDIR order."""
    kind, body = raw.request(OPENDIR, ssh_string(folder))
    check_equal(kind, HANDLE, "OPENDIR of %r" % folder)
    handle, names = raw.split_string(body)[0], []
    while (response := raw.request(READDIR, ssh_string(handle)))[0] == NAME:
        message = paramiko.Message(response[1])
        for _ in range(message.get_int()):
            name, _ = message.get_binary(), message.get_binary()
            paramiko.SFTPAttributes._from_msg(message)
            names.append(name)
    check_equal(raw.close(handle), OK, "CLOSE of a folder")
    return names


def realpath(path):
    """Returns the canonical form of `path`."""
    kind, body = raw.request(REALPATH, ssh_string(path))
    check_equal(kind, NAME, "REALPATH of %r" % path)
    return raw.split_string(body[4:])[0]


def write_pipelined(handle, content, offset):
    """Writes like WinSCP: sends all requests, then reads all responses."""
    request_ids = []
    for start in range(0, len(content), CHUNK_SIZE):
        body = ssh_string(handle) + struct.pack(">Q", offset + start) + ssh_string(content[start : start + CHUNK_SIZE])
        request_ids.append(raw.send_request(WRITE, body))
    for request_id in request_ids:
        kind, body = raw.receive_response(request_id)
        check_equal((kind, body[:4]), (STATUS, struct.pack(">I", OK)), "WRITE")


def finish_upload(part, target):
    """Sets the mode and times of the closed temporary file, removes any existing target, and renames the file to it."""
    times = struct.pack(">III", 4 | 8, 0o644, TIMES[0]) + struct.pack(">I", TIMES[1])
    check_equal(raw.status(SETSTAT, ssh_string(part) + times), OK, "SETSTAT of mode and times after the close")
    if get_attributes(target) is not None:
        check_equal(raw.status(REMOVE, ssh_string(target)), OK, "REMOVE of the existing target")
    check_equal(raw.status(RENAME, ssh_string(part) + ssh_string(target)), OK, "RENAME of the temporary file")
    attributes = get_attributes(target)
    check_equal(
        (attributes.st_size, attributes.st_mtime, stat.S_IMODE(attributes.st_mode)),
        (len(CONTENT), TIMES[1], 0o644),
        "file attributes",
    )
    check(get_attributes(part) is None, "the temporary file still exists")


def get(path):
    handle, content = raw.open(path, FOR_READ), b""
    check(isinstance(handle, bytes), "OPEN of %r: %r" % (path, handle))
    while isinstance(chunk := raw.read(handle, len(content), CHUNK_SIZE), bytes):
        content += chunk
    check_equal(chunk, EOF, "status of the last READ")
    check_equal(raw.close(handle), OK, "CLOSE")
    return content


def check_startup():
    """Sends the requests that WinSCP sends after connecting."""
    check_equal(realpath(b"."), b"/", "initial folder")
    check_equal(realpath(b"/here/../."), b"/", "path through a missing folder")
    kind, body = extended(b"statvfs@openssh.com", ssh_string(b"/"))
    check_equal((kind, len(body)), (EXTENDED_REPLY, 88), "statvfs")
    for path in b"/", b"/..", b"/.":
        check(stat.S_ISDIR(get_attributes(path).st_mode), "%r is not a folder" % path)


def check_listings():
    check_equal(raw.status(MKDIR, ssh_string(b"/deep") + struct.pack(">I", 0)), OK, "MKDIR")
    check_equal(raw.status(MKDIR, ssh_string(b"/deep/er") + struct.pack(">I", 0)), OK, "MKDIR")
    names = list_names(b"/deep")
    check(b"er" in names, "%r" % names)
    check_equal(sorted(list_names(b"/deep/er/..")), sorted(names), "listing through a subfolder's parent")
    check_equal(realpath(b"/deep/er/.."), b"/deep", "REALPATH of ..")
    check_equal(realpath(b"/deep/."), b"/deep", "REALPATH of .")
    check(b"deep" in list_names(b"/deep/../"), "wrong listing of the root with a trailing slash")


def check_overwrite():
    """Uploads to an existing name. The old file must stay intact until the rename."""
    part = b"/file.dat.filepart"
    handle = raw.open(part, FOR_WRITE | CREATE | TRUNCATE)
    write_pipelined(handle, CONTENT[::-1], 0)
    check_equal(get(b"/file.dat"), CONTENT, "old content during the upload")
    check_equal(raw.close(handle), OK, "CLOSE")
    finish_upload(part, b"/file.dat")
    check_equal(get(b"/file.dat"), CONTENT[::-1], "new content")


def check_in_place_upload():
    """Uploads without a temporary name and sets times by handle, then appends to the file and copies it."""
    handle = raw.open(b"/direct", FOR_WRITE | CREATE | TRUNCATE, struct.pack(">II", 4, 0o600))
    write_pipelined(handle, CONTENT, 0)
    times = struct.pack(">III", 8, *TIMES)
    check_equal(raw.status(FSETSTAT, ssh_string(handle) + times), OK, "FSETSTAT of times before the close")
    check_equal(raw.close(handle), OK, "CLOSE")
    check_equal(
        (get_attributes(b"/direct").st_size, get_attributes(b"/direct").st_mtime),
        (len(CONTENT), TIMES[1]),
        "file attributes",
    )
    handle = raw.open(b"/direct", FOR_WRITE | APPEND)
    check(isinstance(handle, bytes), "OPEN to append: %r" % handle)
    write_pipelined(handle, b"+more", len(CONTENT))
    check_equal(raw.close(handle), OK, "CLOSE")
    check_equal(get(b"/direct"), CONTENT + b"+more", "content after the append")
    source, sink = raw.open(b"/direct", FOR_READ), raw.open(b"/direct copy", FOR_WRITE | CREATE | TRUNCATE)
    kind, body = extended(
        b"copy-data", ssh_string(source), struct.pack(">QQ", 0, 0), ssh_string(sink), struct.pack(">Q", 0)
    )
    check_equal((kind, body[:4]), (STATUS, struct.pack(">I", OK)), "copy-data")
    check_equal((raw.close(source), raw.close(sink)), (OK, OK), "CLOSE")
    check_equal(get(b"/direct copy"), CONTENT + b"+more", "content of the copy")


if ARGS["phase"] == "break":
    check_startup()
    partial_handle = raw.open(b"/file.dat.filepart", FOR_WRITE | CREATE | TRUNCATE)
    write_pipelined(partial_handle, CONTENT[:HALF], 0)
    raw.transport.sock.close()
    os._exit(0)
check_startup()
size = get_attributes(b"/file.dat.filepart").st_size
check(0 < size <= HALF, "the partial upload has %d of %d bytes" % (size, HALF))
resumed_handle = raw.open(b"/file.dat.filepart", FOR_WRITE)
check(isinstance(resumed_handle, bytes), "OPEN to resume: %r" % resumed_handle)
write_pipelined(resumed_handle, CONTENT[size:], size)
check_equal(raw.close(resumed_handle), OK, "CLOSE")
finish_upload(b"/file.dat.filepart", b"/file.dat")
check_equal(get(b"/file.dat"), CONTENT, "content of the resumed upload")
check_overwrite()
check_in_place_upload()
check_listings()
exit_now()
