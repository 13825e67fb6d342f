"""The rows of the matrix: how each client uploads a file to the inbox and downloads one from the outbox.

A client gets the address, the login and what it needs to trust the server. Any other setting has a comment.
Each function takes a `Job`, and raises an exception unless the client reports success.
"""

import asyncio
import base64
import contextlib
import dataclasses
import http.client
import os
import pathlib
import signal
import socket
import ssl
import subprocess
import threading
import time
import typing
import uuid

import asyncssh
import paramiko

NAME = "order.csv"
INBOX_FILE = "/inbox/" + NAME
OUTBOX_FILE = "/outbox/" + NAME
# Several SFTP writes, of which the last is not a short one.
FILE_BYTES = 9 * 32 * 1024 + 22_000
# If lftp 4.9 has read all of its file when the connection is lost, it can resume, close the upload too early and hang.
# No server can notice that, so half of its file must be more than the buffers hold.
LFTP_FILE_BYTES = FILE_BYTES + 12 * 1024 * 1024
# More than any client has on its way when it is cancelled.
CANCELLED_FILE_BYTES = FILE_BYTES + 48 * 1024 * 1024
HERE = pathlib.Path(__file__).resolve().parent
# Only detects a hang. Some clients wait for half a minute before they reconnect.
CLIENT_TIMEOUT_SECONDS = 150


class ClientFailed(Exception):
    pass


@dataclasses.dataclass
class Job:
    """What a client needs for one case."""

    protocol: str
    host: str
    port: int
    user: str
    password: str
    # The file to upload, or the place for the download. Its folder is the client's home.
    file: pathlib.Path
    certificate: pathlib.Path
    host_key_fingerprint: str
    tools: pathlib.Path
    java: "JavaClients"
    cancelled: threading.Event = dataclasses.field(default_factory=threading.Event)
    process: subprocess.Popen = None

    def url(self, path):
        scheme = {"ftps": "ftp", "webdav": "https"}.get(self.protocol, self.protocol)
        prefix = "/dav" if self.protocol == "webdav" else ""
        return "%s://%s:%d%s%s" % (scheme, self.host, self.port, prefix, path)

    def remote(self, path):
        return "%s@%s:%s" % (self.user, self.host, path)

    def run(self, *command, input=""):
        """Runs a program without the caller's settings and returns its output."""
        home = self.file.parent
        environment = {"HOME": str(home), "PATH": os.environ["PATH"], "LC_ALL": "C.UTF-8", "SSHPASS": self.password}
        # A test run in the background ignores SIGINT, and a program would inherit that.
        self.process = subprocess.Popen(["env", "--default-signal", *map(str, command)], cwd=home, env=environment, text=True,
                                        errors="replace", stdin=subprocess.PIPE, stdout=subprocess.PIPE,
                                        stderr=subprocess.STDOUT, start_new_session=True)
        try:
            output, _ = self.process.communicate(input, timeout=CLIENT_TIMEOUT_SECONDS)
        finally:
            self.process.kill()
        if self.process.returncode != 0:
            raise ClientFailed("exit status %d\n%s" % (self.process.returncode, output))
        return output

    def cancel(self):
        """Presses Ctrl-C."""
        self.cancelled.set()
        self.file.with_name("cancelled").touch()
        if self.process:
            os.killpg(self.process.pid, signal.SIGINT)

    def check_cancelled(self, *_):
        """Raises an exception within a library, as Ctrl-C does."""
        if self.cancelled.is_set():
            raise ClientFailed("cancelled")


@dataclasses.dataclass
class Row:
    client: str
    protocol: str
    upload: typing.Callable
    download: typing.Callable = None
    # Whether it completes the upload without waiting for a reply, so that a cut after the last byte loses only the reply.
    closes_at_once: bool = False
    file_bytes: int = FILE_BYTES
    # The cases in which the client itself is at fault, as the book describes. They are not run.
    faults: tuple = ()
    # Whether the test can cancel it. An imitation has no way of its own to do so.
    can_cancel: bool = True

    @property
    def name(self):
        return "%s-%s" % (self.client, self.protocol)


# Programs

SSH_OPTIONS = ["-F", "none", "-o", "StrictHostKeyChecking=no", "-o", "UserKnownHostsFile=/dev/null",
               "-o", "PubkeyAuthentication=no", "-o", "LogLevel=ERROR"]


def openssh_sftp(job, command):
    # Only a batch reports a failure in the exit status, and it needs BatchMode=no to ask for a password.
    job.run("sshpass", "-e", "sftp", *SSH_OPTIONS, "-o", "BatchMode=no", "-b", "-", "-P", job.port, job.remote("/"),
            input=command + "\n")


