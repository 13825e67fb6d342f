"""Tests typical paramiko usage: put, get, resume, rename, links, attributes, deep trees and unusual names."""

import socket
import stat
import time

import paramiko

from client import (
    ARGS,
    UNUSUAL_NAMES,
    check,
    check_equal,
    close_checked,
    connect_sftp,
    exit_now,
    expect_error,
    random_bytes,
)

client = connect_sftp()
folder = "/" + ARGS["folder"]
client.mkdir(folder)
client.chdir(folder)


def read_file(name):
    with client.open(name, "rb") as file:
        file.prefetch()
        return file.read()


def check_put_and_get():
    for size in (0, 1, 32767, 32768, 32769, 3_000_001):
        data = random_bytes(size, size)
        with client.open("f%d" % size, "wb") as file:
            file.set_pipelined(True)
            file.write(data)
        check_equal(client.stat("f%d" % size).st_size, size, "size after put")
        check_equal(read_file("f%d" % size), data, "content of a %d-byte file" % size)
    with client.open("f3000001", "rb") as file:
        check_equal(
            file.readv([(0, 10), (2_999_991, 10), (1_500_000, 100_000)]).__next__(),
            random_bytes(3_000_001, 3_000_001)[:10],
            "readv",
        )


def check_resume():
    data = random_bytes(7, 500_000)
    with client.open("resumed", "wb") as file:
        file.write(data[:200_000])
    with client.open("resumed", "ab") as file:
        file.write(data[200_000:350_000])
    with client.open("resumed", "r+b") as file:
        file.seek(350_000)
        file.write(data[350_000:])
    check_equal(read_file("resumed"), data, "content of a resumed upload")
    with client.open("resumed", "r+b") as file:
        file.seek(100)
        file.write(b"inside")
        file.seek(90)
        check_equal(file.read(30), data[90:100] + b"inside" + data[106:120], "read after a write on the same handle")


def wait_for_partial_size(other, path):
    """Returns the size of a partial upload on another node, waiting until the first node detects the disconnect."""
    deadline = time.monotonic() + 20
    while True:
        try:
            return other.stat(path).st_size
        except FileNotFoundError:
            check(time.monotonic() < deadline, "the partial upload did not become visible")
            time.sleep(0.05)


def check_resume_on_other_node():
    """Drops the connection during an upload, then resumes the partial upload on another node."""
    data = random_bytes(8, 1_500_000)
    for mode in ("ab", "r+b"):
        path = "%s/cut-%s" % (folder, mode)
        first = connect_sftp()
        file = first.open(path, "wb")
        file.write(data[:500_000])
        file.set_pipelined(True)
        file.write(data[500_000:1_000_000])
        first.get_channel().get_transport().sock.shutdown(socket.SHUT_RDWR)
        other = connect_sftp(ARGS["other"])
        size = wait_for_partial_size(other, path)
        check(500_000 <= size + 65_536 <= 1_000_000, "%d bytes reported; 500000 acknowledged, 1000000 sent" % size)
        expect_error(lambda: other.open(path, "rb"), "reading a partial upload", PermissionError)
        resumed = other.open(path, mode)
        check_equal(resumed.stat().st_size, size, "size of the reopened upload")
        resumed.seek(size)
        resumed.write(data[size:])
        close_checked(other, resumed)
        check_equal(read_file(path), data, "content after resuming on another node with mode %r" % mode)
        other.get_channel().get_transport().close()


def check_sparse_file():
    with client.open("sparse", "wb") as file:
        file.seek(5 << 30)
        file.write(b"end")
    check_equal(client.stat("sparse").st_size, (5 << 30) + 3, "size of a sparse file")
    with client.open("sparse", "rb") as file:
        file.seek((5 << 30) - 2)
        check_equal(file.read(10), b"\0\0end", "bytes around the end of a hole")
    client.truncate("sparse", 10)
    check_equal(read_file("sparse"), b"\0" * 10, "content after truncating")
    client.truncate("sparse", 20)
    check_equal(read_file("sparse"), b"\0" * 20, "content after extending")
    client.remove("sparse")


def check_exclusive_create():
    with client.open("new", "wx") as file:
        file.write(b"1")
    expect_error(lambda: client.open("new", "wx"), "an exclusive create of an existing name", IOError)
    check_equal(read_file("new"), b"1", "content of the existing file")


