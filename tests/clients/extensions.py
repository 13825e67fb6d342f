"""Tests SFTP EXTENDED requests on non-UTF-8 names: raw packets, paramiko's check-file and asyncssh's remote copy."""

import asyncio
import hashlib

import asyncssh

from client import ARGS, asyncssh_options, check, check_equal, connect_sftp, exit_now, random_bytes
from rawsftp import *

NON_UTF8_PATH = b"/" + ARGS["folder"].encode() + b"-\xff\xfe\n\x80"
CONTENT = random_bytes(5, 700_001)
raw = RawSftp(timeout=60)


def extended(name, *fields):
    """Sends an EXTENDED request and returns the type and body of the response."""
    return raw.request(EXTENDED, ssh_string(name) + b"".join(fields))


def extended_status(name, *fields):
    """Sends an EXTENDED request and returns the status code, or the negated packet type if it is not STATUS."""
    kind, body = extended(name, *fields)
    return struct.unpack(">I", body[:4])[0] if kind == STATUS else -kind


def single_name(response, label):
    """Returns the name from a NAME response, which must have exactly one entry."""
    kind, body = response
    check(kind == NAME and body[:4] == b"\0\0\0\1", "%s: type %d, %r" % (label, kind, body[:80]))
    return raw.split_string(body[4:])[0]


def uint64(*values):
    return b"".join(struct.pack(">Q", value) for value in values)


def put(path, content):
    handle = raw.open(path, FOR_WRITE | CREATE | TRUNCATE)
    check(isinstance(handle, bytes), "OPEN of %r: %r" % (path, handle))
    for offset in range(0, len(content), 200_000):
        check_equal(raw.write(handle, offset, content[offset : offset + 200_000]), OK, "WRITE")
    check_equal(raw.close(handle), OK, "CLOSE")


def get(path):
    handle, content = raw.open(path, FOR_READ), b""
    while isinstance(chunk := raw.read(handle, len(content), 200_000), bytes):
        content += chunk
    check_equal(raw.close(handle), OK, "CLOSE")
    return content


def check_advertised_extensions():
    for name, value in {
        b"posix-rename@openssh.com": b"1",
        b"statvfs@openssh.com": b"2",
        b"fstatvfs@openssh.com": b"2",
        b"hardlink@openssh.com": b"1",
        b"fsync@openssh.com": b"1",
        b"lsetstat@openssh.com": b"1",
        b"limits@openssh.com": b"1",
        b"expand-path@openssh.com": b"1",
        b"copy-data": b"1",
        b"home-directory": b"1",
        b"users-groups-by-id@openssh.com": b"1",
        b"md5-hash": b"1",
        b"md5-hash-handle": b"1",
    }.items():
        check_equal(raw.extensions.get(name), value, "advertised version of %r" % name)
    for name in (b"check-file", b"check-file-handle", b"check-file-name"):
        check_equal(
            set(raw.extensions[name].split(b",")),
            {b"md5", b"sha1", b"sha256", b"sha384", b"sha512"},
            "advertised hash algorithms",
        )


def check_homes_and_user_names():
    account = ARGS["account"].encode()
    for path, expected in {b"~": b"/", b"~/a\xff/../b": b"/b", b"~" + account + b"/x": b"/x", b"c": b"/c"}.items():
        check_equal(
            single_name(extended(b"expand-path@openssh.com", ssh_string(path)), "expand-path"),
            expected,
            "expansion of %r" % path,
        )
    check_equal(
        extended_status(b"expand-path@openssh.com", ssh_string(b"~nobody/x")), NO_SUCH_FILE, "home of another user"
    )
    for user in (b"", account):
        check_equal(
            single_name(extended(b"home-directory", ssh_string(user)), "home-directory"), b"/", "home of %r" % user
        )
    check_equal(extended_status(b"home-directory", ssh_string(b"nobody")), NO_SUCH_FILE, "home of another user")
    kind, body = raw.request(STAT, ssh_string(NON_UTF8_PATH))
    user, group = struct.unpack(">II", body[12:20])
    user_ids = struct.pack(">II", user, 4_000_000_000)
    kind, body = extended(b"users-groups-by-id@openssh.com", ssh_string(user_ids), ssh_string(struct.pack(">I", group)))
    check_equal(kind, EXTENDED_REPLY, "users-groups-by-id")
    users, body = raw.split_string(body)
    groups, body = raw.split_string(body)
    check_equal(
        (users, groups, body), (ssh_string(account) + ssh_string(b""), ssh_string(account), b""), "user and group names"
    )
    check_equal(
        extended_status(b"users-groups-by-id@openssh.com", ssh_string(b"123"), ssh_string(b"")),
        BAD_MESSAGE,
        "truncated user ID",
    )


