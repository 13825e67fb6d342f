"""Servers for the FTP benchmark: Argosy, vsftpd, ProFTPD, and nginx for TLS handshakes.

Each server has its own address, and all use the same certificate. The caller must stop the servers that it starts.
"""

import ctypes
import json
import os
import pathlib
import signal
import subprocess
import sys

from servers import ADMIN_PORT, ARGOSY, ARGOSY_HOST, PEER_PORT, tree_cpu_seconds, pss_bytes, run, wait_until

ADDRESSES = {"argosy": ARGOSY_HOST, "vsftpd": "127.0.7.3", "ProFTPD": "127.0.7.4", "nginx": "127.0.7.5", "SFTPGo": "127.0.7.6"}
FTPS_PORT, FTP_PORT, IMPLICIT_PORT = 7621, 7622, 7623
USER, PASSWORD = "bench", "a password for measurements only"
# An unprivileged user whose home directory exists, because vsftpd first changes into it.
OWNER = "daemon"
PR_SET_CHILD_SUBREAPER = 36
PROGRAMS = {"vsftpd": os.environ.get("VSFTPD", "/usr/sbin/vsftpd"), "ProFTPD": "/usr/sbin/proftpd",
            "nginx": "/usr/sbin/nginx"}
INSTALL = "apt-get install --no-install-recommends "
# Debian's FTP server packages conflict with each other, so vsftpd is extracted instead of installed.
INSTALL_HINTS = {"vsftpd": "apt-get download vsftpd && dpkg -x vsftpd_*.deb FOLDER, then VSFTPD=FOLDER/usr/sbin/vsftpd",
                 "ProFTPD": INSTALL + "proftpd-core proftpd-mod-crypto", "nginx": INSTALL + "nginx-light"}


def check_programs(names):
    for name in names:
        if name == "argosy":
            program, hint = ARGOSY, "cargo build --profile dist"
        else:
            program, hint = PROGRAMS[name], INSTALL_HINTS[name]
        if not os.path.exists(program):
            sys.exit("%s not found; run: %s" % (program, hint))


def create_certificate(folder):
    """Creates a self-signed P-256 certificate for all servers and returns the certificate and key paths."""
    chain, key = folder / "chain.pem", folder / "key.pem"
    names = ",".join("IP:" + address for address in ADDRESSES.values())
    run("openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-days", "30",
        "-subj", "/CN=bench", "-addext", "subjectAltName=" + names, "-keyout", key, "-out", chain)
    return chain, key


class Server:
    """Base class for a server that runs as a child process."""

    def __init__(self, name, folder, root):
        self.name, self.folder, self.address = name, folder / name, ADDRESSES[name]
        self.folder.mkdir()
        self.root = root / name
        self.root.mkdir()
        self.process = None

    def start(self, *args):
        with open(self.folder / "log", "w") as log:
            self.process = subprocess.Popen([str(arg) for arg in args], stdout=log, stderr=log,
                                            stdin=subprocess.DEVNULL)

    def credentials(self, _durability):
        return USER, PASSWORD

    def cpu(self):
        return tree_cpu_seconds(self.process.pid)

    def memory(self):
        return pss_bytes(self.process.pid)

    def stop(self):
        if self.process is None or self.process.poll() is not None:
            return
        self.process.send_signal(signal.SIGTERM)
        try:
            self.process.wait(30)
        except subprocess.TimeoutExpired:
            self.process.kill()
            self.process.wait()


class Argosy(Server):
    """A single Argosy node with one account per durability mode."""

    def __init__(self, folder, root, certificate, connections):
        super().__init__("argosy", folder, root)
        data = self.folder / "node"
        run(ARGOSY, "init", "--data", data, "--name", "bench", "--peer", "%s:%d" % (ARGOSY_HOST, PEER_PORT),
            "--service-address", ARGOSY_HOST, "--admin", "%s:%d" % (ARGOSY_HOST, ADMIN_PORT))
        self.start(ARGOSY, "serve", "--data", data)
        wait_until("the node to start", lambda: run(ARGOSY, "node", "list", "--data", data))
        objects = [{"kind": "certificate", "name": "bench", "spec": {
            "chain": certificate[0].read_text(), "private_key": certificate[1].read_text()}}]
        # The limits on concurrent logins are a tenth and a fiftieth of these.
        limits = {"max_sessions": 10 * connections, "max_connections_per_address": min(50 * connections, 1_000_000)}
        kinds = [("ftps", FTPS_PORT, "40000-40999"), ("ftp", FTP_PORT, "41000-41999"),
                 ("ftps-implicit", IMPLICIT_PORT, "42000-42999")]
        for kind, port, ports in kinds:
            spec = {"type": kind, "port": port, "ftp": {"passive_ports": ports}, **limits}
            if kind != "ftp":
                spec["tls"] = {"certificates": ["bench"]}
            objects.append({"kind": "service", "name": "bench-" + kind, "spec": spec})
        for durability in ("strict", "relaxed"):
            objects.append({"kind": "storage", "name": durability, "spec": {
                "root": str(self.root), "durability": durability, "reserve": 0}})
            objects.append({"kind": "account", "name": self.credentials(durability)[0], "spec": {
                "password": PASSWORD, "home": {"storage": durability, "folder": "/files", "grants": [{"allow": ["all"], "deny": ["links"]}]}}})
        (self.root / "files").mkdir()
        run(ARGOSY, "apply", "-f", "-", "--adopt-files", "--wait", "--data", data, input=json.dumps({"objects": objects}))
        self.files, self.prefix = self.root / "files", ""

    def credentials(self, durability):
        return "%s-%s" % (USER, durability), PASSWORD


