"""Runs an API that takes files, and its OAuth token endpoint. The name of a file decides the response."""

import base64
import email
import email.policy
import hashlib
import http.server
import json
import urllib.parse

import client

TOKEN = "the-token"
SEEN = set()


class Handler(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def respond(self, status, text):
        self.send_response(status)
        self.send_header("Content-Length", str(len(text)))
        self.end_headers()
        self.wfile.write(text.encode())

    def issue_token(self, form):
        login = "Basic " + base64.b64encode(b"app:the%20secret").decode()
        if self.headers["Authorization"] == login and form == {"grant_type": "client_credentials", "scope": "files"}:
            self.respond(200, json.dumps({"access_token": TOKEN, "expires_in": 3600}))
        else:
            self.respond(401, json.dumps({"error": "invalid_client"}))

    def do_POST(self):
        if self.headers.get_filename() == "huge":
            self.respond(413, "the file is too large")
            self.close_connection = True
            return

        body = self.rfile.read(int(self.headers["Content-Length"]))
        if self.path == "/token":
            self.issue_token(dict(urllib.parse.parse_qsl(body.decode())))
            return

        part = email.message_from_bytes(self.headers.as_bytes() + body, policy=email.policy.HTTP)
        if part.is_multipart():
            [part] = part.iter_parts()
            body = part.get_payload(decode=True)
        name = part.get_filename()
        is_first = name not in SEEN
        SEEN.add(name)

        client.report(
            name=name,
            path=self.path,
            field=part.get_param("name", header="content-disposition"),
            sha256=hashlib.sha256(body).hexdigest(),
            headers={header.lower(): value for header, value in self.headers.items()},
        )
        if name == "refused":
            self.respond(422, f"the order number is missing for {self.headers['X-Key']}")
        elif name == "locked":
            self.respond(401, "")
        elif name == "busy" and is_first:
            self.respond(503, "")
        elif name == "lost" and is_first:
            self.close_connection = True
        else:
            self.respond(202, "queued")

    def log_message(self, *_):
        pass


server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Handler)
client.report(port=server.server_port)
server.serve_forever()
