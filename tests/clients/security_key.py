"""Logs in with a software emulation of a FIDO security key.

Arguments:
    kind: `ed25519` or `ecdsa`
    flags: the authenticator flags in the signature (1: user present, 4: user verified by PIN)
    application: the application string to sign
    show: print the public key in authorized_keys format and exit
    expect: `accepted` or `rejected`
"""

import base64
import hashlib

import paramiko
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, ed25519
from cryptography.hazmat.primitives.asymmetric.utils import decode_dss_signature
from paramiko.message import Message

from client import ARGS, check, check_equal, connect_ssh, exit_now
from rawsftp import RawSftp

APPLICATION = "ssh:"


class SecurityKey(paramiko.PKey):
    def __init__(self, kind):
        self.kind = kind
        blob = Message()
        if kind == "ed25519":
            self.private_key = ed25519.Ed25519PrivateKey.from_private_bytes(b"\x07" * 32)
            self.name = "sk-ssh-ed25519@openssh.com"
            key_format = (serialization.Encoding.Raw, serialization.PublicFormat.Raw)
            blob.add_string(self.name)
        else:
            self.private_key = ec.derive_private_key(0x1234567, ec.SECP256R1())
            self.name = "sk-ecdsa-sha2-nistp256@openssh.com"
            key_format = (serialization.Encoding.X962, serialization.PublicFormat.UncompressedPoint)
            blob.add_string(self.name)
            blob.add_string("nistp256")
        blob.add_string(self.private_key.public_key().public_bytes(*key_format))
        blob.add_string(APPLICATION)
        self.blob = blob.asbytes()
        self.public_blob = None

    def asbytes(self):
        return self.blob

    def get_name(self):
        return self.name

    def can_sign(self):
        return True

    def sign_ssh_data(self, data, algorithm=None):
        trailer = bytes([ARGS["flags"]]) + (9).to_bytes(4, "big")
        signed_data = hashlib.sha256(ARGS["application"].encode()).digest() + trailer + hashlib.sha256(data).digest()
        message = Message()
        message.add_string(self.name)
        if self.kind == "ed25519":
            message.add_string(self.private_key.sign(signed_data))
        else:
            parts = Message()
            for part in decode_dss_signature(self.private_key.sign(signed_data, ec.ECDSA(hashes.SHA256()))):
                parts.add_mpint(part)
            message.add_string(parts.asbytes())
        message.add_bytes(trailer)
        return message


key = SecurityKey(ARGS["kind"])
if ARGS.get("show"):
    print(key.name, base64.b64encode(key.blob).decode())
    exit_now()
connection = connect_ssh(auth=False)
try:
    connection.auth_publickey(ARGS["account"], key)
    outcome = "accepted"
except paramiko.AuthenticationException:
    outcome = "rejected"
check_equal(outcome, ARGS["expect"], "flags %d" % ARGS["flags"])
if outcome == "accepted":
    check(RawSftp(connection).is_alive(), "SFTP does not work")
exit_now()
