"""Clients and a partner's server outside, a gateway in the DMZ, and three nodes inside. The DMZ cannot connect inward.

Run as the first process of new network, mount and PID namespaces, with the program and an empty folder as arguments.
"""

import base64
import ftplib
import hashlib
import io
import json
import os
import re
import signal
import ssl
import subprocess
import sys
import threading
from pathlib import Path

sys.path.insert(0, str(Path(__file__).parents[1] / "deployment"))
from machines import eventually, run

ARGOSY, FOLDER = sys.argv[1], Path(sys.argv[2])
# This process is outside.
OUTSIDE, PUBLIC, DMZ = "198.51.100.7", "198.51.100.1", "10.1.0.1"
NODES = {f"n{number}": f"10.1.0.1{number}" for number in (1, 2, 3)}
PASSWORD, PLAIN_PASSWORD, MARKER = "tangerine-quartz-41-harbor", "granite-meadow-87-lantern", b"confidential-file-content"
FIREWALL = """
table inet firewall {
    chain input {
        type filter hook input priority 0; policy drop;
        iifname "lo" accept
        ct state established,related accept
    }
}
"""
processes = {}


def start(name, *command, **options):
    with open(FOLDER / f"{name}.log", "ab") as log:
        processes[name] = subprocess.Popen([str(word) for word in command], stdout=log, stderr=log, **options)


def within(zone):
    return ["nsenter", f"--net=/run/netns/{zone}"]


def argosy(node, *arguments, **options):
    return run(*within("inside"), ARGOSY, *arguments, "--data", FOLDER / node, **options)


def serve(node):
    start(node, *within("inside"), ARGOSY, "serve", "--data", FOLDER / node)


def serve_gateway(*flags, **options):
    start("gateway", *within("dmz"), ARGOSY, "gateway", "serve", "--data", FOLDER / "gateway", "--listen", f"{DMZ}:7500", *flags, **options)


def create_network():
    run("mount", "-t", "tmpfs", "tmpfs", "/run")
    run("ip", "-batch", "-", input=f"""
        link set lo up
        netns add dmz
        netns add inside
        link add dmz up type veth peer name outside netns dmz
        address add {OUTSIDE}/24 dev dmz""")
    run("ip", "-netns", "dmz", "-batch", "-", input=f"""
        link set lo up
        link set outside up
        address add {PUBLIC}/24 dev outside
        link add inside up type veth peer name dmz netns inside
        address add {DMZ}/24 dev inside""")
    addresses = "".join(f"address add {address}/24 dev dmz\n" for address in NODES.values())
    run("ip", "-netns", "inside", "-batch", "-", input=f"link set lo up\nlink set dmz up\n{addresses}")
    run(*within("inside"), "nft", "-f", "-", input=FIREWALL)


def create_partner():
    """Starts OpenSSH's server, to which the nodes have no route."""
    for name in ("partner-host", "client"):
        run("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", FOLDER / name)
    os.makedirs("/run/sshd")
    (FOLDER / "partner").mkdir()
    options = [f"HostKey={FOLDER}/partner-host", f"AuthorizedKeysFile={FOLDER}/client.pub", "StrictModes=no", "PidFile=none"]
    options += [f"ListenAddress={OUTSIDE}:22", "Subsystem=sftp internal-sftp"]
    start("partner", "/usr/sbin/sshd", "-De", "-f", "/dev/null", *(f"-o{option}" for option in options))


