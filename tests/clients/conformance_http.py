"""Conformance test driver for the file API. Argument: protocol (the service kind)."""

import datetime
import json

from conformance import RejectedError, serve
from http_client import HttpClient, percent_decode, percent_encode, problem_message

TREE = "/api/files/v1/tree"
DONE = {"done": True}


def format_time(time):
    return datetime.datetime.fromtimestamp(time, datetime.timezone.utc).strftime("%Y-%m-%dT%H:%M:%SZ")


class FileApi:
    def __init__(self):
        self.http = HttpClient()

    def request(self, method, path, query="", headers=None, body=None, allowed_statuses=()):
        # Clients remove "." segments (RFC 3986, section 5.2.4).
        path = "/".join(part for part in path.split("/") if part != ".")
        target = TREE + percent_encode(path) + ("?" + query if query else "")
        status, headers, content = self.http.request(method, target, headers, body)
        if status >= 300 and status not in allowed_statuses:
            raise RejectedError(status, problem_message(content))
        return status, headers, content

    def put(self, path, source):
        with open(source, "rb") as file:
            self.request("PUT", path, body=file.read())
        return DONE

    def put_with_mtime(self, path, source, time):
        self.put(path, source)
        return self.set_modified(path, time)

    def get(self, path, destination):
        _, _, content = self.request("GET", path)
        with open(destination, "wb") as file:
            file.write(content)
        return {"downloaded": True}

    def get_from(self, path, destination, offset):
        headers = {"Range": "bytes=%d-" % offset}
        status, response_headers, content = self.request("GET", path, headers=headers, allowed_statuses=[416])
        if status == 416:
            # Like curl and other clients, treat this as a download that is already complete.
            assert response_headers["Content-Range"] == "bytes */%d" % offset, response_headers["Content-Range"]
            content = b""
        with open(destination, "wb") as file:
            file.write(content)
        return {"downloaded": True}

    def rename(self, path, to):
        self.request("POST", path, "overwrite&move-to=" + percent_encode(to))
        return DONE

    def rename_new(self, path, to):
        self.request("POST", path, "move-to=" + percent_encode(to))
        return DONE

    def delete(self, path):
        self.request("DELETE", path)
        return DONE

    def create_folder(self, path):
        self.request("POST", path, "mkdir")
        return DONE

    create_new_folder = create_folder

    def remove_folder(self, path):
        self.request("DELETE", path.rstrip("/") + "/")
        return DONE

    def list(self, path):
        """Lists a folder with a page size of three, to exercise pagination."""
        entries, after = [], ""
        while True:
            _, _, content = self.request("GET", path.rstrip("/") + "/", "limit=3" + after)
            page = json.loads(content)
            for entry in page["entries"]:
                name = percent_decode(entry["href"].rstrip("/").rpartition("/")[2])
                entries.append([name, entry["type"], entry.get("size", 0)])
            if not page.get("next"):
                return {"entries": entries}
            after = "&after=" + page["next"].partition("&after=")[2]

    def names(self, path):
        return {"names": [entry[0] for entry in self.list(path)["entries"]]}

    def get_metadata(self, path, query="stat"):
        return json.loads(self.request("GET", path, query)[2])

    def stat(self, path):
        entry = self.get_metadata(path)
        return {"stat": [entry["type"], entry.get("size", 0)]}

    def modified(self, path):
        text = self.get_metadata(path)["modified"]
        return {"time": int(datetime.datetime.fromisoformat(text.replace("Z", "+00:00")).timestamp())}

    def patch(self, path, **fields):
        self.request("PATCH", path, headers={"Content-Type": "application/json"}, body=json.dumps(fields))
        return DONE

    def set_modified(self, path, time):
        return self.patch(path, modified=format_time(time))

    def mode(self, path):
        return {"mode": int(self.get_metadata(path)["mode"], 8)}

    def set_mode(self, path, mode):
        return self.patch(path, mode="%04o" % mode)

    def hash(self, path):
        return {"hash": self.get_metadata(path, "checksum=sha-256")["checksum"]["value"]}


serve(FileApi())
