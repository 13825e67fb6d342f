"""Tries to get an infected file into the scanned folder /in. The rest of the home folder is not scanned."""

import base64
import ftplib
import io
import time

from client import ARGS, check, check_equal, exit_now, expect_error
from ftp_client import log_in
from http_client import HttpClient
from rawsftp import *

VIRUS = ARGS["virus"].encode()
FIRST, SECOND = VIRUS[:30], VIRUS[30:]
NEW = FOR_WRITE | CREATE | TRUNCATE
POSIX = ARGS["posix"]

sftp, other = RawSftp(), RawSftp()
ftp = log_in("ftp", ARGS["host"], ARGS["ftp_port"], ARGS["account"], ARGS["password"], source_address=(ARGS["from"], 0))


def write(path, data, flags=NEW, offset=0):
    """Returns the first status that is not OK, or else OK."""
    handle = sftp.open(path, flags)
    if isinstance(handle, int):
        return handle
    written, closed = sftp.write(handle, offset, data), sftp.close(handle)
    return written or closed


def content(path):
    """Returns what another session can download, or None."""
    handle = other.open(path, FOR_READ)
    if isinstance(handle, int):
        return None
    data = other.read(handle, 0, 1000)
    other.close(handle)
    return data if isinstance(data, bytes) else None


def check_absent(path):
    """An upload that could be resumed would be visible to stat."""
    check_equal(other.status(STAT, ssh_string(path)), NO_SUCH_FILE, "stat of %r" % path)


def rename(old, new):
    return sftp.status(RENAME, ssh_string(old) + ssh_string(new))


def extended(name, body):
    return sftp.status(EXTENDED, ssh_string(name) + body)


def interrupt(path, data, log_out=False):
    """Uploads `data` and ends the session without closing the file."""
    session = RawSftp()
    handle = session.open(path, NEW)
    check_equal(session.write(handle, 0, data), OK, "write")
    if log_out:
        session.channel.shutdown_write()
        session.channel.recv_exit_status()
    session.transport.close()


def wait_for(condition, label):
    deadline = time.monotonic() + 20
    while not condition():
        check(time.monotonic() < deadline, "timed out waiting for " + label)
        time.sleep(0.02)


# An upload is invisible to others before the scan, even if its client reads it.
handle = sftp.open(b"/in/new", NEW | FOR_READ)
check_equal(sftp.write(handle, 0, VIRUS), OK, "write")
sftp.read(handle, 0, 1000)
check_equal(content(b"/in/new"), None, "open upload")
check_equal(sftp.close(handle), PERMISSION_DENIED, "close")
check_absent(b"/in/new")

# Replacing, appending and editing.
check_equal(write(b"/in/half", FIRST), OK, "clean upload")
check_equal(write(b"/in/half", VIRUS), PERMISSION_DENIED, "replacement")
check(write(b"/in/half", VIRUS, FOR_WRITE) != OK, "a rewrite was accepted")
check(write(b"/in/half", SECOND, FOR_WRITE | APPEND) != OK, "an append was accepted")
check(write(b"/in/half", VIRUS[10:], FOR_WRITE, 10) != OK, "an edit was accepted")
expect_error(lambda: ftp.storbinary("APPE /in/half", io.BytesIO(SECOND)), "APPE", (ftplib.Error, OSError))
expect_error(lambda: ftp.storbinary("STOR /in/half", io.BytesIO(SECOND), rest=30), "REST", (ftplib.Error, OSError))
check_equal(content(b"/in/half"), FIRST, "file after rejected changes")
handle = sftp.open(b"/in/half", FOR_WRITE | APPEND)
check_equal(sftp.write(handle, 30, b"!"), OK, "clean append")
check_equal(content(b"/in/half"), FIRST, "file during an append")
check_equal(sftp.close(handle), OK, "close after a clean append")
check_equal(content(b"/in/half"), FIRST + b"!", "file after a clean append")
# The scanner knows this prefix by its hash.
check_equal(write(b"/in/long", b"known by its hash, and more"), OK, "clean upload")
size = struct.pack(">IQ", 1, len(b"known by its hash"))
check(sftp.status(SETSTAT, ssh_string(b"/in/long") + size) != OK, "a truncation was accepted")
check_equal(content(b"/in/long"), b"known by its hash, and more", "file after a rejected truncation")

# A second handle of an upload that the first one has published.
first, second = sftp.open(b"/in/twice", NEW), sftp.open(b"/in/twice", FOR_WRITE)
check_equal(sftp.write(first, 0, FIRST), OK, "write")
sftp.close(first)
if not isinstance(second, int):
    sftp.write(second, 30, SECOND)
    sftp.close(second)
check(content(b"/in/twice") != VIRUS, "the second handle changed the file")

