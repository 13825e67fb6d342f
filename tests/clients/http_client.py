"""Persistent HTTP connection shared by the HTTP test clients. Authenticates as the account given in the arguments."""

import base64
import http.client
import json
import ssl
from urllib.parse import quote, unquote_to_bytes

from client import ARGS

UNRESERVED = "-._~/"


def problem_message(content):
    problem = json.loads(content)
    return "; ".join(problem[field] for field in ("detail", "hint") if field in problem)


def percent_encode(path):
    """Percent-encodes a Latin-1 path (one character per byte) for use in a request target."""
    return quote(path.encode("latin-1"), safe=UNRESERVED)


def percent_decode(target):
    return unquote_to_bytes(target).decode("latin-1")


class HttpClient:
    """An HTTP connection that reconnects after the server closes it."""

    def __init__(self):
        credentials = "%s:%s" % (ARGS["account"], ARGS["password"])
        self.authorization = "Basic " + base64.b64encode(credentials.encode()).decode()
        address = (ARGS["host"], ARGS["port"])
        options = {"timeout": 90, "source_address": (ARGS["from"], 0)}
        if ARGS["protocol"] == "https":
            context = ssl._create_unverified_context()
            self.connection = http.client.HTTPSConnection(*address, context=context, **options)
        else:
            self.connection = http.client.HTTPConnection(*address, **options)

    def request(self, method, target, headers=None, body=None):
        """Sends a request and returns the status, headers and body of the response."""
        headers = {"Authorization": self.authorization, **(headers or {})}
        try:
            self.connection.request(method, target, body, headers)
            response = self.connection.getresponse()
            return response.status, response.headers, response.read()
        except BaseException:
            self.connection.close()
            raise
