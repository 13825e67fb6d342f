"""Opens 5,000 handles in one session. Requests over the limit must fail with a status until handles are closed."""

from client import check, check_equal, exit_now
from rawsftp import *

raw = RawSftp(timeout=60)
bystander = RawSftp()
handle = raw.open(b"/one", FOR_WRITE | CREATE)
check(isinstance(handle, bytes), "the first OPEN: %r" % handle)
check_equal(raw.write(handle, 0, b"content"), OK, "WRITE")
check_equal(raw.close(handle), OK, "CLOSE")

handles, rejections = [], 0
for first in range(0, 5_000, 100):
    request_ids = [
        raw.send_request(OPEN, ssh_string(b"/one") + struct.pack(">I", FOR_READ) + b"\0\0\0\0") for _ in range(100)
    ]
    responses = dict()
    for _ in request_ids:
        kind, body = raw.receive()
        if kind == HANDLE:
            handles.append(raw.split_string(body[4:])[0])
        else:
            (code,) = struct.unpack(">I", body[4:8])
            check(kind == STATUS and code == FAILURE, "handle %d: type %d code %d" % (len(handles), kind, code))
            check(len(raw.split_string(body[8:])[0]) > 5, "the error status has no message")
            rejections += 1
check(len(handles) + rejections == 5_000, "responses are missing")
check(len(handles) >= 64, "only %d handles were opened" % len(handles))
check(len(set(handles)) == len(handles), "the server returned a duplicate handle")
check_equal(raw.read(handles[-1], 0, 100), b"content", "READ of the last handle")
check(bystander.is_alive(), "another session was affected")
for handle in handles:
    check_equal(raw.close(handle), OK, "CLOSE")
handle = raw.open(b"/one", FOR_READ)
check(isinstance(handle, bytes), "OPEN failed after all handles were closed: %r" % handle)
print("%d handles, %d rejections" % (len(handles), rejections))
exit_now()
