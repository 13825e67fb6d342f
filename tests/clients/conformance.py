"""Code shared by the conformance test drivers. Reads one JSON step per line of stdin and reports {"result"} for each.

In a step, "method" names a driver method and the other fields are its arguments. Paths are absolute.
Paths and returned names are Latin-1 strings, with one character per byte. File content is exchanged through local
files: `source` is uploaded, and downloads are written to `destination`.

The result is one of {"done"}, {"downloaded"}, {"entries": [[name, kind, size]]}, {"names"}, {"stat": [kind, size]},
{"time"}, {"mode"}, {"hash"} or {"rejected": [code, text]}. {"failed"} indicates an error in the driver itself.
The expected results are defined in tests/conformance.
"""

import json
import sys
import traceback

from client import report


class RejectedError(Exception):
    """The server rejected a request with a protocol error code and message."""

    def __init__(self, code, text):
        super().__init__(code, text)
        self.code, self.text = code, text


def to_bytes(path):
    """Encodes a path from a step as bytes."""
    return path.encode("latin-1")


def to_text(name):
    """Decodes bytes from the server for use in a result."""
    return name.decode("latin-1")


def parse_long_entry(line):
    """Parses a line of `ls -l` output into [name, kind, size]."""
    mode, _, _, _, size, rest = line.split(None, 5)
    kind = {"-": "file", "d": "folder", "l": "link"}[mode[0]]
    # Skip the fixed-width date (`Nov 23 10:00` or `Nov 23  2026`) and the space after it.
    name = rest[13:]
    return [name.split(" -> ")[0] if kind == "link" else name, kind, int(size) if kind == "file" else 0]


def serve(driver):
    """Runs steps from stdin until end of input."""
    report(started=True)
    for line in sys.stdin:
        step = json.loads(line)
        try:
            result = getattr(driver, step.pop("method"))(**step)
        except RejectedError as error:
            result = {"rejected": [error.code, error.text]}
        except Exception:
            result = {"failed": traceback.format_exc()}
        report(result=result)