def openssh_upload(job):
    openssh_sftp(job, "put %s %s" % (NAME, INBOX_FILE))


def openssh_download(job):
    openssh_sftp(job, "get " + OUTBOX_FILE)


def scp(job, source, destination):
    options = ["-O"] if job.protocol == "scp" else []
    job.run("sshpass", "-e", "scp", *options, *SSH_OPTIONS, "-P", job.port, source, destination)


def putty(job, program, *arguments):
    job.run(program, "-batch", "-P", job.port, "-pw", job.password, "-hostkey", job.host_key_fingerprint, *arguments)


def psftp(job, command):
    batch = job.file.with_name("batch")
    batch.write_text(command + "\n")
    putty(job, "psftp", "-b", batch, "%s@%s" % (job.user, job.host))


def curl(job, *arguments):
    options = {"sftp": ["--insecure"], "ftps": ["--ssl-reqd"]}.get(job.protocol, [])
    # Without --fail, the exit status ignores the status of an HTTP response.
    job.run("curl", "-sS", "--fail", "--cacert", job.certificate, "--user", "%s:%s" % (job.user, job.password),
            *options, *arguments)


def lftp(job, command):
    script = ["set ssl:ca-file %s" % job.certificate,
              "set ftp:ssl-allow %s" % ("yes" if job.protocol == "ftps" else "no"),
              'set sftp:connect-program "ssh -a -x %s"' % " ".join(SSH_OPTIONS),
              "open -u %s,%s %s" % (job.user, job.password, job.url("")),
              command]
    job.run("lftp", "-c", "; ".join(script))


def lftp_upload(job):
    lftp(job, "put -O /inbox " + NAME)


def lftp_download(job):
    lftp(job, "get " + OUTBOX_FILE)


def rclone(job, *arguments):
    program = job.tools / "rclone/bin/rclone"
    server = "host = %s\nport = %d" % (job.host, job.port)
    settings = {"sftp": "type = sftp\n" + server,
                "ftp": "type = ftp\n" + server,
                "ftps": "type = ftp\nexplicit_tls = true\n" + server,
                "webdav": "type = webdav\nurl = " + job.url("/")}[job.protocol]

    # rclone adds what it learns about the server, and a second run uses that.
    config = job.file.with_name("rclone.conf")
    if not config.exists():
        password = job.run(program, "obscure", job.password)
        config.write_text("[argosy]\n%s\nuser = %s\npass = %s" % (settings, job.user, password))

    job.run(program, "--config", config, "--ca-cert", job.certificate, *arguments)


def rclone_move(job):
    rclone(job, "moveto", NAME, "argosy:" + INBOX_FILE)


def ncftp(job, program, *arguments):
    job.run(program, "-u", job.user, "-p", job.password, "-P", job.port, job.host, *arguments)


def library_script(job, interpreter, script, action):
    remote = INBOX_FILE if action == "upload" else OUTBOX_FILE
    job.run(interpreter, HERE / script, action, job.host, job.port, job.user, job.password, job.file, remote)


# Libraries

class JavaClients:
    """One JVM for all Java libraries, which starts at its first use."""

    def __init__(self, folder, tools, certificate):
        self.command = ["java", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-Duser.home=%s" % folder,
                        "-cp", tools / "java-clients/*", HERE / "java/Clients.java", certificate]
        self.log = folder / "java.log"
        self.lock = threading.Lock()
        self.process = None
        self.port = None

    def start(self):
        with open(self.log, "w") as log:
            self.process = subprocess.Popen(["env", "--default-signal", *self.command], stdin=subprocess.PIPE,
                                            stdout=subprocess.PIPE, stderr=log, start_new_session=True)
        self.port = self.process.stdout.readline()

    def run(self, job, client, action):
        with self.lock:
            if self.process is None:
                self.start()
        # The program cancels these from its progress callback, which is harder to notice than the end of the JVM.
        job.process = None if client in ("jsch", "sshj") else self.process
        if not self.port:
            raise ClientFailed("the JVM did not start\n" + self.log.read_text())

        fields = [client, action, job.protocol, job.host, job.port, job.user, job.password, job.file]
        with socket.create_connection(("127.0.0.1", int(self.port)), CLIENT_TIMEOUT_SECONDS) as connection:
            connection.sendall(("\t".join(map(str, fields)) + "\n").encode())
            reply = connection.makefile().read()
        if reply != "ok":
            raise ClientFailed(reply)

    def stop(self):
        if self.process:
            self.process.kill()
            self.process.wait()


@contextlib.contextmanager
def paramiko_session(job):
    with paramiko.Transport((job.host, job.port)) as transport:
        transport.connect(username=job.user, password=job.password)
        sftp = transport.open_sftp_client()
        sftp.get_channel().settimeout(CLIENT_TIMEOUT_SECONDS)
        yield sftp