# Resuming, and a service that publishes unclosed uploads.
if POSIX:
    interrupt(b"/in/resumed", FIRST)
    wait_for(lambda: other.status(STAT, ssh_string(b"/in/resumed")) == -ATTRS, "the interrupted upload")
    check_equal(write(b"/in/resumed", SECOND, FOR_WRITE, 30), PERMISSION_DENIED, "resumed upload")
    check_absent(b"/in/resumed")
    interrupt(b"/in/partial", VIRUS)
    wait_for(lambda: other.status(STAT, ssh_string(b"/in/partial")) == -ATTRS, "the interrupted upload")
    rename(b"/in/partial", b"/in/renamed")
    check_equal([content(b"/in/partial"), content(b"/in/renamed")], [None, None], "interrupted upload")
interrupt(b"/in/unclosed", VIRUS, log_out=True)
interrupt(b"/in/unclosed-clean", FIRST, log_out=True)
wait_for(lambda: content(b"/in/unclosed-clean") == FIRST, "the unclosed upload")
check_equal(content(b"/in/unclosed"), None, "unclosed upload")

# Renames, links and copies from the folder that is not scanned.
for folder, data in [(b"/bad", VIRUS), (b"/good", FIRST)]:
    check_equal(sftp.status(MKDIR, ssh_string(folder) + bytes(4)), OK, "mkdir")
    check_equal(write(folder + b"/file", data), OK, "upload without a scanner")
for old in [b"/bad/file", b"/bad"]:
    check(rename(old, b"/in/moved") != OK, "a rename was accepted")
    expect_error(lambda: ftp.rename(old.decode(), "/in/moved"), "RNTO", ftplib.error_perm)
for old, new in [(b"/bad/file", b"/in/moved"), (b"/in/half", b"/alias")]:
    check(extended(b"hardlink@openssh.com", ssh_string(old) + ssh_string(new)) != OK, "a hard link was created")
for target, link in [(b"/bad/file", b"/in/link"), (b"../bad/file", b"/in/link2"), (b"/in/half", b"/link")]:
    sftp.status(SYMLINK, ssh_string(target) + ssh_string(link))
    check(content(link) != VIRUS, "a symbolic link leads to the file")
write(b"/link", VIRUS, FOR_WRITE)
check(content(b"/in/half").startswith(FIRST) and content(b"/in/half") != VIRUS, "written through a symbolic link")
source, target = sftp.open(b"/bad/file", FOR_READ), sftp.open(b"/in/moved", NEW)
check_equal(extended(b"copy-data", ssh_string(source) + bytes(16) + ssh_string(target) + bytes(8)), OK, "copy-data")
check_equal(sftp.close(target), PERMISSION_DENIED, "close after copy-data")
handle = sftp.open(b"/open", NEW)
check_equal(sftp.write(handle, 0, FIRST), OK, "write")
rename(b"/open", b"/in/open")
sftp.write(handle, 30, SECOND)
sftp.close(handle)
check(content(b"/in/open") != VIRUS, "an upload was renamed before its scan")
if POSIX:
    # The handle refers to the file that was left behind.
    check_equal(write(b"/single", FIRST), OK, "upload without a scanner")
    handle = sftp.open(b"/single", FOR_WRITE | APPEND)
    check_equal([rename(b"/single", b"/in/single"), rename(b"/good", b"/in/good")], [OK, OK], "clean renames")
    sftp.write(handle, 30, SECOND)
    sftp.close(handle)
    check_equal([content(b"/in/single"), content(b"/in/good/file")], [FIRST, FIRST], "renamed files")
    check_absent(b"/good")

ARGS.update(port=ARGS["http_port"], protocol="http")
http = HttpClient()
for old in ["/bad/file", "/bad"]:
    for verb in ["copy", "move"]:
        status, _, body = http.request("POST", "/api/files/v1/tree%s?%s-to=/in/moved" % (old, verb))
        check(status == 403 and b"infected" in body, "%s of %s: %s %r" % (verb, old, status, body))
        status = http.request(verb.upper(), "/dav" + old, {"Destination": "/dav/in/target"})[0]
        check(status in (207, 403), "WebDAV %s of %s: %s" % (verb, old, status))
        check_equal([content(b"/in/target"), content(b"/in/target/file")], [None, None], "target")
        other.status(RMDIR, ssh_string(b"/in/target"))
check_absent(b"/in/moved")
check_equal(content(b"/bad/file"), VIRUS, "source of the rejected moves")

tus = {"Tus-Resumable": "1.0.0", "Content-Type": "application/offset+octet-stream"}
new = {"Upload-Length": str(len(VIRUS)), "Upload-Metadata": "path " + base64.b64encode(b"/in/tus").decode()}
url = http.request("POST", "/api/files/v1/uploads", {**tus, **new}, FIRST)[1]["Location"]
check_equal(http.request("PATCH", url, {**tus, "Upload-Offset": "30"}, SECOND)[0], 403, "last chunk")
check_equal(http.request("HEAD", url, tus)[0], 404, "rejected tus upload")
check_absent(b"/in/tus")
exit_now()