class Vsftpd(Server):
    """vsftpd with anonymous login, so that no system account has to be modified.

    A second port would need a second process, so the FTPS port also accepts plaintext sessions.
    """

    def __init__(self, folder, root, certificate, connections):
        super().__init__("vsftpd", folder, root)
        self.files, self.prefix = self.root / "files", "files/"
        self.files.mkdir()
        run("chown", OWNER, self.files)
        (self.folder / "empty").mkdir()
        config = self.folder / "vsftpd.conf"
        config.write_text("\n".join([
            "listen=YES", "background=NO", "listen_address=%s" % self.address, "listen_port=%d" % FTPS_PORT,
            "anonymous_enable=YES", "no_anon_password=YES", "local_enable=NO", "ftp_username=%s" % OWNER,
            "anon_root=%s" % self.root, "write_enable=YES", "anon_upload_enable=YES", "anon_other_write_enable=YES",
            "anon_world_readable_only=NO", "anon_umask=022", "secure_chroot_dir=%s" % (self.folder / "empty"),
            "seccomp_sandbox=NO", "pasv_min_port=40000", "pasv_max_port=40999", "max_clients=%d" % connections,
            "max_per_ip=%d" % connections, "idle_session_timeout=3600", "xferlog_enable=NO", "isolate=NO",
            "ssl_enable=YES", "allow_anon_ssl=YES", "require_ssl_reuse=NO", "ssl_ciphers=HIGH",
            "rsa_cert_file=%s" % certificate[0], "rsa_private_key_file=%s" % certificate[1], ""]))
        # The process that moves a session's data can outlive its parent. Its CPU time is lost unless this one adopts it.
        ctypes.CDLL(None).prctl(PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0)
        self.orphans_cpu = 0
        self.start(PROGRAMS["vsftpd"], config)

    def cpu(self):
        while True:
            pid, _, usage = os.wait4(-1, os.WNOHANG)
            if not pid:
                return super().cpu() + self.orphans_cpu
            self.orphans_cpu += usage.ru_utime + usage.ru_stime

    def credentials(self, _durability):
        return "anonymous", "bench"


class Proftpd(Server):
    """Standalone ProFTPD with its own password file. Accepts TLS and plaintext sessions on the same port."""

    def __init__(self, folder, root, certificate, connections):
        super().__init__("ProFTPD", folder, root)
        self.files, self.prefix = self.root / "files", ""
        self.files.mkdir()
        run("chown", OWNER, self.files)
        uid = run("id", "-u", OWNER).stdout.strip()
        group = run("id", "-gn", OWNER).stdout.strip()
        password_hash = run("openssl", "passwd", "-6", PASSWORD).stdout.strip()
        users = self.folder / "users"
        users.write_text("%s:%s:%s:%s::%s:/bin/sh\n" % (
            USER, password_hash, uid, run("id", "-g", OWNER).stdout.strip(), self.files))
        users.chmod(0o600)
        config = self.folder / "proftpd.conf"
        config.write_text("\n".join([
            "LoadModule mod_tls.c", "ServerType standalone", "DefaultAddress %s" % self.address, "Port %d" % FTPS_PORT,
            "SocketBindTight on", "UseIPv6 off", "User %s" % OWNER, "Group %s" % group, "RequireValidShell off",
            "AuthOrder mod_auth_file.c", "AuthUserFile %s" % users, "PassivePorts 40000 40999",
            "MaxInstances %d" % connections, "MaxClients none", "TimeoutIdle 3600", "TimeoutNoTransfer 3600",
            "UseReverseDNS off", "WtmpLog off", "TransferLog none", "SystemLog %s" % (self.folder / "system-log"),
            "PidFile %s" % (self.folder / "pid"), "ScoreboardFile %s" % (self.folder / "scoreboard"),
            "DelayEngine off", "AllowOverwrite on", "UseSendfile on",
            "TLSEngine on", "TLSRequired off", "TLSProtocol TLSv1.2 TLSv1.3", "TLSOptions NoSessionReuseRequired",
            "TLSECCertificateFile %s" % certificate[0], "TLSECCertificateKeyFile %s" % certificate[1],
            "<Limit ALL>", "AllowAll", "</Limit>", ""]))
        self.start(PROGRAMS["ProFTPD"], "-n", "-c", config)


class Nginx(Server):
    """nginx with a single worker, used only for TLS handshakes."""

    def __init__(self, folder, root, certificate):
        super().__init__("nginx", folder, root)
        config = self.folder / "nginx.conf"
        config.write_text("\n".join([
            "daemon off; worker_processes 1; pid %s; error_log %s;" % (self.folder / "pid", self.folder / "errors"),
            "events { worker_connections 1024; }",
            "http { access_log off; server { listen %s:%d ssl; ssl_certificate %s; ssl_certificate_key %s;" % (
                self.address, IMPLICIT_PORT, certificate[0], certificate[1]),
            "ssl_protocols TLSv1.3; ssl_session_cache off; return 204; } }", ""]))
        self.start(PROGRAMS["nginx"], "-e", self.folder / "errors", "-c", config)


def control_port(server, plaintext):
    return FTP_PORT if plaintext and server.name == "argosy" else FTPS_PORT


def wait_for_port(server, port):
    import socket

    wait_until("%s to accept connections" % server.name,
               lambda: socket.create_connection((server.address, port), 1).close() or True)
