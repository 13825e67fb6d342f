"""An SFTP server for version 3, and a subclass for each way in which real ones deviate from it."""

import os
import struct
import threading
import time
from stat import filemode

import paramiko
from connection import CLOCK, LOGIN, Charset, Connection, OneSession, Refusal

HOST_KEY = paramiko.ECDSAKey.generate()
REQUESTS = dict(enumerate("open close read write stat fstat setstat fsetstat opendir readdir remove mkdir".split(), 3))
REQUESTS |= {16: "realpath", 17: "stat", 18: "rename"}
VERSION, STATUS, HANDLE, DATA, NAME, ATTRS = 2, 101, 102, 103, 104, 105
OK, EOF, MISSING, DENIED, FAILURE, UNSUPPORTED = 0, 1, 2, 3, 4, 8
OPEN_FLAGS = {2: os.O_RDWR, 4: os.O_APPEND, 8: os.O_CREAT, 16: os.O_TRUNC, 32: os.O_EXCL}


def pack(*fields):
    """Encodes numbers in 32 bits and text with its length. Bytes are already encoded."""
    fields = (string(os.fsencode(field)) if isinstance(field, str) else field for field in fields)
    return b"".join(struct.pack(">I", field) if isinstance(field, int) else field for field in fields)


def string(data):
    return struct.pack(">I", len(data)) + data


class Server(Connection, paramiko.ServerInterface):
    """Handles a request in `do_name`, which returns the type and fields of the reply, or nothing for success."""

    type = "sftp"
    version = "SSH-2.0-Partner"
    refused = {}
    mode_mask, max_read = 0o177777, 65536

    def get_allowed_auths(self, username):
        return "password"

    def check_auth_password(self, username, password):
        return paramiko.AUTH_SUCCESSFUL if (username, password) == LOGIN else paramiko.AUTH_FAILED

    def check_channel_request(self, kind, chanid):
        return paramiko.OPEN_SUCCEEDED

    def check_channel_subsystem_request(self, channel, name):
        return name == "sftp"

    def run(self):
        self.handles, self.count = {}, 0
        with paramiko.Transport(self.sock) as self.transport:
            self.transport.local_version = self.version
            self.transport.add_server_key(HOST_KEY)
            self.transport.start_server(threading.Event(), self)
            try:
                if channel := self.transport.accept(60):
                    self.serve(channel, channel.makefile("rb"))
                    channel.send_exit_status(0)
                    channel.close()
                    self.transport.join(5)
            finally:
                for handle in list(self.handles):
                    self.release(handle)

    def serve(self, channel, stream):
        while len(length := stream.read(4)) == 4:
            request = paramiko.Message(stream.read(int.from_bytes(length)))
            kind, number = request.get_byte()[0], request.get_int()
            if kind == 1:
                channel.sendall(string(bytes([VERSION]) + pack(3)))
            else:
                kind, *fields = self.execute(REQUESTS.get(kind), request)
                channel.sendall(string(bytes([kind]) + pack(number, *fields)))

    def execute(self, name, request):
        try:
            if not name or name in self.refused:
                raise Refusal(self.refused.get(name, UNSUPPORTED), "The operation is not available")
            return getattr(self, "do_" + name)(os.fsdecode(request.get_binary()), request) or (STATUS, OK, "OK", "")
        except Refusal as refusal:
            return STATUS, *refusal.args, ""
        except OSError as error:
            return STATUS, MISSING if isinstance(error, FileNotFoundError) else FAILURE, error.strerror, ""
        except KeyError:
            return STATUS, FAILURE, "Invalid handle", ""

    def attributes(self, status, offset=0):
        size, modified = self.size(status), self.modified(status) + offset
        head = pack(12) if size is None else pack(13, struct.pack(">Q", size))
        return head + pack(status.st_mode & self.mode_mask, modified, modified)

    def hold(self, path, item):
        self.count += 1
        self.handles[str(self.count)] = self.local(path), item
        return HANDLE, str(self.count)

    def release(self, handle):
        _, item = self.handles.pop(handle)
        if isinstance(item, int):
            os.close(item)

    def do_open(self, path, request):
        wanted = request.get_int()
        self.flags = sum(flag for bit, flag in OPEN_FLAGS.items() if wanted & bit)
        return self.hold(path, os.open(self.local(path), self.flags, 0o644))

    def do_close(self, handle, _):
        self.release(handle)

    def do_read(self, handle, request):
        offset, length = request.get_int64(), request.get_int()
        data = os.pread(self.handles[handle][1], min(length, self.max_read), offset)
        return (DATA, string(data)) if data else (STATUS, EOF, "End of file", "")

    def do_write(self, handle, request):
        offset = request.get_int64()
        os.pwrite(self.handles[handle][1], request.get_binary(), offset)

    def do_stat(self, path, _):
        return ATTRS, self.attributes(self.local(path).stat())

    def do_fstat(self, handle, _):
        return ATTRS, self.attributes(os.fstat(self.handles[handle][1]))

    def do_setstat(self, path, request):
        wanted = paramiko.SFTPAttributes._from_msg(request)
        if wanted.st_mtime is not None:
            os.utime(self.local(path), (wanted.st_atime, wanted.st_mtime))

    def do_fsetstat(self, handle, request):
        self.do_setstat(str(self.handles[handle][0].relative_to(self.root)), request)

    def do_opendir(self, path, _):
        return self.hold(path, self.entries(path))

    def do_readdir(self, handle, _):
        if not (entries := self.handles[handle][1]):
            return STATUS, EOF, "End of folder", ""
        name, status = entries.pop(0)
        date = time.strftime("%b %e %H:%M", time.gmtime(self.modified(status) + self.listing_offset))
        line = f"{filemode(status.st_mode)} 1 partner partner {self.size(status) or 0:>10} {date} {name}"
        return NAME, 1, name, line, self.attributes(status, self.listing_offset)

    def do_remove(self, path, _):
        self.local(path).unlink()

    def do_mkdir(self, path, _):
        self.local(path).mkdir()

    def do_realpath(self, path, _):
        return NAME, 1, self.absolute(path), "", 0

    def do_rename(self, path, request):
        self.rename(self.local(path), self.local(os.fsdecode(request.get_binary())))

    def rename(self, source, target):
        if target.exists():
            raise Refusal(FAILURE, "The file already exists")
        source.rename(target)


