"""Tests typical asyncssh usage.

Covers parallel transfers, resuming on another node, folder trees, non-UTF-8 names, hard links, fsync and statvfs.
"""

import asyncio
import os
import pathlib
import stat
import tempfile
import time

import asyncssh

from client import ARGS, UNUSUAL_NAMES, asyncssh_options, check, check_equal, random_bytes


async def expect_error(action, label, error_type=asyncssh.SFTPError):
    try:
        await action
    except error_type as error:
        return error
    raise SystemExit("FAILED: %s was not rejected" % label)


async def check_transfers(sftp, folder, local):
    data = random_bytes(1, 9_000_000)
    (local / "big").write_bytes(data)
    await sftp.put(str(local / "big"), folder + "/big")
    await sftp.get(folder + "/big", str(local / "back"))
    check_equal((local / "back").read_bytes(), data, "content after a round trip")
    await asyncio.gather(*(sftp.put(str(local / "big"), folder + "/big%d" % n) for n in range(4)))
    sizes = await asyncio.gather(*(sftp.getsize(folder + "/big%d" % n) for n in range(4)))
    check_equal(sizes, [len(data)] * 4, "sizes of parallel uploads")
    async with sftp.open(folder + "/big0", "ab") as file:
        await file.write(b"more")
    async with sftp.open(folder + "/big0", "rb") as file:
        check_equal(await file.read(10, len(data) - 6), data[-6:] + b"more", "end of the file after an append")


async def wait_for_partial_size(other, path):
    """Returns the size of a partial upload on another node, waiting until the first node detects the disconnect."""
    deadline = time.monotonic() + 20
    while True:
        try:
            return await other.getsize(path)
        except asyncssh.SFTPNoSuchFile:
            check(time.monotonic() < deadline, "the partial upload did not become visible")
            await asyncio.sleep(0.05)


async def check_resume_on_other_node(sftp, folder):
    """Drops the connection during an upload, then resumes the partial upload on another node."""
    data = random_bytes(2, 3_000_000)
    for mode in ("ab", "r+b"):
        path = "%s/cut-%s" % (folder, mode)
        connection = await asyncssh.connect(**asyncssh_options())
        first = await connection.start_sftp_client()
        file = await first.open(path, "wb")
        await file.write(data[:1_000_000])
        pending_write = asyncio.ensure_future(file.write(data[1_000_000:2_000_000]))
        await asyncio.sleep(0.01)
        connection.abort()
        await asyncio.gather(pending_write, return_exceptions=True)
        async with asyncssh.connect(**{**asyncssh_options(), "host": ARGS["other"]}) as connection:
            async with connection.start_sftp_client() as other:
                size = await wait_for_partial_size(other, path)
                check(1_000_000 - 261_088 <= size <= 2_000_000 - 65_536, "%d bytes reported; 1000000 acknowledged, 2000000 sent" % size)
                await expect_error(other.open(path, "rb"), "reading a partial upload", asyncssh.SFTPPermissionDenied)
                async with other.open(path, mode) as resumed:
                    check_equal((await resumed.stat()).size, size, "size of the reopened upload")
                    await resumed.seek(size)
                    await resumed.write(data[size:])
        async with sftp.open(path, "rb") as file:
            check_equal(await file.read(), data, "content after resuming on another node with mode %r" % mode)


async def check_unusual_names(sftp, folder):
    parent = folder.encode() + b"/odd"
    await sftp.mkdir(parent)
    for name in UNUSUAL_NAMES:
        async with sftp.open(parent + b"/" + name, "wb") as file:
            await file.write(name)
    result = sorted(name for name in await sftp.listdir(parent) if name not in (b".", b".."))
    check_equal(result, sorted(UNUSUAL_NAMES), "names in a listing")
    for name in UNUSUAL_NAMES:
        async with sftp.open(parent + b"/" + name, "rb") as file:
            check_equal(await file.read(), name, "content of %r" % name)


async def check_tree(sftp, folder, local):
    root = local / "tree"
    expected = {}
    paths = ["d%d/e%d/f%d" % (number % 6, number % 4, number) for number in range(60)]
    paths += ["deep/" * depth + "file" for depth in range(1, 21)]
    for number, name in enumerate(paths):
        path = root / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(random_bytes(number, number * 997))
        expected[name] = path.read_bytes()
    await sftp.put(str(root), folder + "/tree", recurse=True, preserve=True)
    await sftp.get(folder + "/tree", str(local / "tree-back"), recurse=True, preserve=True)
    downloaded = pathlib.Path(local / "tree-back")
    result = {str(path.relative_to(downloaded)): path.read_bytes() for path in downloaded.rglob("*") if path.is_file()}
    check_equal(result, expected, "tree after a round trip")
    check_equal(
        (downloaded / "d0/e0/f0").stat().st_mtime_ns // 10**9, (root / "d0/e0/f0").stat().st_mtime_ns // 10**9, "mtime"
    )
    await sftp.rmtree(folder + "/tree")
    await expect_error(sftp.stat(folder + "/tree"), "stat of a removed tree", asyncssh.SFTPNoSuchFile)


async def check_extensions(sftp, folder):
    await sftp.link(folder + "/big", folder + "/hard")
    check_equal(await sftp.getsize(folder + "/hard"), await sftp.getsize(folder + "/big"), "size of a hard link")
    await sftp.remove(folder + "/hard")
    check(await sftp.isfile(folder + "/big"), "removing the hard link removed the original file")
    space = await sftp.statvfs(folder)
    check(space.blocks > 0 and space.bavail <= space.blocks and space.namemax == 255, "statvfs: %r" % space)
    async with sftp.open(folder + "/synced", "wb") as file:
        await file.write(b"x" * 100)
        await file.fsync()
    await sftp.posix_rename(folder + "/synced", folder + "/big1")
    check_equal(await sftp.getsize(folder + "/big1"), 100, "size after posix-rename over a file")
    limits = sftp.limits
    check(limits.max_read_len >= 32768 and limits.max_write_len >= 32768, "limits: %r" % limits)


async def check_attributes(sftp, folder):
    await sftp.setstat(folder + "/big2", asyncssh.SFTPAttrs(permissions=0o604))
    await sftp.setstat(folder + "/big2", asyncssh.SFTPAttrs(atime=5, mtime=1_234_567_890))
    result = await sftp.stat(folder + "/big2")
    check_equal((stat.S_IMODE(result.permissions), result.mtime), (0o604, 1_234_567_890), "attributes")
    await sftp.symlink(folder + "/big2", folder + "/absolute")
    target = await sftp.readlink(folder + "/absolute")
    check(target.endswith("big2"), "unexpected target of an absolute link: %r" % target)
    check_equal(await sftp.getsize(folder + "/absolute"), 9_000_000, "size through an absolute link")
    check_equal(await sftp.realpath(folder + "/absolute/../big2"), folder + "/big2", "realpath")


async def main():
    folder = "/" + ARGS["folder"]
    async with asyncssh.connect(**asyncssh_options()) as connection:
        async with connection.start_sftp_client() as sftp:
            await sftp.mkdir(folder)
            with tempfile.TemporaryDirectory() as local:
                local = pathlib.Path(local)
                await check_transfers(sftp, folder, local)
                await check_resume_on_other_node(sftp, folder)
                await check_unusual_names(sftp, folder)
                await check_tree(sftp, folder, local)
            await check_extensions(sftp, folder)
            await check_attributes(sftp, folder)


asyncio.run(asyncio.wait_for(main(), 100))
os._exit(0)