def paramiko_upload(job):
    with paramiko_session(job) as sftp:
        sftp.put(job.file, INBOX_FILE, callback=job.check_cancelled)


def paramiko_download(job):
    with paramiko_session(job) as sftp:
        sftp.get(OUTBOX_FILE, job.file)


def with_asyncssh(job, action):
    async def session():
        async with asyncssh.connect(job.host, job.port, username=job.user, password=job.password, known_hosts=None,
                                    config=None, client_keys=None) as connection:
            async with connection.start_sftp_client() as sftp:
                await action(sftp)

    asyncio.run(asyncio.wait_for(session(), CLIENT_TIMEOUT_SECONDS))


# Imitations of software that cannot run in the tests

# A name that no list of temporary names has.
TEMPORARY_FILE = "/inbox/sending-" + NAME


def write_and_close(sftp, job, path):
    """Unlike Paramiko's `put`, waits for the replies to the writes before it closes the file, as most clients do."""
    with sftp.open(path, "wb") as file:
        file.write(job.file.read_bytes())


def upload_and_rename(job, temporary_path, pause_seconds=0):
    with paramiko_session(job) as sftp:
        write_and_close(sftp, job, temporary_path)
        time.sleep(pause_seconds)
        sftp.rename(temporary_path, INBOX_FILE)


def rename_in_second_connection(job):
    """Imitates a pool, whose connections both stay open."""
    with paramiko_session(job) as first:
        write_and_close(first, job, TEMPORARY_FILE)
        with paramiko_session(job) as second:
            second.rename(TEMPORARY_FILE, INBOX_FILE)


class WindowsDrive:
    """Sends the requests with which the WebDAV client of Windows copies a file to a network drive."""

    LOCK = ('<?xml version="1.0" encoding="utf-8"?><D:lockinfo xmlns:D="DAV:"><D:lockscope><D:exclusive/></D:lockscope>'
            '<D:locktype><D:write/></D:locktype><D:owner><D:href>OFFICE\\ann</D:href></D:owner></D:lockinfo>')
    PROPERTIES = ('<?xml version="1.0" encoding="utf-8"?>'
                  '<D:propertyupdate xmlns:D="DAV:" xmlns:Z="urn:schemas-microsoft-com:"><D:set><D:prop>'
                  '<Z:Win32LastModifiedTime>Mon, 05 Jan 2026 10:00:00 GMT</Z:Win32LastModifiedTime>'
                  '<Z:Win32FileAttributes>00000020</Z:Win32FileAttributes></D:prop></D:set></D:propertyupdate>')

    def __init__(self, job):
        self.job = job
        context = ssl.create_default_context(cafile=job.certificate)
        self.connection = http.client.HTTPSConnection(job.host, job.port, timeout=CLIENT_TIMEOUT_SECONDS, context=context)
        self.history = []

    def request(self, method, body=b"", headers=None, may_be_missing=False):
        login = base64.b64encode(("%s:%s" % (self.job.user, self.job.password)).encode()).decode()
        headers = {"Authorization": "Basic " + login, "User-Agent": "Microsoft-WebDAV-MiniRedir/10.0.19045",
                   "Translate": "f", **(headers or {})}
        try:
            self.connection.request(method, "/dav" + INBOX_FILE, body, headers)
            response = self.connection.getresponse()
            response.read()
        except (OSError, http.client.HTTPException) as error:
            self.connection.close()
            raise ClientFailed(", ".join([*self.history, "%s %r" % (method, error)])) from error

        self.history.append("%s %d" % (method, response.status))
        if response.status >= 300 and not (may_be_missing and response.status == 404):
            raise ClientFailed(", ".join(self.history))
        return response

    def upload(self):
        with contextlib.closing(self.connection):
            if self.request("PROPFIND", headers={"Depth": "0"}, may_be_missing=True).status == 404:
                self.request("PUT")

            token = self.request("LOCK", self.LOCK, {"Timeout": "Second-3600"}).headers["Lock-Token"]
            condition = {"If": "(%s)" % token}
            try:
                self.request("PROPPATCH", self.PROPERTIES, condition)
                self.request("PUT", self.job.file.read_bytes(), condition)
                self.request("PROPPATCH", self.PROPERTIES, condition)
            finally:
                # An application that closes a file does not learn whether the lock was released.
                with contextlib.suppress(ClientFailed):
                    self.request("UNLOCK", headers={"Lock-Token": token})


def curl_upload(job):
    curl(job, "-T", NAME, job.url(INBOX_FILE))


def curl_download(job):
    curl(job, "-O", job.url(OUTBOX_FILE))


