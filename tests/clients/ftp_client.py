"""Creates ftplib connections to an ftp, ftps (AUTH TLS) or ftps-implicit service.

Data connections resume the TLS session of the control connection.
"""

import ftplib
import socket
import ssl


class ResumingFtps(ftplib.FTP_TLS):
    """FTPS client that resumes the TLS session on data connections. `resumed` records the outcome for each."""

    def __init__(self, **options):
        super().__init__(**options)
        self.resumed = []

    def ntransfercmd(self, cmd, rest=None):
        conn, size = ftplib.FTP.ntransfercmd(self, cmd, rest)
        if self._prot_p:
            conn = self.context.wrap_socket(conn, server_hostname=self.host, session=self.sock.session)
            self.resumed.append(conn.session_reused)
        return conn, size


class ImplicitFtps(ResumingFtps):
    """FTPS client that starts the TLS handshake immediately after connecting."""

    def connect(self, host="", port=0, timeout=-999, source_address=None):
        self.host, self.port = host, port
        tcp_socket = socket.create_connection((host, port), 30, source_address or self.source_address)
        self.af = tcp_socket.family
        self.sock = self.context.wrap_socket(tcp_socket, server_hostname=host)
        self.file = self.sock.makefile("r", encoding=self.encoding)
        self.welcome = self.getresp()
        return self.welcome


def create_client(kind, **options):
    """Returns an unconnected client that does not verify the server certificate."""
    options.setdefault("timeout", 30)
    if kind == "ftp":
        return ftplib.FTP(**options)
    context = ssl.create_default_context()
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    return (ImplicitFtps if kind == "ftps-implicit" else ResumingFtps)(context=context, **options)


def log_in(kind, host, port, user, password, **options):
    """Returns a logged-in client. With TLS, data connections are protected (PROT P)."""
    ftp = create_client(kind, **options)
    ftp.connect(host, port)
    ftp.login(user, password)
    if kind != "ftp":
        ftp.prot_p()
    return ftp
