"""The TLS settings of a server with a new, self-signed certificate."""

import hashlib
import pathlib
import ssl
import subprocess
import tempfile

CONTEXT = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
CONTEXT.num_tickets = 0

with tempfile.TemporaryDirectory() as folder:
    command = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=partner -keyout key -out pem"
    subprocess.run(command.split(), cwd=folder, check=True, capture_output=True)
    CONTEXT.load_cert_chain(f"{folder}/pem", f"{folder}/key")
    FINGERPRINT = hashlib.sha256(ssl.PEM_cert_to_DER_cert(pathlib.Path(folder, "pem").read_text())).hexdigest()