def create_cluster():
    for name, address in NODES.items():
        flags = ["--name", name, "--peer", f"{address}:7400", "--admin", f"{address}:8443", "--service-address", address]
        if name == "n1":
            argosy(name, "init", *flags)
        else:
            argosy(name, "join", *flags, "--token-stdin", input=argosy("n1", "node", "join-token", "create").splitlines()[0])
        serve(name)
        eventually(name, lambda: argosy(name, "status"))
    token = argosy("n1", "gateway", "create", "dmz-1", "--address", f"{DMZ}:7500", "--service-address", PUBLIC)
    serve_gateway("--token-stdin", stdin=subprocess.PIPE)
    with processes["gateway"].stdin as stdin:
        stdin.write(token.splitlines()[0].encode())

    for name in ("files/alice", "files/out"):
        (FOLDER / name).mkdir(parents=True)
    run("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", FOLDER / "host-key")
    argosy("n1", "service", "host-key", "create", "known", "--private-key-file", FOLDER / "host-key")
    published, tls = {"gateways": ["dmz-1"]}, {"tls": {"certificates": ["files"]}}
    plain = {**published, "publish_unencrypted": True}
    objects = [
        ("storage", "files", {"root": str(FOLDER / "files")}),
        ("storage", "partner", {
            "type": "sftp", "host": OUTSIDE, "username": "root", "root": str(FOLDER / "partner"), **published,
            "private_key": (FOLDER / "client").read_text(), "host_keys": [(FOLDER / "partner-host.pub").read_text().strip()]}),
        ("transfer", "push", {
            "source": {"storage": "files", "path": "/out", "stable_for": "0s"}, "after": "delete", "trigger": {"interval": "1s"},
            "destinations": [{"storage": "partner"}]}),
        ("certificate", "files", {"self_signed": {"names": [PUBLIC]}}),
        ("service", "sftp", {"port": 2022, "public_port": 22, "host_keys": ["known"], **published}),
        ("service", "ftps", {"type": "ftps", "port": 21, **published, **tls}),
        ("service", "ftps-implicit", {"type": "ftps-implicit", "port": 990, **published, **tls}),
        ("service", "https", {"type": "https", "port": 443, **published, **tls}),
        ("service", "ftp", {"type": "ftp", "port": 2121, **plain}),
        ("service", "http", {"type": "http", "port": 80, **plain}),
        *(("account", name, {"password": password, "home": {"storage": "files", "folder": "/alice", "grants": [{"allow": ["all"], "deny": ["links"]}]}})
          for name, password in [("alice", PASSWORD), ("plain", PLAIN_PASSWORD)]),
    ]
    document = {"objects": [{"kind": kind, "name": name, "spec": spec} for kind, name, spec in objects]}
    eventually("the gateway", lambda: "healthy" in argosy("n1", "gateway", "list"))
    argosy("n1", "apply", "-f", "-", "--wait", "--yes", input=json.dumps(document))
    (FOLDER / "known_hosts").write_text(f"{PUBLIC} {(FOLDER / 'host-key.pub').read_text()}")
    (FOLDER / "files.crt").write_text(json.loads(argosy("n1", "certificate", "show", "files", "-o", "json"))["spec"]["chain"])


def ssh(program, *arguments, **options):
    run("sshpass", "-p", PASSWORD, program, f"-oUserKnownHostsFile={FOLDER}/known_hosts", "-oBatchMode=no", *arguments, **options)


def sftp(name, source, copy):
    ssh("sftp", "-b-", f"alice@{PUBLIC}", input=f"put {source} {name}\nget {name} {copy}")


def scp(name, source, copy):
    ssh("scp", "-O", source, f"alice@{PUBLIC}:{name}")
    ssh("scp", "-O", f"alice@{PUBLIC}:{name}", copy)


def curl(url, *flags):
    user = f"plain:{PLAIN_PASSWORD}" if url.startswith(("ftp:", "http:")) else f"alice:{PASSWORD}"
    command = ["curl", "-sSf", "--noproxy", "*", "--cacert", FOLDER / "files.crt", "--user", user, *flags]
    return lambda name, source, copy: [run(*command, flag, file, url + name) for flag, file in [("-T", source), ("-o", copy)]]


def ftps(is_passive):
    def transfer(name, source, copy):
        context = ssl.create_default_context(cafile=FOLDER / "files.crt")
        with ftplib.FTP_TLS(PUBLIC, "alice", PASSWORD, context=context, timeout=60) as session, open(copy, "wb") as output:
            session.prot_p()
            session.set_pasv(is_passive)
            session.storbinary(f"STOR {name}", io.BytesIO(source.read_bytes()))
            session.retrbinary(f"RETR {name}", output.write)

    return transfer


def lftp(name, source, copy):
    script = f"set ssl:ca-file {FOLDER}/files.crt; set cmd:fail-exit on; set net:max-retries 1; put {source} -o {name}; get {name} -o {copy}; bye"
    run("lftp", "-u", f"alice,{PASSWORD}", "-e", script, f"ftps://{PUBLIC}")


def push(name, source, copy):
    os.link(source, FOLDER / "files/out" / name)
    eventually("the delivery", lambda: not (FOLDER / "files/out" / name).exists())
    (FOLDER / "partner" / name).rename(copy)


ENCRYPTED = {
    "sftp": sftp, "scp": scp, "ftps": ftps(True), "ftps-active": ftps(False), "ftps-implicit": lftp, "push": push,
    "https": curl(f"https://{PUBLIC}/api/files/v1/tree/"), "webdav": curl(f"https://{PUBLIC}/dav/"),
}
PLAIN = {"ftp": curl(f"ftp://{PUBLIC}:2121/"), "ftp-active": curl(f"ftp://{PUBLIC}:2121/", "-P-"), "http": curl(f"http://{PUBLIC}/dav/")}


