"""Lists a large folder and checks the entry count. Arguments: path, count. Reports the number of {"packets"}."""

import hashlib

from client import ARGS, check, check_equal, exit_now, report
from rawsftp import *

raw = RawSftp(timeout=60)
kind, body = raw.request(OPENDIR, ssh_string(ARGS["path"].encode()))
check_equal(kind, HANDLE, "OPENDIR")
handle = raw.split_string(body)[0]
names, packets = [], 0
while True:
    kind, body = raw.request(READDIR, ssh_string(handle))
    if kind == STATUS:
        check_equal(struct.unpack(">I", body[:4])[0], EOF, "status at the end of the listing")
        break
    packets += 1
    # Clients based on ssh2 for Node.js fail on longer packets. The length, type and request ID take 9 bytes.
    check(9 + len(body) <= 34_000, "response too long: %d bytes" % len(body))
    (count,) = struct.unpack(">I", body[:4])
    check(count > 0, "NAME response without entries")
    rest = body[4:]
    for _ in range(count):
        name, rest = raw.split_string(rest)
        _, rest = raw.split_string(rest)
        flags = struct.unpack(">I", rest[:4])[0]
        length = 4 + 8 * (flags & 1) + 8 * (flags >> 1 & 1) + 4 * (flags >> 2 & 1) + 8 * (flags >> 3 & 1)
        check(flags & ~15 == 0, "unexpected attribute flags %x" % flags)
        rest = rest[length:]
        names.append(name)
names = [name for name in names if name not in (b".", b"..")]
check_equal(len(names), ARGS["count"], "number of entries")
check_equal(len(set(names)), len(names), "number of distinct entries")
report(packets=packets)
exit_now()