class Bitvise(Server):
    version = "SSH-2.0-9.31 FlowSsh: Bitvise SSH Server (WinSSHD) 9.31"


class GlobalRequests(Bitvise):
    def serve(self, channel, stream):
        self.transport.global_request("keepalive@example.org", wait=True)
        super().serve(channel, stream)


class StrictKex(Bitvise):
    def check_auth_password(self, username, password):
        if not self.transport.agreed_on_strict_kex:
            return paramiko.AUTH_FAILED
        return super().check_auth_password(username, password)


class LocksOpenFiles(Bitvise):
    locked = []

    def hold(self, path, item):
        self.locked.append(self.local(path))
        return super().hold(path, item)

    def release(self, handle):
        self.locked.remove(self.handles[handle][0])
        super().release(handle)

    def require_closed(self, file):
        if file in self.locked:
            raise Refusal(FAILURE, "The file is being used by another process")

    def rename(self, source, target):
        self.require_closed(source)
        super().rename(source, target)

    def do_remove(self, path, request):
        self.require_closed(self.local(path))
        super().do_remove(path, request)


class GoneOnceOpened(Server):
    refused = {"fstat": MISSING}

    def do_open(self, path, request):
        reply = super().do_open(path, request)
        if self.flags == os.O_RDONLY:
            self.local(path).unlink()
        return reply


class DeletesDownloads(Server):
    def do_read(self, handle, request):
        reply = super().do_read(handle, request)
        file, descriptor = self.handles[handle]
        if reply[0] == STATUS and os.fstat(descriptor).st_nlink:
            file.unlink(missing_ok=True)
        return reply


class NoStat(Server):
    refused = {"stat": DENIED, "fstat": DENIED}


class NoSetstat(Server):
    refused = {"setstat": UNSUPPORTED, "fsetstat": UNSUPPORTED}


class NoRename(Server):
    refused = {"rename": UNSUPPORTED}


class MissingIsFailure(Server):
    def do_stat(self, path, request):
        if not self.local(path).exists():
            raise Refusal(FAILURE, "Failure")
        return super().do_stat(path, request)


class NoTypeBits(Server):
    mode_mask = 0o777


class ShortReads(Server):
    max_read = 4000


class LocalTime(Server):
    listing_offset = -5 * 3600


class NoSizes(Server):
    def size(self, status):
        return None


class ZeroSizes(Server):
    def size(self, status):
        return 0


class TimeNow(Server):
    def modified(self, status):
        return next(CLOCK)


class RenameReplaces(Server):
    def rename(self, source, target):
        source.rename(target)


class RenameChangesTime(Server):
    def rename(self, source, target):
        modified = max(time.time(), source.stat().st_mtime + 1)
        super().rename(source, target)
        os.utime(target, (modified, modified))


class Windows1252(Charset, Server):
    pass


class SingleLogin(OneSession, Server):
    def check_auth_password(self, username, password):
        return super().check_auth_password(username, password) if self.admit() else paramiko.AUTH_FAILED
