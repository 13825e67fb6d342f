"""A plain FTP server, and a subclass for each way in which real ones deviate from it."""

import calendar
import os
import posixpath
import socket
import threading
import time
from stat import S_ISDIR, filemode

import tls
from connection import CLOCK, LOGIN, Charset, Connection, OneSession, Refusal

STAMP = "%Y%m%d%H%M%S"


class Server(Connection):
    """Handles the command VERB in `do_verb`, which returns the final reply."""

    type = "ftp"
    features = ("EPSV", "MDTM", "MFMT", "REST STREAM", "SIZE", "UTF8")
    refused = {}
    months = "Jan Feb Mar Apr May Jun Jul Aug Sep Oct Nov Dec".split()
    address = "127,0,0,1"
    started, finished = 150, 226
    user = listener = source = None
    logged_in, is_text, offset = False, True, 0

    def run(self):
        self.reply(220, "Ready")
        for line in self.sock.makefile("rb"):
            verb, _, argument = os.fsdecode(line.rstrip(b"\r\n")).partition(" ")
            try:
                self.reply(*self.execute(verb.upper(), argument))
            except Refusal as refusal:
                self.reply(*refusal.args)
            except (ConnectionError, TimeoutError):
                self.reply(426, "The data connection failed")
            except OSError as error:
                self.reply(550, error.strerror)
            except ValueError:
                self.reply(501, "Invalid argument")
            if verb.upper() == "QUIT":
                return

    def execute(self, verb, argument):
        if not self.logged_in and verb not in ("USER", "PASS", "FEAT", "QUIT"):
            return 530, "Log in first"
        handler = getattr(self, "do_" + verb.lower(), lambda _: (500, "Command not understood"))
        return self.refused.get(verb) or handler(argument)

    def reply(self, code, text, *lines):
        body = "".join(f" {line}\r\n" for line in lines)
        self.sock.sendall(os.fsencode(f"{code}-{text}\r\n{body}{code} End\r\n" if lines else f"{code} {text}\r\n"))

    def listen(self):
        self.listener = socket.create_server(("127.0.0.1", 0))
        self.listener.settimeout(30)
        return self.listener.getsockname()[1]

    def accept(self):
        listener, self.listener, self.offset = self.listener, None, 0
        if not listener:
            raise Refusal(425, "Send PASV first")
        with listener:
            self.reply(self.started, "Transfer started")
            data = listener.accept()[0]
        data.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        return data

    def send(self, content):
        with self.accept() as data:
            data.sendall(content)
        return self.finished, "Transfer complete"

    def send_lines(self, lines):
        return self.send(b"".join(os.fsencode(line) + b"\r\n" for line in lines))

    def to_wire(self, content):
        return content.replace(b"\n", b"\r\n") if self.is_text else content

    def from_wire(self, content):
        return content.replace(b"\r\n", b"\n") if self.is_text else content

    def file(self, path):
        if self.local(path).is_dir():
            raise Refusal(550, "Not a file")
        return self.local(path).stat()

    def listed(self, argument):
        """Returns the entries for the argument of LIST or NLST, which is options, a path, or both."""
        options, _, path = argument.partition(" ") if argument.startswith("-") else ("", "", argument)
        if self.local(path).is_file():
            return [(path, self.file(path))]
        return [entry for entry in self.entries(path) if "a" in options or not entry[0].startswith(".")]

    def date(self, status, pattern):
        moment = time.gmtime(self.modified(status) + self.listing_offset)
        return time.strftime(pattern.replace("%b", self.months[moment.tm_mon - 1]), moment)

    def line(self, name, status):
        date = self.date(status, "%b %e %H:%M" if self.modified(status) > time.time() - 180 * 86400 else "%b %e  %Y")
        return f"{filemode(status.st_mode)} 1 partner partner {self.size(status):>10} {date} {name}"

    def listing(self, entries):
        return [self.line(*entry) for entry in entries]

    def do_user(self, name):
        self.user = name
        return 331, "Send the password"

    def do_pass(self, password):
        self.logged_in = (self.user, password) == LOGIN
        return (230, "Logged in") if self.logged_in else (530, "Login incorrect")

    def do_feat(self, _):
        return 211, "Features", *(feature for feature in self.features if feature not in self.refused)

    def do_noop(self, _):
        return 200, "OK"

    do_opts = do_noop

    def do_quit(self, _):
        return 221, "Goodbye"

    def do_type(self, kind):
        self.is_text = kind.upper().startswith("A")
        return 200, "Type set"

    def do_pwd(self, _):
        return 257, '"' + self.cwd.replace('"', '""') + '"'

    def do_cwd(self, path):
        if not self.local(path).is_dir():
            return 550, "No such folder"
        self.cwd = self.absolute(path)
        return 250, "Folder changed"

    def do_epsv(self, _):
        return 229, f"Entering Extended Passive Mode (|||{self.listen()}|)"

    def do_pasv(self, _):
        high, low = divmod(self.listen(), 256)
        return 227, f"Entering Passive Mode ({self.address},{high},{low})"

    def do_list(self, argument):
        return self.send_lines(self.listing(self.listed(argument)))

    def do_nlst(self, argument):
        return self.send_lines([name for name, _ in self.listed(argument)])

    def do_size(self, path):
        return 213, self.size(self.file(path))

    def do_mdtm(self, path):
        return 213, time.strftime(STAMP, time.gmtime(self.modified(self.file(path))))

    def do_mfmt(self, argument):
        stamp, _, path = argument.partition(" ")
        os.utime(self.local(path), (calendar.timegm(time.strptime(stamp, STAMP)),) * 2)
        return 213, f"Modify={stamp}; {path}"

    def do_rest(self, offset):
        self.offset = int(offset)
        return 350, "Offset set"

    def do_retr(self, path):
        return self.send(self.to_wire(self.local(path).read_bytes())[self.offset :])

    def do_stor(self, path):
        with open(self.local(path), "r+b" if self.offset else "wb") as file:
            file.seek(self.offset)
            with self.accept() as data, data.makefile("rb") as stream:
                file.write(self.from_wire(stream.read()))
        return self.finished, "Transfer complete"

    def do_mkd(self, path):
        self.local(path).mkdir()
        return 257, f'"{self.absolute(path)}" created'

    def do_dele(self, path):
        self.local(path).unlink()
        return 250, "Deleted"

    def do_rnfr(self, path):
        self.local(path).stat()
        self.source = self.local(path)
        return 350, "Send the new name"

    def do_rnto(self, path):
        source, self.source = self.source, None
        if not source:
            return 503, "Send RNFR first"
        source.rename(self.local(path))
        return 250, "Renamed"