def check_lsetstat():
    link = NON_UTF8_PATH + b"-link"
    check_equal(raw.status(SYMLINK, ssh_string(NON_UTF8_PATH) + ssh_string(link)), OK, "SYMLINK")
    times = struct.pack(">III", 8, 1_000_000_000, 1_100_000_000)
    check_equal(extended_status(b"lsetstat@openssh.com", ssh_string(link), times), OK, "lsetstat")
    kind, body = raw.request(LSTAT, ssh_string(link))
    check_equal(struct.unpack(">II", body[-8:]), (1_000_000_000, 1_100_000_000), "times of the link")
    kind, body = raw.request(STAT, ssh_string(link))
    check(struct.unpack(">II", body[-8:])[1] != 1_100_000_000, "lsetstat changed the target")
    check_equal(
        extended_status(b"lsetstat@openssh.com", ssh_string(link), struct.pack(">II", 4, 0o600)),
        OP_UNSUPPORTED,
        "mode of a link",
    )
    check_equal(
        extended_status(b"lsetstat@openssh.com", ssh_string(NON_UTF8_PATH), struct.pack(">II", 4, 0o640)),
        OK,
        "mode of a file",
    )
    check_equal(raw.status(REMOVE, ssh_string(link)), OK, "REMOVE")


def check_fstatvfs():
    handle = raw.open(NON_UTF8_PATH, FOR_READ)
    kind, body = extended(b"fstatvfs@openssh.com", ssh_string(handle))
    check_equal((kind, len(body)), (EXTENDED_REPLY, 88), "fstatvfs")
    raw.close(handle)
    check_equal(extended_status(b"fstatvfs@openssh.com", ssh_string(handle)), FAILURE, "fstatvfs of a closed handle")


def check_copy_data():
    target = NON_UTF8_PATH + b"-copy"
    source, sink = raw.open(NON_UTF8_PATH, FOR_READ), raw.open(target, FOR_WRITE | CREATE | TRUNCATE)
    check_equal(
        extended_status(b"copy-data", ssh_string(source), uint64(0, 0), ssh_string(sink), uint64(0)), OK, "copy-data"
    )
    check_equal(
        extended_status(b"copy-data", ssh_string(source), uint64(1000, 10), ssh_string(sink), uint64(0)),
        OK,
        "copy-data of a range",
    )
    check_equal(
        extended_status(b"copy-data", ssh_string(source), uint64(0, 1 << 40), ssh_string(sink), uint64(0)),
        EOF,
        "copy-data past end of file",
    )
    check_equal(
        extended_status(b"copy-data", ssh_string(sink), uint64(0, 10), ssh_string(sink), uint64(5)),
        OP_UNSUPPORTED,
        "copy-data from a write-only handle",
    )
    check_equal(
        extended_status(b"copy-data", ssh_string(source), uint64(0, 10), ssh_string(source), uint64(5)),
        OP_UNSUPPORTED,
        "copy-data to a read-only handle",
    )
    check_equal(
        extended_status(b"copy-data", ssh_string(b"12345678"), uint64(0, 0), ssh_string(sink), uint64(0)),
        FAILURE,
        "copy-data from an unknown handle",
    )
    check_equal((raw.close(source), raw.close(sink)), (OK, OK), "CLOSE")
    check_equal(get(target), CONTENT, "content of the copy")
    read_write = raw.open(target, FOR_READ | FOR_WRITE)
    check_equal(
        extended_status(b"copy-data", ssh_string(read_write), uint64(0, 100), ssh_string(read_write), uint64(99)),
        OP_UNSUPPORTED,
        "overlapping ranges",
    )
    check_equal(
        extended_status(b"copy-data", ssh_string(read_write), uint64(0, 100), ssh_string(read_write), uint64(100)),
        OK,
        "adjacent ranges",
    )
    check_equal(raw.read(read_write, 100, 100), CONTENT[:100], "content of the copied range")
    raw.close(read_write)
    check_equal(raw.status(REMOVE, ssh_string(target)), OK, "REMOVE")


