"""Conformance test driver for WebDAV. Argument: protocol (the service kind)."""

import email.utils
import xml.etree.ElementTree as xml

from conformance import RejectedError, serve
from http_client import HttpClient, percent_decode, percent_encode, problem_message

PREFIX = "/dav"
DONE = {"done": True}
MICROSOFT_NAMESPACE = "urn:schemas-microsoft-com:"


class WebDav:
    def __init__(self):
        self.http = HttpClient()

    @staticmethod
    def url_path(path):
        # Clients remove "." segments (RFC 3986, section 5.2.4).
        return PREFIX + percent_encode("/".join(part for part in path.split("/") if part != "."))

    def request(self, method, path, headers=None, body=None, allowed_statuses=()):
        status, response_headers, content = self.http.request(method, self.url_path(path), headers, body)
        if status >= 300 and status not in allowed_statuses:
            raise RejectedError(status, problem_message(content) if content[:1] == b"{" else content.decode())
        return status, response_headers, content

    def put(self, path, source):
        with open(source, "rb") as file:
            self.request("PUT", path, body=file.read())
        return DONE

    def put_with_mtime(self, path, source, time):
        with open(source, "rb") as file:
            _, response_headers, _ = self.request("PUT", path, {"X-OC-MTime": str(time)}, file.read())
        assert response_headers["X-OC-MTime"] == "accepted", response_headers
        return DONE

    def get(self, path, destination):
        _, _, content = self.request("GET", path)
        with open(destination, "wb") as file:
            file.write(content)
        return {"downloaded": True}

    def get_from(self, path, destination, offset):
        status, response_headers, content = self.request(
            "GET", path, {"Range": "bytes=%d-" % offset}, allowed_statuses=[416]
        )
        if status == 416:
            assert response_headers["Content-Range"] == "bytes */%d" % offset, response_headers["Content-Range"]
            content = b""
        with open(destination, "wb") as file:
            file.write(content)
        return {"downloaded": True}

    def move(self, path, to, overwrite):
        self.request("MOVE", path, {"Destination": self.url_path(to), "Overwrite": overwrite})
        return DONE

    def rename(self, path, to):
        return self.move(path, to, "T")

    def rename_new(self, path, to):
        return self.move(path, to, "F")

    def delete(self, path):
        self.request("DELETE", path)
        return DONE

    def create_folder(self, path):
        self.request("MKCOL", path.rstrip("/") + "/")
        return DONE

    create_new_folder = create_folder

    def propfind(self, path, depth):
        """Returns (href, kind, size, modification time) for each resource in the PROPFIND response."""
        _, _, content = self.request("PROPFIND", path, {"Depth": depth})
        entries = []
        for response in xml.fromstring(content).iter("{DAV:}response"):
            properties = response.find("{DAV:}propstat/{DAV:}prop")
            folder = properties.find("{DAV:}resourcetype/{DAV:}collection") is not None
            size = 0 if folder else int(properties.findtext("{DAV:}getcontentlength"))
            time = properties.findtext("{DAV:}getlastmodified")
            entries.append((response.findtext("{DAV:}href"), "folder" if folder else "file", size, time))
        return entries

    def list(self, path):
        _folder, *entries = self.propfind(path.rstrip("/") + "/", "1")
        name = lambda href: percent_decode(href.rstrip("/").rpartition("/")[2])
        return {"entries": [[name(href), kind, size] for href, kind, size, _ in entries]}

    def names(self, path):
        return {"names": [entry[0] for entry in self.list(path)["entries"]]}

    def stat(self, path):
        [(_, kind, size, _)] = self.propfind(path, "0")
        return {"stat": [kind, size]}

    def modified(self, path):
        [(_, _, _, time)] = self.propfind(path, "0")
        return {"time": int(email.utils.parsedate_to_datetime(time).timestamp())}

    def set_modified(self, path, time):
        timestamp = email.utils.formatdate(time, usegmt=True)
        body = (
            '<propertyupdate xmlns="DAV:"><set><prop><Win32LastModifiedTime xmlns="%s">%s</Win32LastModifiedTime>'
            "</prop></set></propertyupdate>" % (MICROSOFT_NAMESPACE, timestamp)
        )
        _, _, content = self.request("PROPPATCH", path, body=body)
        for propstat in xml.fromstring(content).iter("{DAV:}propstat"):
            status = int(propstat.findtext("{DAV:}status").split(" ")[1])
            if status != 200:
                raise RejectedError(status, propstat.findtext("{DAV:}responsedescription") or content.decode())
        return DONE


serve(WebDav())