class NoListOptions(Server):
    def listed(self, argument):
        return self.entries(argument)


class As400(NoListOptions):
    started, finished = 125, 250

    def line(self, name, status):
        kind, end = ("*DIR", "/") if S_ISDIR(status.st_mode) else ("*STMF", "")
        return f"PARTNER {self.size(status):>13} {self.date(status, '%m/%d/%y %H:%M:%S')} {kind:<10} {name}{end}"


class Zos(NoListOptions):
    started, finished = 125, 250
    refused = {"SIZE": (501, "SIZE is not available for this data set")}

    def listing(self, entries):
        dates = [(name, self.date(status, "%Y/%m/%d %Y/%m/%d %H:%M")) for name, status in entries]
        head = " Name     VV.MM   Created       Changed      Size  Init   Mod   Id"
        return [head, *(f"{name:<8}  01.00 {date}     1     1     0 PARTNER" for name, date in dates)]


class Vms(NoListOptions):
    def local(self, path):
        return super().local(path.removesuffix(";1"))

    def listed(self, argument):
        return [(name + ";1", status) for name, status in super().listed(argument)]

    def line(self, name, status):
        name = name.replace(";1", ".DIR;1") if S_ISDIR(status.st_mode) else name
        blocks, date = -(-status.st_size // 512), self.date(status, "%e-%b-%Y %H:%M:%S").upper()
        return f"{name:<24} {blocks:>5}/{blocks:<5} {date}  [PARTNER]  (RWED,RWED,RE,)"

    def listing(self, entries):
        total = f"Total of {len(entries)} files"
        return ["", "Directory DISK$USER:[PARTNER]", "", *super().listing(entries), "", total]


class Iis(Server):
    def line(self, name, status):
        size = f"{'<DIR>':^20}" if S_ISDIR(status.st_mode) else f"{self.size(status):>20}"
        return f"{self.date(status, '%m-%d-%y  %I:%M%p')} {size} {name}"

    def do_rnto(self, path):
        return (550, "The file already exists") if self.local(path).exists() else super().do_rnto(path)


class German(Server):
    months = "Jan Feb Mär Apr Mai Jun Jul Aug Sep Okt Nov Dez".split()

    def modified(self, status):
        """Puts empty files in November and the rest in December, so that only some lines look English."""
        return calendar.timegm((2024, 12 if status.st_size else 11, 1, 0, 0, 0)) + int(status.st_mtime) % (28 * 86400)


class Spanish(German):
    months = "ene feb mar abr may jun jul ago sep oct nov dic".split()


class Chinese(Server):
    months = [f"{month}月" for month in range(1, 13)]


class LocalTime(Server):
    listing_offset = 9 * 3600


class PathsInList(Server):
    def line(self, name, status):
        return super().line(self.absolute(name), status)


class PathsInNlst(Server):
    refused = {"LIST": (502, "Command not implemented")}

    def do_nlst(self, argument):
        folder = self.absolute("" if argument.startswith("-") else argument)
        return self.send_lines([posixpath.join(folder, name) for name, _ in self.listed(argument)])


class Empty550(Server):
    code = 550

    def listed(self, argument):
        if entries := super().listed(argument):
            return entries
        raise Refusal(self.code, "No files found")


class Empty450(Empty550):
    code = 450


class FalseMlst(Server):
    features = (*Server.features, "MLST type*;size*;modify*;")


class NoSizes(Server):
    features = (*Server.features, "MLST type*;modify*;")
    refused = {"SIZE": (502, "Command not implemented")}

    def facts(self, name, status):
        return f"type={'dir' if S_ISDIR(status.st_mode) else 'file'};modify={self.date(status, STAMP)}; {name}"

    def size(self, status):
        return 0

    def do_mlsd(self, path):
        return self.send_lines([self.facts(*entry) for entry in self.entries(path)])

    def do_mlst(self, path):
        return 250, "Facts", self.facts(self.absolute(path), self.local(path).stat())


class BlockSizes(Server):
    def size(self, status):
        return -(-status.st_size // 512) * 512


class TimeNow(Server):
    def modified(self, status):
        return next(CLOCK)


class NoStat(Server):
    refused = dict.fromkeys(("SIZE", "MDTM"), (550, "Permission denied"))


class NoRename(Server):
    refused = dict.fromkeys(("RNFR", "RNTO"), (502, "Command not implemented"))


class BusyAfterUpload(Server):
    busy = set()

    def do_stor(self, path):
        self.busy.add(self.local(path))
        return super().do_stor(path)

    def do_rnto(self, path):
        if self.source in self.busy:
            self.busy.discard(self.source)
            return 450, "The file is being used by another process"
        return super().do_rnto(path)


class DeletesDownloads(Server):
    def do_retr(self, path):
        reply = super().do_retr(path)
        self.local(path).unlink()
        return reply


class DotsRefused(Server):
    def local(self, path):
        if "/." in self.absolute(path):
            raise Refusal(553, "Prohibited file name")
        return super().local(path)


class DotsHidden(Server):
    def entries(self, path):
        return [entry for entry in super().entries(path) if not entry[0].startswith(".")]


class Ebcdic(Server):
    """The folder holds the readable form of each file, so it is binary transfers that are converted."""

    def to_wire(self, content):
        return super().to_wire(content) if self.is_text else content.decode("latin-1").encode("cp037")

    def from_wire(self, content):
        return super().from_wire(content) if self.is_text else content.decode("cp037").encode("latin-1")


class BehindNat(Server):
    refused = dict.fromkeys(("FEAT", "EPSV"), (500, "Command not understood"))
    address = "127,0,0,99"


class OneTransfer(Server):
    lock = threading.Lock()

    def execute(self, verb, argument):
        if verb not in ("RETR", "STOR"):
            return super().execute(verb, argument)
        if not self.lock.acquire(blocking=False):
            return 450, "Another transfer is in progress"
        try:
            return super().execute(verb, argument)
        finally:
            self.lock.release()


class Windows1252(Charset, Server):
    pass


class SingleLogin(OneSession, Server):
    def do_pass(self, password):
        return super().do_pass(password) if self.admit() else (530, "This user is already logged in")


class NoCloseNotify(Server):
    """Has implicit TLS. Python's `close` sends no close_notify."""

    certificate = tls.FINGERPRINT
    do_pbsz = do_prot = Server.do_noop

    def run(self):
        with tls.CONTEXT.wrap_socket(self.sock, server_side=True) as self.sock:
            super().run()

    def accept(self):
        return tls.CONTEXT.wrap_socket(super().accept(), server_side=True)
