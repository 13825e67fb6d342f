"""A mail server on port 587 that requires STARTTLS and a password, and prints each message.

Arguments: the address, the certificate, its key, and the password.
"""

import signal
import ssl
import sys

from aiosmtpd.controller import Controller
from aiosmtpd.handlers import Debugging
from aiosmtpd.smtp import AuthResult

address, certificate, key, password = sys.argv[1:]


def authenticate(_server, _session, _envelope, _mechanism, login):
    return AuthResult(success=login.password == password.encode(), handled=False)


context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
context.load_cert_chain(certificate, key)
Controller(
    Debugging(), hostname=address, port=587, server_hostname="mail", ready_timeout=120,
    tls_context=context, require_starttls=True, auth_required=True, authenticator=authenticate,
).start()
signal.pause()