class Client(threading.Thread):
    """Uploads and downloads without pause. A transfer may fail, but must not deliver anything but the whole file."""

    def __init__(self, protocol, transfer):
        super().__init__(daemon=True, name=protocol)
        self.transfer, self.verified, self.failures, self.corrupt, self.stopping = transfer, 0, [], [], threading.Event()
        self.start()

    def run(self):
        while not self.stopping.wait(0.5):
            name = f"{self.name}-{self.verified}-{len(self.failures)}"
            source, copy = FOLDER / "local" / name, FOLDER / "local" / f"{name}.copy"
            source.write_bytes(((MARKER if self.name in ENCRYPTED else b"") + os.urandom(1000)) * 200)
            try:
                self.transfer(name, source, copy)
            except Exception as error:
                self.failures.append(repr(error))
                continue
            if copy.read_bytes() != source.read_bytes():
                self.corrupt.append(name)
            self.verified += 1


def await_progress(clients):
    """Waits until each client has completed a transfer that it started after this call."""
    for client, before in [(client, client.verified) for client in clients]:
        def has_progressed():
            assert client.verified >= before + 2, client.failures[-1:]
            return True

        eventually(client.name, has_progressed)


def search_gateway():
    """Searches the disk and the memory of the gateway, while it relays."""
    key = base64.b64decode("".join((FOLDER / "host-key").read_text().splitlines()[1:-1]))
    public = base64.b64decode((FOLDER / "host-key.pub").read_text().split()[1])[-32:]
    seed = key[key.rindex(public) - 32:key.rindex(public)]
    secrets = [seed, hashlib.sha512(seed).digest()[32:], PASSWORD.encode(), base64.b64encode(f"alice:{PASSWORD}".encode()), MARKER]

    def memory(process):
        process.send_signal(signal.SIGSTOP)
        with open(f"/proc/{process.pid}/mem", "rb", buffering=0) as file:
            for line in Path(f"/proc/{process.pid}/maps").read_text().splitlines():
                if region := re.match(r"(\w+)-(\w+) rw", line):
                    begin, end = (int(number, 16) for number in region.groups())
                    for offset in range(begin, end, 1 << 24):
                        yield os.pread(file.fileno(), min((1 << 24) + 100, end - offset), offset)
        process.send_signal(signal.SIGCONT)

    def search(parts, needles):
        return {needle for part in parts for needle in needles if needle in part}

    assert [path.name for path in (FOLDER / "gateway").iterdir()] == ["gateway.json"]
    stored = (FOLDER / "gateway/gateway.json").read_bytes()
    assert not search([stored, (FOLDER / "gateway.log").read_bytes()], secrets)
    # Finding what must be there shows that the search works.
    own = bytes.fromhex(json.loads(stored)["proof"])
    assert search(memory(processes["gateway"]), [own, *secrets]) == {own}


def main():
    (FOLDER / "local").mkdir()
    create_network()
    create_partner()
    create_cluster()
    clients = [Client(protocol, transfer) for protocol, transfer in {**ENCRYPTED, **PLAIN}.items()]
    await_progress(clients)
    argosy("n2", "node", "drain")
    await_progress(clients)
    assert not any(client.failures for client in clients), [client.failures for client in clients]
    argosy("n2", "node", "undrain")
    search_gateway()

    processes["n1"].kill()
    await_progress(clients)
    processes["gateway"].kill()
    processes["gateway"].wait()
    serve_gateway()
    await_progress(clients)
    search_gateway()
    for client in clients:
        client.stopping.set()
    for client in clients:
        client.join()
        print(f"{client.name}: {client.verified} verified, {len(client.failures)} interrupted")
        assert not client.corrupt, client.corrupt
    for path in (FOLDER / "files/alice").glob("[!.]*"):
        assert not path.is_file() or path.read_bytes() == (FOLDER / "local" / path.name).read_bytes(), f"{path} is incomplete"
    assert set(re.findall(r"Accepted \w+ for root from (\S+)", (FOLDER / "partner.log").read_text())) == {PUBLIC}
    probe = "import socket; socket.create_connection(('%s', 2022), 1)" % NODES["n2"]
    assert subprocess.run([*within("dmz"), sys.executable, "-c", probe], capture_output=True).returncode, "the firewall is open"


try:
    main()
except BaseException:
    for log in sorted(FOLDER.glob("*.log")):
        print(log.name, *log.read_text().splitlines()[-15:], sep="\n  ")
    raise
