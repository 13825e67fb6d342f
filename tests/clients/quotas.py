"""Tries to exceed the quota of /q, which is empty and may hold 1000 bytes in 4 files. The home has no quota."""

import base64
import ftplib
import io
import re
import time

from client import ARGS, check, check_equal, exit_now
from ftp_client import log_in
from http_client import HttpClient
from rawsftp import *

NEW = FOR_WRITE | CREATE | TRUNCATE
POSIX = ARGS["posix"]

sftp = RawSftp()
ftp = log_in("ftp", ARGS["host"], ARGS["ftp_port"], ARGS["account"], ARGS["password"], source_address=(ARGS["from"], 0))
interrupted = RawSftp()
ARGS.update(port=ARGS["http_port"], protocol="http")
http = HttpClient()


def write(path, size, flags=NEW, offset=0):
    """Returns whether the file was opened, written and closed."""
    handle = sftp.open(path, flags)
    return not isinstance(handle, int) and [sftp.write(handle, offset, bytes(size)), sftp.close(handle)] == [OK, OK]


def rename(old, new):
    return extended(b"posix-rename@openssh.com", ssh_string(old) + ssh_string(new))


def remove(path):
    check_equal(sftp.status(REMOVE, ssh_string(path)), OK, "remove")


def extended(name, body):
    return sftp.status(EXTENDED, ssh_string(name) + body) == OK


def resize(path, size):
    return sftp.status(SETSTAT, ssh_string(path) + struct.pack(">IQ", 1, size)) == OK


def used():
    query = b'<propfind xmlns="DAV:"><prop><quota-used-bytes/></prop></propfind>'
    body = http.request("PROPFIND", "/dav/q", {"Depth": "0"}, query)[2]
    return int(re.search(rb"quota-used-bytes[^>]*>(\d+)<", body)[1])


def wait_for(condition, label):
    deadline = time.monotonic() + 20
    while not condition():
        check(time.monotonic() < deadline, "timed out waiting for " + label)
        time.sleep(0.02)


def step(label, succeeded, expected, size):
    check_equal([succeeded, used()], [expected, size], label)


def ftp_code(command, size):
    try:
        return ftp.storbinary(command, io.BytesIO(bytes(size)))[:3]
    except ftplib.Error as error:
        return str(error)[:3]


step("upload", write(b"/q/a", 600), True, 600)
step("upload beyond the limit", write(b"/q/b", 401), False, 600)
step("sparse write", write(b"/q/b", 1, offset=400), False, 600)
step("FTP", ftp_code("STOR /q/b", 401), "552", 600)
step("HTTP", http.request("PUT", "/api/files/v1/tree/q/b", {}, bytes(401))[0], 507, 600)
check_equal(sftp.status(STAT, ssh_string(b"/q/b")), NO_SUCH_FILE, "a refused upload is not kept")
step("overwrite", write(b"/q/a", 1000), True, 1000)
step("overwrite beyond the limit", write(b"/q/a", 1001), False, 1000)
step("overwrite with less", write(b"/q/a", 600), True, 600)

# The space of a replaced file counts as free only if the file is still there in the end.
handle = sftp.open(b"/q/a", NEW)
check_equal(sftp.write(handle, 0, bytes(600)), OK, "write")
check_equal(http.request("MOVE", "/dav/q/a", {"Destination": "/dav/q/old"})[0], 201, "move")
step("overwrite of a file that has moved", sftp.close(handle) == OK, False, 600)
step("rename within the folder", rename(b"/q/old", b"/q/a"), True, 600)

step("empty files", [write(b"/q/%d" % number, 0) for number in range(4)], [True, True, True, False], 600)
for number in range(3):
    remove(b"/q/%d" % number)

check_equal(sftp.status(MKDIR, ssh_string(b"/tree") + bytes(4)), OK, "mkdir")
check(write(b"/tree/large", 401) and write(b"/small", 100), "uploads without a quota")
step("rename into the folder", [rename(b"/tree/large", b"/q/b"), rename(b"/tree", b"/q/tree")], [False, False], 600)
step("copy", http.request("COPY", "/dav/tree/large", {"Destination": "/dav/q/b"})[0], 507, 600)
step("rename over a file", rename(b"/small", b"/q/a"), True, 100)
step("rename of a folder", rename(b"/tree", b"/q/tree"), True, 501)
step("copy of a folder", http.request("COPY", "/dav/q/tree", {"Destination": "/dav/q/copy"})[0], 201, 902)
step("delete of a folder", http.request("DELETE", "/dav/q/copy")[0], 204, 501)
step("rename out of the folder", rename(b"/q/tree", b"/tree"), True, 100)

tus = {"Tus-Resumable": "1.0.0", "Content-Type": "application/offset+octet-stream"}
tus["Upload-Metadata"] = "path " + base64.b64encode(b"/q/tus").decode()
step("announced size", http.request("POST", "/api/files/v1/uploads", {**tus, "Upload-Length": "901"})[0], 507, 100)
urls = [http.request("POST", "/api/files/v1/uploads", {**tus, "Upload-Length": "900"})[1]["Location"] for _ in range(2)]
step("tus", http.request("PATCH", urls[0], {**tus, "Upload-Offset": "0"}, bytes(900))[0], 204, 1000)
step("rename", rename(b"/q/tus", b"/q/first"), True, 1000)
step("second tus", http.request("PATCH", urls[1], {**tus, "Upload-Offset": "0"}, bytes(900))[0], 507, 1000)
remove(b"/q/first")

if POSIX:
    handle = sftp.open(b"/open", NEW)
    check_equal(sftp.write(handle, 0, bytes(901)), OK, "write")
    step("rename of an open upload", [rename(b"/open", b"/q/open"), sftp.close(handle) == OK] == [True, True], False, 100)

    handle = interrupted.open(b"/q/resumed", NEW)
    check_equal(interrupted.write(handle, 0, bytes(500)), OK, "write")
    interrupted.transport.close()
    wait_for(lambda: used() == 100 and sftp.status(STAT, ssh_string(b"/q/resumed")) == -ATTRS, "the interrupted upload")
    step("resumed upload", write(b"/q/resumed", 100, FOR_WRITE, 500), True, 700)

    link = lambda old, new: extended(b"hardlink@openssh.com", ssh_string(old) + ssh_string(new))
    step("hard links", [link(b"/q/resumed", b"/q/link"), link(b"/q/a", b"/q/link")], [False, False], 700)

    handle = sftp.open(b"/q/resumed", FOR_READ)
    remove(b"/q/resumed")
    step("upload in the place of a deleted file that is open", write(b"/q/resumed", 600), False, 700)
    check_equal(sftp.close(handle), OK, "close")

step("upload", write(b"/q/other", 600), True, 700)
step("append", [ftp_code("APPE /q/a", 301), ftp_code("APPE /q/a", 100)], ["552", "226"], 800)
step("size change", [resize(b"/q/a", 401), resize(b"/q/a", 300)], [False, True], 900)
step("edit beyond the limit", write(b"/q/a", 1, FOR_WRITE, 400), False, 900)
remove(b"/q/other")
check(write(b"/q/a", 10, FOR_WRITE, 400) and resize(b"/q/a", 100), "edit")
wait_for(lambda: used() == 100, "the final usage")
exit_now()