def each(client, protocols, upload, download=None):
    # HTTP and SCP announce the size, and the last byte completes the file.
    return [Row(client, protocol, upload, download, closes_at_once=protocol in ("webdav", "scp"))
            for protocol in protocols.split()]


def java(client, protocols, downloads=True):
    def download(job):
        job.java.run(job, client, "download")

    return each(client, protocols, lambda job: job.java.run(job, client, "upload"), download if downloads else None)


def imitation(client, protocol, upload):
    return Row(client, protocol, upload, closes_at_once=protocol == "webdav", can_cancel=False)


ROWS = [
    *each("openssh", "sftp", openssh_upload, openssh_download),
    *each("openssh-scp", "sftp scp", lambda job: scp(job, NAME, job.remote("/inbox/")),
          lambda job: scp(job, job.remote(OUTBOX_FILE), ".")),
    *each("psftp", "sftp", lambda job: psftp(job, "put %s %s" % (NAME, INBOX_FILE)),
          lambda job: psftp(job, "get " + OUTBOX_FILE)),
    *each("pscp", "sftp", lambda job: putty(job, "pscp", NAME, job.remote("/inbox/")),
          lambda job: putty(job, "pscp", job.remote(OUTBOX_FILE), ".")),
    Row("curl", "sftp", curl_upload, curl_download, faults=("cut-end",)),
    *each("curl", "ftp ftps webdav", curl_upload, curl_download),
    Row("lftp", "sftp", lftp_upload, lftp_download, closes_at_once=True, file_bytes=LFTP_FILE_BYTES),
    Row("lftp", "ftp", lftp_upload, lftp_download, file_bytes=LFTP_FILE_BYTES),
    Row("lftp", "ftps", lftp_upload, lftp_download, file_bytes=LFTP_FILE_BYTES),
    Row("ncftp", "ftp", lambda job: ncftp(job, "ncftpput", "/inbox", NAME),
        lambda job: ncftp(job, "ncftpget", ".", OUTBOX_FILE), faults=("cancel",)),
    *each("rclone", "sftp ftp ftps webdav", lambda job: rclone(job, "copy", NAME, "argosy:/inbox"),
          lambda job: rclone(job, "copy", "argosy:/outbox", ".")),

    *java("spring", "sftp ftp ftps"),
    *java("camel", "sftp ftp ftps"),
    *java("camel-temp-prefix", "sftp ftps", downloads=False),
    *java("sshj", "sftp"),
    *java("jsch", "sftp"),
    Row("paramiko", "sftp", paramiko_upload, paramiko_download, closes_at_once=True),
    *each("asyncssh", "sftp", lambda job: with_asyncssh(job, lambda sftp: sftp.put(job.file, INBOX_FILE,
                                                                                    progress_handler=job.check_cancelled)),
          lambda job: with_asyncssh(job, lambda sftp: sftp.get(OUTBOX_FILE, job.file))),
    Row("phpseclib", "sftp", lambda job: library_script(job, "php", "phpseclib.php", "upload"),
        lambda job: library_script(job, "php", "phpseclib.php", "download"), closes_at_once=True),
    *each("ruby", "sftp", lambda job: library_script(job, "ruby", "net_sftp.rb", "upload"),
          lambda job: library_script(job, "ruby", "net_sftp.rb", "download")),

    imitation("data-factory", "sftp", lambda job: upload_and_rename(job, "%s.%s" % (INBOX_FILE, uuid.uuid4()))),
    imitation("nifi", "sftp", lambda job: upload_and_rename(job, "/inbox/." + NAME)),
    imitation("late-rename", "sftp", lambda job: upload_and_rename(job, TEMPORARY_FILE, pause_seconds=9)),
    imitation("second-connection", "sftp", rename_in_second_connection),
    imitation("windows-drive", "webdav", lambda job: WindowsDrive(job).upload()),
]

# How the clients continue an upload, unless they do so by themselves or never.
RESUMES = {
    "openssh": lambda job: openssh_sftp(job, "reput %s %s" % (NAME, INBOX_FILE)),
    "psftp": lambda job: psftp(job, "reput %s %s" % (NAME, INBOX_FILE)),
    "curl": lambda job: curl(job, "-C", "-", "-T", NAME, job.url(INBOX_FILE)),
    "lftp": lambda job: lftp(job, "put -c -O /inbox " + NAME),
    "ncftp": lambda job: job.run("ncftpput", "-z", "-u", job.user, "-p", job.password, "-P", job.port, job.host, "/inbox", NAME),
}

# Its only case follows an upload over SFTP that is cut before the close.
MOVE_AFTER_SFTP = Row("rclone-move-after-sftp", "webdav", rclone_move)
