"""The servers that the node of `alerts.py` connects to: a mail server, and the SFTP servers of banks."""

import asyncio
import email
import email.policy
import threading

import asyncssh
from aiosmtpd.smtp import SMTP

LOOP = asyncio.new_event_loop()
threading.Thread(target=LOOP.run_forever, daemon=True).start()


def complete(coroutine):
    return asyncio.run_coroutine_threadsafe(coroutine, LOOP).result()


class MailServer:
    """Accepts every mail, and keeps its text."""

    def __init__(self, address, port):
        self.bodies = []
        complete(LOOP.create_server(lambda: SMTP(self, hostname="mail.example.org"), address, port))

    async def handle_DATA(self, server, session, envelope):
        message = email.message_from_bytes(envelope.content, policy=email.policy.default)
        self.bodies.append(message.get_body(("plain",)).get_content())
        return "250 OK"

    def count(self, line):
        """Returns how often all mails together have `line`."""
        return [other.strip() for body in self.bodies for other in body.splitlines()].count(line)


class BankLogin(asyncssh.SSHServer):
    def __init__(self, bank):
        self.bank = bank

    def connection_made(self, connection):
        self.bank.connections.append(connection)

    def password_auth_supported(self):
        return True

    def validate_password(self, username, password):
        return password == self.bank.password


class BankFiles(asyncssh.SFTPServer):
    def __init__(self, channel, bank):
        super().__init__(channel, chroot=bytes(bank.root))
        self.bank = bank

    def open(self, path, flags, attributes):
        if self.bank.denies_uploads and flags & asyncssh.FXF_WRITE:
            raise asyncssh.SFTPPermissionDenied("Permission denied")
        return super().open(path, flags, attributes)


class Bank:
    """An SFTP server for the folder `root`."""

    def __init__(self, address, port, root):
        self.address = address
        self.port = port
        self.root = root
        self.password = "the first password"
        self.denies_uploads = False
        self.connections = []

        self.replace_host_key()
        self.start()

    def replace_host_key(self):
        """The key is used from the next start on."""
        self.host_key = asyncssh.generate_private_key("ssh-ed25519")

    def start(self):
        async def listen():
            return await asyncssh.listen(self.address, self.port, config=None, server_host_keys=[self.host_key],
                                         server_factory=lambda: BankLogin(self),
                                         sftp_factory=lambda channel: BankFiles(channel, self))

        self.listener = complete(listen())

    def stop(self):
        """Also closes the connections."""
        async def close():
            self.listener.close()
            while self.connections:
                connection = self.connections.pop()
                connection.close()
                await connection.wait_closed()

        complete(close())

    def restart(self):
        self.stop()
        self.start()
