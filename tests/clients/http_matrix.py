"""HTTP version of matrix.py: reports {"started"}, then attempts each `OPERATION PATH` line from stdin.

Reports {"command", "denied"} for each line. `denied` is true, false, or the message of an error other than a denial.

Arguments: protocol (the service kind), interface (`api` or `dav`).
"""

import sys

from client import ARGS, report
from http_client import HttpClient, percent_encode

client = HttpClient()
PREFIX = {"api": "/api/files/v1/tree", "dav": "/dav"}[ARGS["interface"]]
report(started=True)


def url_path(path):
    return PREFIX + percent_encode(path)


def request(method, path, query="", body=None, **headers):
    return client.request(method, url_path(path) + query, headers, body)


def set_attributes(path):
    if ARGS["interface"] == "api":
        return request("PATCH", path, body='{"mode": "0600"}')
    proppatch_body = """<?xml version="1.0"?><propertyupdate xmlns="DAV:"><set><prop>
        <Win32LastModifiedTime xmlns="urn:schemas-microsoft-com:">Tue, 24 Nov 2026 08:00:00 GMT</Win32LastModifiedTime>
        </prop></set></propertyupdate>"""
    status, headers, content = request("PROPPATCH", path, body=proppatch_body)
    if status == 207 and b" 403 " in content:
        status = 403
    return status, headers, content


API = {
    "list": lambda path: request("GET", path + "/"),
    "rename": lambda path: request("POST", path, "?move-to=" + percent_encode(path + "-moved")),
    "mkdir": lambda path: request("POST", path, "?mkdir"),
    "rmdir": lambda path: request("DELETE", path + "/"),
}
DAV = {
    "list": lambda path: request("PROPFIND", path + "/", Depth="1"),
    "rename": lambda path: request("MOVE", path, Destination=url_path(path + "-moved")),
    "mkdir": lambda path: request("MKCOL", path + "/"),
    "rmdir": lambda path: request("DELETE", path + "/"),
}
OPERATIONS = {
    "read": lambda path: request("GET", path),
    "write": lambda path: request("PUT", path, body="content"),
    "overwrite": lambda path: request("PUT", path, body="content"),
    "delete": lambda path: request("DELETE", path),
    "set-attributes": set_attributes,
    **{"api": API, "dav": DAV}[ARGS["interface"]],
}
for line in sys.stdin:
    operation, path = line.rstrip("\n").split(" ", 1)
    status, _, content = OPERATIONS[operation](path)
    denied = status == 403 if status in (200, 201, 204, 207, 403) else "%d %s" % (status, content[:200].decode())
    report(command=line.strip(), denied=denied)
