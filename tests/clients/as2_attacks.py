"""Messages that an attacker on the wire makes of a partner's, and those of careless senders. `as2_partner.py` calls them.

Each case returns whether a message has got a positive receipt.
"""

import base64
import glob
import os
import socket
import subprocess
import urllib.parse
import uuid

from asn1crypto import cms, parser

ENCRYPTED = b"Content-Type: application/pkcs7-mime; smime-type=enveloped-data\r\n\r\n"


def signed(content, signature):
    start = b"Content-Type: multipart/signed; micalg=sha-256; boundary=b\r\n\r\n--b\r\n"
    return start + content + b"\r\n--b\r\nContent-Type: application/pkcs7-signature\r\n\r\n" + signature + b"\r\n--b--\r\n"


def attachment(name, content):
    return b'Content-Disposition: attachment; filename="%s"\r\nContent-Transfer-Encoding: binary\r\n\r\n%s' % (name, content)


def unique_file():
    return attachment(b"order.edi", b"ACCOUNT\r\n" + uuid.uuid4().hex.encode() * 2)


class Cases:
    def __init__(self, folder, name, source, url):
        self.folder = folder
        self.name = name
        self.source = source
        self.url = urllib.parse.urlsplit(url)
        self.response = b""

    def openssl(self, line, data, **environment):
        command = ["openssl", "cms", "-binary", "-outform", "DER", *line.split()]
        return subprocess.check_output(command, cwd=self.folder, input=data, env=os.environ | environment)

    def signature(self, content, options="", **environment):
        return self.openssl("-sign -signer partner.pem -inkey partner.key " + options, content, **environment)

    def sign(self, content, options="", **environment):
        return signed(content, base64.encodebytes(self.signature(content, options, **environment)))

    def encrypt(self, content, options="-aes-256-cbc"):
        return ENCRYPTED + self.openssl("-encrypt -recip argosy.pem " + options, content)

    def post(self, message, id=None, micalg=b"sha-256"):
        head = [
            b"POST /as2 HTTP/1.1\r\nHost: argosy\r\nConnection: close\r\nAS2-To: ARGOSY\r\nDisposition-Notification-To: x",
            b'AS2-From: "%s"' % self.name.encode(),
            b"Message-ID: " + (id or uuid.uuid4().hex.encode()),
            b"Disposition-Notification-Options: signed-receipt-protocol=optional, pkcs7-signature; signed-receipt-micalg=optional, " + micalg,
            b"Content-Length: %d" % len(message.split(b"\r\n\r\n", 1)[1]),
        ]
        with socket.create_connection((self.url.hostname, self.url.port), 120, (self.source, 0)) as connection:
            connection.sendall(b"\r\n".join([*head, message]))
            self.response = connection.makefile("rb").read()
        return b"; processed\r\n" in self.response

    def spliced_block(self):
        """Withholds a message, and sends it with a secret block in place of one in the certificate of its binary signature."""
        content = unique_file()
        plain = signed(content, self.signature(content))
        message = self.encrypt(plain)
        start = len(message) - (len(plain) // 16 + 1) * 16
        secret = start + (plain.index(b"ACCOUNT") // 16 + 1) * 16
        target = start + (plain.index(b"pkcs7-signature") // 16 + 20) * 16
        return self.post(message[:target] + message[secret : secret + 16] + message[target + 16 :])

    def changed_iv(self):
        """Sends a message, and then a copy whose first letter has another case."""
        message = self.encrypt(self.sign(attachment(b"first", b"1")))
        assert self.post(message, b"<iv>")
        content = cms.ContentInfo.load(message[len(ENCRYPTED) :])["content"]["encrypted_content_info"]
        iv = content["content_encryption_algorithm"].encryption_iv
        return self.post(message.replace(iv, bytes([iv[0] ^ 0x20]) + iv[1:]), b"<iv>")

    def attributes_as_content(self):
        while True:
            signature = cms.ContentInfo.load(self.signature(unique_file(), "-nosmimecap"))
            signer = signature["content"]["signer_infos"][0]
            attributes = parser.emit(0, 1, 17, signer["signed_attrs"].contents)
            # A lenient parser takes such a line for a header.
            if b":" in attributes and b"\n" not in attributes:
                del signer["signed_attrs"]
                return self.post(signed(attributes, signature.dump(force=True)))

    def removed_carriage_return(self):
        return self.post(self.sign(unique_file()).replace(b"ACCOUNT\r", b"ACCOUNT"))

    def old_signature(self):
        (library,) = glob.glob("/usr/lib/*/faketime/libfaketime.so.1")
        return self.post(self.sign(unique_file(), LD_PRELOAD=library, FAKETIME="-400d"))

    def padded_digest_name(self):
        """Returns whether the receipt is also small."""
        return self.post(self.sign(attachment(b"padded", b"1")), micalg=b"sha" + b"-" * 20000 + b"256") and len(self.response) < 8000

    def bare_edifact(self):
        return self.post(self.encrypt(self.sign(b"UNB+UNOA:2+A+B'")), b"<bare>")

    def modern_algorithms(self):
        """Has several chunks, to compare the counters of GCM."""
        message = self.sign(attachment(b"modern", b"1") + b"\0" * 600_000, "-keyopt rsa_padding_mode:pss")
        oaep = "-keyopt rsa_padding_mode:oaep -keyopt rsa_oaep_md:sha256 -keyopt rsa_mgf1_md:sha1"
        return self.post(self.encrypt(message, "-aes-256-gcm " + oaep))

    def umlauts(self):
        id = b"<M\xfcller.edi@partner>"
        return self.post(self.sign(attachment(b"=?UTF-8?Q?M=C3=BCller.edi?=", b"1")), id) and id in self.response

    def folded_header(self):
        """Returns whether the names in the response are also spelled as in RFC 4130."""
        is_accepted = self.post(self.sign(attachment(b"folded", b"1")).replace(b"; micalg", b";\r\n\tmicalg"))
        return is_accepted and all(name in self.response for name in (b"\nAS2-From:", b"\nMessage-ID:", b"\nContent-Type:"))

    def attachments(self):
        """Sends the same message twice."""
        parts = b"".join(b"--i\r\n%s\r\n" % attachment(b"part", content) for content in (b"one", b"two"))
        message = self.encrypt(self.sign(b"Content-Type: multipart/related; boundary=i\r\n\r\n" + parts + b"--i--\r\n"))
        return self.post(message, b"<parts>") and self.post(message, b"<parts>")
