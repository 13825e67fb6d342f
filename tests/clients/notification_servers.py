"""Runs HTTP and SMTP servers that report what they receive. Their certificates and keys are written to `folder`."""

import asyncio
import base64
import email
import email.policy
import http.server
import json
import logging
import os
import ssl
import subprocess
import threading
import time
import urllib.parse
import warnings

import client
from aiosmtpd.smtp import SMTP, AuthResult
from client import ARGS
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import padding, rsa
from standardwebhooks import Webhook, WebhookVerificationError

REPORT_LOCK = threading.Lock()


def report(**fields):
    with REPORT_LOCK:
        client.report(**fields)


def issue(name, *options):
    command = ["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-noenc"]
    command += ["-subj", "/CN=" + name, "-keyout", name + ".key", "-out", name + ".pem", *options]
    subprocess.run(command, check=True, capture_output=True)


def tls_context(verify_mode):
    context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH, cafile="ca.pem")
    context.load_cert_chain("server.pem", "server.key")
    context.verify_mode = verify_mode
    return context


class HookHandler(http.server.BaseHTTPRequestHandler):
    """Accepts every request, except for the first one to a path that contains `busy`, and those about `forbidden`."""

    protocol_version = "HTTP/1.1"
    seen = set()

    def do_POST(self):
        body = self.rfile.read(int(self.headers["Content-Length"]))
        if b"forbidden" in body:
            return self.send_error(403)
        headers = {name.lower(): value for name, value in self.headers.items()}
        try:
            Webhook(ARGS["signing_secret"]).verify(body, headers, json_parse=False)
            signed = True
        except WebhookVerificationError:
            signed = False
        status = 503 if "busy" in self.path and self.path not in self.seen else 200
        self.seen.add(self.path)
        report(path=self.path, headers=headers, body=body.decode(), signed=signed, port=self.client_address[1])
        self.send_response(status)
        self.send_header("Retry-After", "1")
        self.send_header("Content-Length", "2")
        self.end_headers()
        self.wfile.write(b"ok")

    def log_message(self, *_):
        pass


class TokenHandler(http.server.BaseHTTPRequestHandler):
    """Issues tokens as Microsoft and Google do, and keeps each in a file `token-N`. The path is their lifetime in seconds."""

    issued = 0
    account_key = None

    def is_valid(self, form):
        if form["grant_type"] == "client_credentials":
            expected = {"client_id": "app", "client_secret": ARGS["password"], "scope": "https://outlook.office365.com/.default"}
            return expected.items() <= form.items()
        signed, _, signature = form["assertion"].rpartition(".")
        self.account_key.public_key().verify(base64.urlsafe_b64decode(signature + "=="), signed.encode(), padding.PKCS1v15(), hashes.SHA256())
        claims = json.loads(base64.urlsafe_b64decode(signed.split(".")[1] + "=="))
        expected = {"iss": "robot@example.org", "sub": "mft@example.org", "scope": "https://mail.google.com/"}
        expected["aud"] = "https://" + self.headers["Host"] + self.path
        is_current = time.time() < claims["exp"] <= claims["iat"] + 3600
        return form["grant_type"] == "urn:ietf:params:oauth:grant-type:jwt-bearer" and expected.items() <= claims.items() and is_current

    def do_POST(self):
        form = dict(urllib.parse.parse_qsl(self.rfile.read(int(self.headers["Content-Length"])).decode()))
        status, body = 401, {"error": "invalid_client", "error_description": "%s is wrong" % form.get("client_secret")}
        if self.is_valid(form):
            TokenHandler.issued += 1
            status, body = 200, {"access_token": "token-%d" % self.issued, "expires_in": int(self.path[1:])}
            open(body["access_token"], "w").close()
            # Every other token is too long for the AUTH line, as those of Microsoft are.
            body["access_token"] += "." * 600 * (self.issued % 2)
        self.send_response(status)
        self.send_header("Content-Length", len(json.dumps(body)))
        self.end_headers()
        self.wfile.write(json.dumps(body).encode())

    def log_message(self, *_):
        pass