def check_hashes():
    handle = raw.open(NON_UTF8_PATH, FOR_READ)
    for name, path_or_handle in (
        (b"check-file-name", NON_UTF8_PATH),
        (b"check-file-handle", handle),
        (b"check-file", handle),
    ):
        for algorithm in (b"md5", b"sha1", b"sha256", b"sha384", b"sha512"):
            for start, length, block_size in ((0, 0, 0), (10, 1000, 0), (0, 0, 300_000), (5, 200_000, 256)):
                kind, body = extended(
                    name,
                    ssh_string(path_or_handle),
                    ssh_string(b"crc32," + algorithm),
                    uint64(start, length),
                    struct.pack(">I", block_size),
                )
                check_equal(kind, EXTENDED_REPLY, "%r %r %r" % (name, algorithm, body[:80]))
                reply_name, body = raw.split_string(body)
                reply_algorithm, body = raw.split_string(body)
                check_equal((reply_name, reply_algorithm), (b"check-file", algorithm), "reply name and algorithm")
                part = CONTENT[start : start + length] if length else CONTENT[start:]
                blocks = (
                    [part[offset : offset + block_size] for offset in range(0, len(part), block_size)]
                    if block_size
                    else [part]
                )
                expected = b"".join(hashlib.new(algorithm.decode(), block).digest() for block in blocks)
                check_equal(body, expected, "%r %r %d %d %d" % (name, algorithm, start, length, block_size))
    hash_status = lambda algorithms, block_size: extended_status(
        b"check-file-name",
        ssh_string(NON_UTF8_PATH),
        ssh_string(algorithms),
        uint64(0, 0),
        struct.pack(">I", block_size),
    )
    check_equal(hash_status(b"crc32", 0), FAILURE, "unknown hash algorithm")
    check_equal(hash_status(b"md5", 255), FAILURE, "block size below the minimum")
    check_equal(hash_status(b"sha512", 256), -EXTENDED_REPLY, "minimum block size")
    for name, path_or_handle in ((b"md5-hash", NON_UTF8_PATH), (b"md5-hash-handle", handle)):
        full_hash = hashlib.md5(CONTENT).digest()
        quick_hash = hashlib.md5(CONTENT[:2048]).digest()
        for quick_check, expected in ((b"", full_hash), (quick_hash, full_hash), (b"x" * 16, b"")):
            kind, body = extended(name, ssh_string(path_or_handle), uint64(0, 0), ssh_string(quick_check))
            check_equal(kind, EXTENDED_REPLY, "%r: %r" % (name, body[:80]))
            reply_name, body = raw.split_string(body)
            digest, body = raw.split_string(body)
            check_equal(
                (reply_name, digest, body), (b"md5-hash", expected, b""), "%r with quick check %r" % (name, quick_check)
            )
        part = hashlib.md5(CONTENT[7:1007]).digest()
        kind, body = extended(name, ssh_string(path_or_handle), uint64(7, 1000), ssh_string(part))
        check_equal(raw.split_string(raw.split_string(body)[1])[0], part, "range shorter than the quick check")
    raw.close(handle)
    check_equal(
        extended_status(b"md5-hash", ssh_string(b"/missing"), uint64(0, 0), ssh_string(b"")),
        NO_SUCH_FILE,
        "md5-hash of a missing file",
    )
    check_equal(
        extended_status(b"md5-hash", ssh_string(b"/"), uint64(0, 0), ssh_string(b"")), FAILURE, "md5-hash of a folder"
    )


def check_paramiko():
    client = connect_sftp()
    with client.open(NON_UTF8_PATH, "rb") as file:
        check_equal(file.check("sha1"), hashlib.sha1(CONTENT).digest(), "paramiko check-file")
        check_equal(
            file.check("md5", 0, 0, 400_000),
            b"".join(hashlib.md5(part).digest() for part in (CONTENT[:400_000], CONTENT[400_000:])),
            "paramiko check-file with a block size",
        )


async def check_asyncssh():
    async with asyncssh.connect(**asyncssh_options()) as connection:
        async with connection.start_sftp_client() as client:
            check(client.supports_remote_copy, "asyncssh did not detect copy-data")
            await client.remote_copy(NON_UTF8_PATH, NON_UTF8_PATH + b"-far")
            async with client.open(NON_UTF8_PATH + b"-far", "rb", encoding=None) as file:
                check_equal(await file.read(), CONTENT, "content of asyncssh's remote copy")
            await client.remove(NON_UTF8_PATH + b"-far")


put(NON_UTF8_PATH, CONTENT)
for step in (
    check_advertised_extensions,
    check_homes_and_user_names,
    check_lsetstat,
    check_fstatvfs,
    check_copy_data,
    check_hashes,
    check_paramiko,
):
    step()
asyncio.run(check_asyncssh())
check(raw.is_alive(), "the channel stopped responding")
check_equal(raw.status(REMOVE, ssh_string(NON_UTF8_PATH)), OK, "REMOVE")
exit_now()
