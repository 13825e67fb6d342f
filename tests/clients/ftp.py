"""Tests an FTP service with ftplib and prints the result as one line of JSON.

Usage: `ftp.py HOST PORT USER PASSWORD KIND FOLDER`, where KIND is ftp, ftps or ftps-implicit. The script verifies the
transferred content itself.
"""

import ftplib
import hashlib
import io
import json
import random
import sys

from ftp_client import log_in


def check_commands(ftp, folder):
    content = random.Random(7).randbytes(3_000_001)
    ftp.mkd(folder)
    ftp.cwd(folder)
    assert ftp.pwd() == folder, ftp.pwd()
    ftp.storbinary("STOR f", io.BytesIO(content))
    assert ftp.size("f") == len(content)
    downloaded = io.BytesIO()
    ftp.retrbinary("RETR f", downloaded.write)
    assert downloaded.getvalue() == content, "downloaded content differs"
    downloaded = io.BytesIO()
    ftp.retrbinary("RETR f", downloaded.write, rest=1_000_000)
    assert downloaded.getvalue() == content[1_000_000:], "content of the resumed download differs"
    ftp.storbinary("STOR g", io.BytesIO(content[:1_000_000]))
    ftp.storbinary("STOR g", io.BytesIO(content[1_000_000:]), rest=1_000_000)
    hash_reply = ftp.sendcmd("HASH g").split()
    assert hashlib.sha256(content).hexdigest() in hash_reply, hash_reply
    facts = dict(ftp.mlsd(facts=["type", "size"]))
    assert facts["g"] == {"type": "file", "size": str(len(content))}, facts
    assert sorted(ftp.nlst()) == ["f", "g"], ftp.nlst()
    lines = []
    ftp.retrlines("LIST", lines.append)
    assert len(lines) == 2, lines
    ftp.storlines("STOR text", io.BytesIO(b"a\nb\n"))
    lines = []
    ftp.retrlines("RETR text", lines.append)
    assert lines == ["a", "b"], lines
    ftp.rename("g", "h\u00e9")
    ftp.sendcmd("MFMT 20200102030405 h\u00e9")
    assert ftp.sendcmd("MDTM h\u00e9") == "213 20200102030405"
    conn = ftp.transfercmd("RETR f")
    conn.recv(1000)
    assert ftp.abort()[:3] in ("426", "226"), "ABOR"
    conn.close()
    assert ftp.getresp()[:3] == "226"
    assert ftp.sendcmd("NOOP")[:3] == "200"
    for name in ("f", "h\u00e9", "text"):
        ftp.delete(name)
    ftp.cwd("/")
    ftp.rmd(folder)
    for line, code in (("XYZZY", "500"), ("MODE Z", "504"), ("SITE EXEC ls", "502"), ("CWD missing", "550")):
        try:
            ftp.sendcmd(line)
            raise AssertionError(line)
        except ftplib.error_perm as error:
            assert str(error).startswith(code), error


def main():
    host, port, user, password, kind, folder = sys.argv[1:7]
    ftp = log_in(kind, host, int(port), user, password)
    check_commands(ftp, folder)
    # Test active mode, including over TLS. curl cannot cover this: versions 7.87 and 7.88 (Debian 12) do not perform
    # the TLS handshake on a connection that they accept.
    ftp.set_pasv(False)
    source = io.BytesIO(b"active")
    ftp.storbinary("STOR active", source)
    downloaded = io.BytesIO()
    ftp.retrbinary("RETR active", downloaded.write)
    assert downloaded.getvalue() == b"active"
    ftp.delete("active")
    if kind != "ftp":
        assert len(ftp.resumed) > 10 and all(ftp.resumed), "TLS resumption per data connection: %s" % ftp.resumed
    ftp.quit()
    print(json.dumps({"ok": True}))


main()