def write_account_key():
    key = TokenHandler.account_key = rsa.generate_private_key(65537, 2048)
    pem = key.private_bytes(serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption())
    with open("account.json", "w") as file:
        json.dump({"type": "service_account", "client_email": "robot@example.org", "private_key": pem.decode()}, file, indent=2)


def serve_http(context=None, handler=HookHandler):
    server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), handler)
    if context:
        server.socket = context.wrap_socket(server.socket, server_side=True)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    return server.server_port


class MailHandler:
    # How often a mail with "deferred" in its subject has been refused for the moment.
    deferrals = 0

    async def auth_XOAUTH2(self, server, arguments):
        """Accepts a token whose file exists, and refuses any other in two steps, as Gmail does."""
        response = base64.b64decode(arguments[1]) if arguments[1:] else await server.challenge_auth("")
        user, bearer, *rest = response.decode().split("\x01")
        token = bearer.removeprefix("auth=Bearer ").rstrip(".")
        is_valid = (user, rest) == ("user=mft@example.org", ["", ""]) and os.path.exists(token)
        if not is_valid:
            await server.challenge_auth('{"status":"401"}')
        return AuthResult(success=is_valid, handled=False, auth_data=token)

    async def handle_RCPT(self, server, session, envelope, address, options):
        if address.startswith("unknown@"):
            return "550 5.1.1 No such user"
        envelope.rcpt_tos.append(address)
        return "250 OK"

    async def handle_DATA(self, server, session, envelope):
        message = email.message_from_bytes(envelope.content, policy=email.policy.default)
        report(
            recipients=envelope.rcpt_tos,
            sender=envelope.mail_from,
            authenticated=bool(session.authenticated),
            token=session.auth_data,
            headers={name.lower(): str(value) for name, value in message.items()},
            body=message.get_body(("plain", "html")).get_content(),
            html=message.get_body(("html", "plain")).get_content(),
            attachments={part.get_filename(): part.get_payload(decode=True).decode() for part in message.iter_attachments()},
        )
        if "deferred" in message.get("subject", "") and MailHandler.deferrals < 2:
            MailHandler.deferrals += 1
            return "451 4.7.1 Try again later"
        return "250 OK"


def authenticate(server, session, envelope, mechanism, credentials):
    return AuthResult(success=tuple(credentials) == (b"mft", ARGS["password"].encode()), handled=False)


async def serve_smtp(implicit_tls=None, **options):
    def connection():
        return SMTP(MailHandler(), hostname="mail.example.org", authenticator=authenticate, **options)

    server = await asyncio.get_running_loop().create_server(connection, "127.0.0.1", 0, ssl=implicit_tls)
    return server.sockets[0].getsockname()[1]


async def main():
    os.chdir(ARGS["folder"])
    warnings.simplefilter("ignore")
    logging.disable()
    issue("ca", "-addext", "keyUsage=keyCertSign")
    issue("other-ca")
    write_account_key()
    leaf = ["-CA", "ca.pem", "-CAkey", "ca.key", "-addext", "basicConstraints=CA:FALSE", "-addext"]
    issue("server", *leaf, "subjectAltName=DNS:localhost")
    issue("client", *leaf, "extendedKeyUsage=clientAuth")
    tls, mutual_tls = tls_context(ssl.CERT_NONE), tls_context(ssl.CERT_REQUIRED)
    ports = {
        "http": serve_http(),
        "https": serve_http(mutual_tls),
        "tokens": serve_http(tls, TokenHandler),
        "none": await serve_smtp(),
        "starttls": await serve_smtp(tls_context=tls, require_starttls=True, auth_required=True),
        # aiosmtpd does not count implicit TLS as TLS. Like Exchange, this server offers only AUTH LOGIN.
        "tls": await serve_smtp(mutual_tls, auth_require_tls=False, auth_exclude_mechanism=["PLAIN"]),
    }
    report(ports=ports)
    await asyncio.Event().wait()


asyncio.run(main())
