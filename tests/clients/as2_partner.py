"""An AS2 partner made of pyas2lib, which can also use Bouncy Castle or OpenSSL for the cryptography.

The argument is {"folder": F, "source": ADDRESS}. F has `argosy.pem`, and gets the partner's own `partner.pem`. Each line of input calls a method of
`Partner`, such as {"call": "post", ...}, and each line of output has its "result".
"""

import base64
import contextlib
import hashlib
import http.client
import http.server
import json
import pathlib
import re
import subprocess
import sys
import threading
import urllib.parse
import uuid

# The release of oscrypto on PyPI does not recognize OpenSSL 3.0.10 and later.
sys.path.insert(0, str(pathlib.Path(sys.prefix).parent / "test-tools/oscrypto/usr/lib/python3/dist-packages"))
import as2_attacks  # noqa: E402
import pyas2lib  # noqa: E402

TIMEOUT = 120
SOURCE = "127.0.0.1"
SIGNED_RECEIPT = "signed-receipt-protocol=required, pkcs7-signature; signed-receipt-micalg=required, sha-256"


def entity(headers, body):
    return "".join("%s: %s\r\n" % field for field in headers).encode() + b"\r\n" + body


def request(url, headers, body, gate=None):
    """Posts `body`, and calls `gate` in its middle. Returns the status and the response as a MIME entity."""
    url = urllib.parse.urlsplit(url)
    with contextlib.closing(http.client.HTTPConnection(url.netloc, timeout=TIMEOUT, source_address=(SOURCE, 0))) as connection:
        connection.putrequest("POST", url.path)
        for name, value in {**headers, "Content-Length": len(body)}.items():
            connection.putheader(name, re.sub(r"\s+", " ", str(value)))
        connection.endheaders(body[: len(body) // 2])
        if gate:
            gate()
        connection.send(body[len(body) // 2 :])
        response = connection.getresponse()
        return response.status, entity(response.getheaders(), response.read())


def signed_parts(data):
    """Returns the content and the signature of a multipart/signed entity."""
    boundary = re.search(rb'boundary="([^"]+)"', data).group(1)
    _, content, signature, _ = data.split(b"\r\n--" + boundary)
    return content[2:], base64.b64decode(signature.split(b"\r\n\r\n", 1)[1])


class OpenSsl:
    COMMANDS = {
        "sign": "-sign -signer partner.pem -inkey partner.key -md sha256 -outform DER",
        "verify": "-verify -inform DER -content content -CAfile argosy.pem -purpose any",
        "encrypt": "-encrypt -stream -aes-128-cbc -outform DER -recip argosy.pem -keyopt rsa_padding_mode:oaep",
        "decrypt": "-decrypt -inform DER -inkey partner.key",
    }
    compresses = False

    def __call__(self, verb, data, content=b""):
        (FOLDER / "content").write_bytes(content)
        command = ["openssl", "cms", "-binary", *self.COMMANDS[verb].split()]
        return subprocess.run(command, cwd=FOLDER, input=data, stdout=subprocess.PIPE, check=True).stdout


class BouncyCastle:
    compresses = True

    def __init__(self):
        jars = ":".join("/usr/share/java/bc%s.jar" % name for name in ("prov", "pkix", "util"))
        command = ["java", "-XX:TieredStopAtLevel=1", "-cp", jars, pathlib.Path(__file__).with_name("As2Cms.java")]
        self.java = subprocess.Popen(command, cwd=FOLDER, stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=0)

    def __call__(self, verb, data, content=b""):
        (FOLDER / "input").write_bytes(data)
        (FOLDER / "content").write_bytes(content)
        self.java.stdin.write(verb.encode() + b"\n")
        assert self.java.stdout.readline() == b"done\n", "Bouncy Castle failed to " + verb
        return (FOLDER / "output").read_bytes()


def encrypted(headers, content):
    """Returns the headers and the body of a receipt after its encryption."""
    inner = [(name, re.sub(r"\s+", " ", value)) for name, value in headers.items() if name.lower() == "content-type"]
    outer = {name: value for name, value in headers.items() if not name.lower().startswith("content-")}
    outer["Content-Type"] = "application/pkcs7-mime; smime-type=enveloped-data"
    return outer, OpenSsl()("encrypt", entity(inner, content))


class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        """Lets a scanner's script wait."""
        PARTNER.gate("scanning")
        with contextlib.suppress(ConnectionError):
            self.send_response(204)
            self.end_headers()

    def do_POST(self):
        # A node that is killed leaves a broken connection.
        with contextlib.suppress(ConnectionError):
            PARTNER.gate("before-reading")
            length = int(self.headers["Content-Length"])
            body = self.rfile.read(length)
            if len(body) < length:
                return
            handle = PARTNER.take_receipt if self.path == "/receipts" else PARTNER.take_message
            status, receipt = handle(entity(self.headers.items(), body))
            is_later = receipt and receipt.mdn_url
            headers, content = (receipt.headers, receipt.content) if receipt else ({}, b"")
            if receipt and PARTNER.behavior == "encrypt":
                headers, content = encrypted(headers, content)
            PARTNER.gate("before-responding")
            self.send_response(status)
            for name, value in ({} if is_later else headers).items():
                self.send_header(name, re.sub(r"\s+", " ", value))
            self.send_header("Content-Length", 0 if is_later else len(content))
            self.end_headers()
            self.wfile.write(b"" if is_later else content)
            if is_later:
                PARTNER.gate("before-receipt")
                if PARTNER.behavior == "forged-first":
                    request(receipt.mdn_url, headers, content.replace(b"; processed", b"; processed/error: forged"))
                request(receipt.mdn_url, headers, content)

    def log_message(self, *_):
        pass


class Partner:
    def __init__(self):
        command = "req -x509 -newkey rsa:2048 -nodes -subj /CN=partner -days 20 -keyout partner.key -out partner.pem"
        subprocess.run(["openssl", *command.split()], cwd=FOLDER, check=True, capture_output=True)
        self.server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Handler)
        threading.Thread(target=self.server.serve_forever, daemon=True).start()
        self.url = "http://127.0.0.1:%d" % self.server.server_port
        key = (FOLDER / "partner.key").read_bytes() + (FOLDER / "partner.pem").read_bytes()
        self.us = pyas2lib.Organization("Partner " + uuid.uuid4().hex, key, None, key, None, self.url + "/receipts", domain="partner.test")
        self.messages, self.receipts, self.requests, self.last_request, self.engines = {}, {}, [], None, {}
        self.reached, self.released = threading.Event(), threading.Event()
        self.behave("")

    def argosy(self, **options):
        certificate = (FOLDER / "argosy.pem").read_bytes()
        return pyas2lib.Partner("ARGOSY", verify_cert=certificate, encrypt_cert=certificate, validate_certs=False, **options)

    def describe(self):
        return {"url": self.url, "name": self.us.as2_name, "certificate": (FOLDER / "partner.pem").read_text()}

    def behave(self, behavior):
        """Sets a fault, or the name of the gate at which to wait. Releases what waits at the previous one."""
        self.behavior = behavior
        self.released.set()
        self.reached, self.released = threading.Event(), threading.Event()

    def gate(self, name):
        if self.behavior == name:
            released = self.released
            self.reached.set()
            released.wait(TIMEOUT)

    def await_gate(self):
        assert self.reached.wait(TIMEOUT)

    def take_message(self, data):
        message, self.last_request = pyas2lib.Message(), data
        status, _, receipt = message.parse(data, lambda _: self.us, lambda _: self.argosy())
        self.requests.append({
            "id": message.message_id, "status": status, "name": message.payload.get_filename(),
            "sha256": hashlib.sha256(message.content).hexdigest(),
            "sign": message.signed, "encrypt": message.encrypted, "compress": message.compressed,
            "spelled": all(name in data for name in (b"\nAS2-From:", b"\nMessage-ID:", b"\nMIME-Version:")),
        })
        if self.behavior == "refuse":
            receipt.build(message, "processed/Error", "unknown-order")
        if self.behavior == "no-digest":
            message.mic = None
            receipt.build(message, status)
        if self.behavior == "wrong-digest":
            self.correction = receipt.mdn_url, receipt.headers, receipt.content
            message.mic = base64.b64encode(bytes(32))
            receipt.build(message, status)
        return 200, None if self.behavior == "no-receipt" else receipt

    def correct_receipt(self):
        """Sends the valid receipt for the last message that got a wrong digest."""
        return request(*self.correction)[0]

    def take_receipt(self, data):
        if self.behavior == "refuse-receipts":
            self.reached.set()
            return 503, None
        receipt = pyas2lib.Mdn()
        result = receipt.parse(data, lambda id, _: self.messages.get(id))
        digest = hashlib.sha256(data.split(b"\r\n\r\n", 1)[1]).hexdigest()
        self.receipts[receipt.orig_message_id] = {"disposition": " ".join(filter(None, result)), "sha256": digest}
        return 200, None

    def build(self, file, name, id=None, **options):
        """Returns the ID of a new message. `options` are those of `pyas2lib.Partner`."""
        defaults = {"sign": True, "encrypt": True, "enc_alg": "aes_256_cbc", "mdn_mode": "SYNC", "mdn_digest_alg": "sha256"}
        message = pyas2lib.Message(self.us, self.argosy(**defaults | options))
        message.build(pathlib.Path(file).read_bytes(), name, content_type="application/octet-stream", message_id=id)
        self.messages[message.message_id] = message
        return message.message_id

    def post(self, id, url, headers=None, background=False):
        """Returns the status, or 0 if the connection fails."""
        if background:
            return threading.Thread(target=self.post, args=(id, url), daemon=True).start()
        message = self.messages[id]
        try:
            status, response = request(url, message.headers | (headers or {}), message.content, lambda: self.gate("in-request"))
        except (OSError, http.client.HTTPException):
            return 0
        if b"multipart/" in response:
            self.take_receipt(response)
        return status

    def run_case(self, name, url):
        return getattr(as2_attacks.Cases(FOLDER, self.us.as2_name, SOURCE, url), name)()

    def move_to(self, source):
        global SOURCE
        SOURCE = source

    def receipt(self, id):
        return self.receipts.pop(id, None)

    def received(self):
        return self.requests

    def engine(self, name):
        if name not in self.engines:
            self.engines[name] = {"openssl": OpenSsl, "bouncy-castle": BouncyCastle}[name]()
        return self.engines[name]

    def send_with(self, engine, file, name, url):
        """Sends a message in BER, compressed after signing if possible, and verifies its receipt."""
        cms = self.engine(engine)
        content = entity([("Content-Type", "application/edi-x12"), ("Content-Disposition", "attachment; filename=" + name)], pathlib.Path(file).read_bytes())
        signature = entity([("Content-Type", "application/pkcs7-signature"), ("Content-Transfer-Encoding", "base64")], base64.encodebytes(cms("sign", content)))
        parts = b"--part-1\r\n%s\r\n--part-1\r\n%s\r\n--part-1--\r\n" % (content, signature)
        data = entity([("Content-Type", 'multipart/signed; protocol="application/pkcs7-signature";\r\n\tmicalg=sha-256; boundary=part-1')], parts)
        if cms.compresses:
            data = entity([("Content-Type", "application/pkcs7-mime; smime-type=compressed-data")], cms("compress", data))
        headers = {
            "AS2-From": '"%s"' % self.us.as2_name, "AS2-To": "ARGOSY", "Message-ID": "<%s@partner.test>" % uuid.uuid4(),
            "Content-Type": "application/pkcs7-mime; smime-type=enveloped-data",
            "Disposition-Notification-To": "x", "Disposition-Notification-Options": SIGNED_RECEIPT,
        }
        report, signature = signed_parts(request(url, headers, cms("encrypt", data))[1])
        cms("verify", signature, report)
        assert b"; processed\r\n" in report and base64.b64encode(hashlib.sha256(content).digest()) + b", sha-256" in report, report

    def open_with(self, engine):
        """Decrypts and verifies the last message, and returns the SHA-256 of its file."""
        cms = self.engine(engine)
        content, signature = signed_parts(cms("decrypt", self.last_request.split(b"\r\n\r\n", 1)[1]))
        cms("verify", signature, content)
        headers, body = content.split(b"\r\n\r\n", 1)
        if b"compressed-data" in headers:
            body = cms("decompress", body).split(b"\r\n\r\n", 1)[1]
        return hashlib.sha256(body).hexdigest()


if __name__ == "__main__":
    FOLDER = pathlib.Path(json.loads(sys.argv[1])["folder"])
    SOURCE = json.loads(sys.argv[1])["source"]
    PARTNER = Partner()
    for line in sys.stdin:
        arguments = json.loads(line)
        print(json.dumps({"result": getattr(PARTNER, arguments.pop("call"))(**arguments)}), flush=True)
