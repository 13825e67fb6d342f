"""Conformance test driver for any FTP or FTPS server. Argument: protocol (the service kind)."""

import datetime
import ftplib
import ssl

from client import ARGS
from conformance import RejectedError, parse_long_entry, serve
from ftp_client import log_in

DONE = {"done": True}
KINDS = {"file": "file", "dir": "folder", "OS.unix=symlink": "link", "OS.unix=slink": "link"}


def format_time(time):
    """Formats a Unix time for MFMT."""
    return datetime.datetime.fromtimestamp(time, datetime.timezone.utc).strftime("%Y%m%d%H%M%S")


def parse_time(text):
    parsed = datetime.datetime.strptime(text[:14], "%Y%m%d%H%M%S")
    return int(parsed.replace(tzinfo=datetime.timezone.utc).timestamp())


def connect():
    # Latin-1 maps each byte to one character, so names need not be UTF-8. The password is sent as its UTF-8 bytes.
    password = ARGS["password"].encode().decode("latin-1")
    login = (ARGS["protocol"], ARGS["host"], ARGS["port"], ARGS["account"], password)
    return log_in(*login, encoding="latin-1", source_address=(ARGS["from"], 0))


class Ftp:
    def __init__(self):
        self.ftp = connect()
        # libunftp always lists names that start with a dot.
        self.show_all = "-a " if "Argosy" in self.ftp.getwelcome() else ""

    def upload(self, verb, path, source, rest=None):
        self.ftp.voidcmd("TYPE I")
        transfer_error = None
        with open(source, "rb") as file, self.ftp.transfercmd("%s %s" % (verb, path), rest) as conn:
            try:
                while chunk := file.read(1 << 16):
                    conn.sendall(chunk)
                if isinstance(conn, ssl.SSLSocket):
                    conn.unwrap()
            except OSError as error:
                # The server may have rejected the upload. If so, its reply gives the reason.
                transfer_error = error
        self.ftp.voidresp()
        if transfer_error:
            raise transfer_error
        return DONE

    def put(self, path, source):
        return self.upload("STOR", path, source)

    def put_at(self, path, source, offset):
        return self.upload("STOR", path, source, rest=offset)

    def append(self, path, source):
        return self.upload("APPE", path, source)

    def put_with_mtime(self, path, source, time):
        self.upload("STOR", path, source)
        self.ftp.voidcmd("MFMT %s %s" % (format_time(time), path))
        return DONE

    def get(self, path, destination):
        return self.get_from(path, destination, None)

    def get_from(self, path, destination, offset):
        with open(destination, "wb") as file:
            self.ftp.retrbinary("RETR " + path, file.write, rest=offset)
        return {"downloaded": True}

    def rename(self, path, to):
        self.ftp.rename(path, to)
        return DONE

    def delete(self, path):
        self.ftp.delete(path)
        return DONE

    def create_folder(self, path):
        self.ftp.voidcmd("MKD " + path)
        return DONE

    create_new_folder = create_folder

    def remove_folder(self, path):
        self.ftp.rmd(path)
        return DONE

    def read_lines(self, command):
        lines = []
        self.ftp.retrlines(command, lines.append)
        return lines

    def list(self, path):
        def parse_entry(line):
            facts, name = self.parse_facts(line)
            kind = KINDS[facts["type"]]
            return [name, kind, int(facts["size"]) if kind == "file" else 0]

        skipped_types = ("cdir", "pdir")
        try:
            lines = self.read_lines("MLSD " + path)
        except ftplib.error_perm as error:
            # RFC 3659, section 7.2.1 uses 501 for a path that is not a folder; the tests expect 550 for all commands.
            raise ftplib.error_perm(str(error).replace("501 ", "550 ", 1)) from None
        entries = [line for line in lines if self.parse_facts(line)[0]["type"] not in skipped_types]
        return {"entries": [parse_entry(line) for line in entries]}

    def list_long(self, path):
        return {"entries": [parse_long_entry(line) for line in self.read_lines("LIST " + self.show_all + path)]}

    def names(self, path):
        # Names may be prefixed with the folder so that they can be used directly in commands (RFC 1123, section
        # 4.1.2.7). libunftp omits the prefix.
        return {"names": [line.rsplit("/", 1)[-1] for line in self.read_lines("NLST " + self.show_all + path)]}

    @staticmethod
    def parse_facts(line):
        facts, _, name = line.partition(" ")
        pairs = [fact.partition("=") for fact in facts.rstrip(";").split(";")]
        return {fact.lower(): value for fact, _, value in pairs}, name

    def mlst(self, path):
        reply = self.ftp.sendcmd("MLST " + path)
        return self.parse_facts(reply.splitlines()[1].lstrip(" "))[0]

    def stat(self, path):
        facts = self.mlst(path)
        kind = KINDS[facts["type"]]
        if kind != "file":
            return {"stat": [kind, 0]}
        self.ftp.voidcmd("TYPE I")
        size = self.ftp.size(path)
        assert size == int(facts["size"]), "SIZE returned %s but MLST returned %s" % (size, facts["size"])
        return {"stat": [kind, size]}

    def modified(self, path):
        return {"time": parse_time(self.ftp.sendcmd("MDTM " + path)[4:])}

    def set_modified(self, path, time):
        self.ftp.voidcmd("MFMT %s %s" % (format_time(time), path))
        return DONE

    def mode(self, path):
        facts = self.mlst(path)
        if "unix.mode" not in facts:
            raise RejectedError(0, "MLST does not report the mode")
        return {"mode": int(facts["unix.mode"], 8)}

    def set_mode(self, path, mode):
        self.ftp.voidcmd("SITE CHMOD %o %s" % (mode, path))
        return DONE

    def hash(self, path):
        return {"hash": self.ftp.sendcmd("HASH " + path).split(" ")[3].lower()}


class FtpDriver:
    """Wraps `Ftp`: converts error replies to `RejectedError` and reconnects if the server closes the connection."""

    def __init__(self):
        self.ftp = Ftp()

    def __getattr__(self, name):
        def step(**arguments):
            for path in {"path", "to"} & set(arguments):
                # The Telnet IAC byte is escaped by doubling it (RFC 959, section 4.1.3).
                arguments[path] = arguments[path].replace("\xff", "\xff\xff")
            try:
                return getattr(self.ftp, name)(**arguments)
            except ftplib.Error as error:
                raise RejectedError(int(str(error)[:3]), str(error)[4:])
            except (EOFError, OSError) as error:
                self.ftp = Ftp()
                raise RejectedError(0, "connection closed: %s" % error)

        return step


serve(FtpDriver())