def check_rename():
    with client.open("from", "wb") as file:
        file.write(b"moved")
    client.rename("from", "to")
    check_equal(read_file("to"), b"moved", "content of a renamed file")
    expect_error(lambda: client.stat("from"), "stat of the old name", FileNotFoundError)
    with client.open("other", "wb") as file:
        file.write(b"other")
    expect_error(lambda: client.rename("other", "to"), "a rename onto an existing name", IOError)
    check_equal(read_file("to"), b"moved", "target of a rejected rename")
    client.posix_rename("other", "to")
    check_equal(read_file("to"), b"other", "target of posix-rename")
    client.mkdir("folder-a")
    client.rename("folder-a", "folder-b")
    check(stat.S_ISDIR(client.stat("folder-b").st_mode), "the renamed folder is not a folder")


def check_links():
    client.symlink("to", "link")
    check_equal(client.readlink("link"), "to", "readlink")
    check(stat.S_ISLNK(client.lstat("link").st_mode), "lstat of a link does not show a link")
    check(stat.S_ISREG(client.stat("link").st_mode), "stat of a link does not show the file")
    check_equal(read_file("link"), b"other", "a read through a link")
    client.symlink("missing", "dangling")
    expect_error(lambda: client.stat("dangling"), "stat of a dangling link", FileNotFoundError)
    client.remove("link")
    check_equal(read_file("to"), b"other", "target of a removed link")


def check_attributes():
    client.chmod("to", 0o640)
    check_equal(stat.S_IMODE(client.stat("to").st_mode), 0o640, "mode")
    client.utime("to", (1_000_000_000, 1_100_000_000))
    result = client.stat("to")
    check_equal((result.st_atime, result.st_mtime), (1_000_000_000, 1_100_000_000), "times")
    client.chmod("to", 0o6755)
    check_equal(stat.S_IMODE(client.stat("to").st_mode) & 0o6000, 0, "set-id bits")
    with client.open("to", "r+b") as file:
        file.chmod(0o600)
        file.truncate(2)
        check_equal(file.stat().st_size, 2, "fstat after ftruncate")
    check_equal(stat.S_IMODE(client.stat("to").st_mode), 0o600, "mode by handle")


def check_unusual_names():
    client.mkdir("odd")
    for number, name in enumerate(UNUSUAL_NAMES):
        path = b"odd/" + name
        with client.open(path, "wb") as file:
            file.write(name)
        check_equal(read_file(path), name, "content of %r" % name)
        client.rename(path, b"odd/moved")
        client.rename(b"odd/moved", path)
        if number % 2:
            client.remove(path)
            expect_error(lambda: client.stat(path), "stat of the removed file %r" % name, FileNotFoundError)


def check_deep_tree():
    path = folder
    for depth in range(100):
        path += "/d%02d" % depth
        client.mkdir(path)
    with client.open(path + "/leaf", "wb") as file:
        file.write(b"deep")
    check_equal(read_file(path + "/leaf"), b"deep", "a file 100 folders deep")
    expect_error(lambda: client.rmdir(folder + "/d00"), "removal of a folder that is not empty", IOError)
    client.remove(path + "/leaf")
    while path != folder:
        client.rmdir(path)
        path = path.rpartition("/")[0]


def check_errors():
    expect_error(lambda: client.open("missing", "rb"), "reading a missing file", FileNotFoundError)
    expect_error(lambda: client.listdir("missing"), "listing a missing folder", FileNotFoundError)
    expect_error(lambda: client.listdir("to"), "listing a file", IOError)
    expect_error(lambda: client.mkdir("odd"), "mkdir of an existing folder", IOError)
    expect_error(lambda: client.remove("odd"), "remove of a folder", IOError)
    expect_error(lambda: client.rmdir("to"), "rmdir of a file", IOError)
    expect_error(
        lambda: client.open("no/such/folder/file", "wb"), "creating a file in a missing folder", FileNotFoundError
    )
    expect_error(lambda: client.open("x" * 256, "wb"), "a name of 256 bytes", IOError)


start_time = time.time()
for step in (
    check_put_and_get,
    check_resume,
    check_resume_on_other_node,
    check_sparse_file,
    check_exclusive_create,
    check_rename,
    check_links,
    check_attributes,
    check_unusual_names,
    check_deep_tree,
    check_errors,
):
    step()
check_equal(client.normalize("a/../b/./c//d"), folder + "/b/c/d", "realpath")
entries = {entry.filename: entry for entry in client.listdir_attr(".")}
check_equal(entries["f3000001"].st_size, 3_000_001, "size in a listing")
check("f3000001" in entries["f3000001"].longname, "longname does not contain the file name")
client.get_channel().get_transport().close()
exit_now()
