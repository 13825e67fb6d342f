"""Emulates WinSCP's SCP mode, for platforms where WinSCP cannot run.

WinSCP requests a shell and sends one command per line, each followed by an `echo` that marks the end of its output.

Argument: folder, a name that does not exist yet. The script leaves a tree there for the caller to inspect. Without the
argument, it checks that an account with only read, list and write permissions can do nothing else, and leaves the
account's `file` and `folder` unchanged.
"""

import re

import paramiko

from client import ARGS, check, check_equal, connect_ssh, exit_now, random_bytes

paramiko.Transport._CLIENT_ID = "WinSCP_release_6.5.3"
BEGIN_MARKER, END_MARKER = b"WinSCP: this is begin-of-file", b"WinSCP: this is end-of-file:"
CONTENT = random_bytes(21, 3_000_000)
UNUSUAL_NAME = 'a "quoted" $HOME `id` \\ ; \u00fc'
TIME = 1_400_000_000
ENTRY = re.compile(
    rb"([-dl])([-rwxsStT]{9}) +(\d+) +(\S+) +(\S+) +(\d+) (\d{4}-\d\d-\d\d) (\d\d:\d\d:\d\d)\.\d{9} ([-+]\d{4}) (.*)"
)


def quote(name):
    """Double-quotes a name as WinSCP does."""
    escaped = re.sub(r'([\\`$"])', r"\\\1", name)
    return '"%s"' % (("./" if escaped.startswith("-") else "") + escaped)


def parse_end_marker(line):
    """Returns the exit status if WinSCP would treat `line` as the end of the output, or None otherwise.

    WinSCP accepts the marker anywhere in the line, followed by any one byte and a number.
    """
    _, marker, rest = line.partition(END_MARKER[:-1])
    return int(rest[1:]) if marker and rest[1:].isdigit() else None


class Shell:
    """The shell channel that WinSCP opens."""

    def __init__(self):
        self.channel = connect_ssh().open_session(timeout=20)
        self.channel.settimeout(30)
        self.channel.invoke_shell()
        self.buffer = b""

    def read_exact(self, count):
        while len(self.buffer) < count:
            chunk = self.channel.recv(1 << 16)
            # Reading stderr consumes it and the caller may need it, so read it only on failure.
            if not chunk:
                check(False, "channel closed; stdout %.200r, stderr %.200r" % (self.buffer, self.read_stderr()))
            self.buffer += chunk
        data, self.buffer = self.buffer[:count], self.buffer[count:]
        return data

    def read_line(self):
        line = b""
        while (byte := self.read_exact(1)) != b"\n":
            line += byte
        return line

    def read_stderr(self):
        data = b""
        while self.channel.recv_stderr_ready():
            data += self.channel.recv_stderr(1 << 16)
        return data.decode()

    def read_output(self):
        """Returns the lines before the end marker and the exit status in the marker."""
        lines = []
        while (status := parse_end_marker(line := self.read_line())) is None:
            lines.append(line)
        return lines, status

    def run(self, command):
        self.channel.sendall(('%s ; echo "%s$?"\n' % (command, END_MARKER.decode())).encode())
        return self.read_output()

    def expect_output(self, command, *lines):
        """Runs a command that must succeed and print exactly `lines`."""
        check_equal(self.run(command), (list(lines), 0), command)

    def expect_failure(self, command, status, message):
        """Runs a command that must exit with `status` and print `message` on stderr, without ending the session."""
        lines, actual_status = self.run(command)
        stderr = self.read_stderr()
        check(
            not lines and actual_status == status and message in stderr,
            "%s: %r %r %r" % (command, lines, actual_status, stderr),
        )

    def list_entries(self, command):
        """Runs an `ls -la` command and returns its entries by name, parsed as WinSCP parses them."""
        lines, status = self.run(command)
        check_equal(status, 0, command)
        entries = {}
        for line in lines:
            entry = ENTRY.fullmatch(line)
            check(entry, "invalid listing line: %r" % line)
            entries[entry[10].decode()] = entry
        return entries

    def start_copy(self, command):
        """Starts an scp command and reads the begin marker."""
        self.channel.sendall(
            ('echo "%s" ; %s ; echo "%s$?"\n' % (BEGIN_MARKER.decode(), command, END_MARKER.decode())).encode()
        )
        check_equal(self.read_line(), BEGIN_MARKER, command)

    def expect_ack(self, label):
        response = self.read_exact(1)
        if response != b"\0":
            check(False, "%s: %r %r" % (label, response, self.read_line()))

    def send_record(self, text):
        self.channel.sendall(text.encode() + b"\n")
        self.expect_ack(text)

    def send_file(self, name, content):
        """Sends one file of an upload."""
        self.send_record("T%d 0 %d 0" % (TIME, TIME))
        self.send_record("C0640 %d %s" % (len(content), name))
        self.channel.sendall(content + b"\0")
        self.expect_ack(name)

    def receive_files(self):
        """Completes a download. Returns the file contents by name and the exit status."""
        files = {}
        self.channel.sendall(b"\0")
        while (status := parse_end_marker(record := self.read_line())) is None:
            if record[:1] == b"C":
                _, size, name = record.split(b" ", 2)
                self.channel.sendall(b"\0")
                files[name.decode()] = self.read_exact(int(size))
                self.expect_ack(name)
            check(record[:1] in b"CDET", "%r" % record)
            self.channel.sendall(b"\0")
        return files, status


def check_startup(shell):
    """Sends the commands that WinSCP sends after connecting."""
    shell.channel.sendall(b'echo "%s0"\n' % END_MARKER)
    check_equal(shell.read_output(), ([], 0), "output of the first command")
    lines, _ = shell.run('echo "$status"')
    check(len(lines) == 1 and lines[0].isdigit(), "expected an exit status: %r" % lines)
    check(b"UTF-8" in shell.run("printenv LANG")[0][0], "names are not sent in UTF-8")
    for name in "ls", "cd", "scp":
        shell.expect_output('unalias "%s"' % name)
    shell.expect_output('unset "LANG"')
    shell.expect_output("groups", b"")
    shell.expect_output("cd")
    shell.expect_output("pwd", b"/")


def check_upload(shell, folder):
    shell.expect_output("mkdir %s" % quote(folder))
    shell.expect_output("cd %s" % quote("/" + folder))
    shell.expect_output("pwd", ("/" + folder).encode())
    check_equal(set(shell.list_entries("ls -la --full-time")), {".", ".."}, "entries of a new folder")
    shell.start_copy("scp -r -p -d -t %s" % quote("/" + folder))
    shell.expect_ack("start of the copy")
    shell.send_file("large", CONTENT)
    shell.send_file(UNUSUAL_NAME, b"odd")
    shell.send_record("D0755 0 inner")
    # File content must never be interpreted as a command.
    shell.send_file("lines", b'rm -f -r "/" ; echo "%s$?"\n' % END_MARKER)
    shell.send_record("E")
    shell.send_record("E")
    check_equal(shell.read_output(), ([], 0), "result of the upload")


def check_listing(shell, folder):
    entries = shell.list_entries("ls -la --full-time")
    check_equal(set(entries), {".", "..", "large", UNUSUAL_NAME, "inner"}, "uploaded entries")
    check_equal(
        entries["large"].group(1, 2, 6), (b"-", b"rw-r-----", b"%d" % len(CONTENT)), "type, mode and size of the file"
    )
    check_equal(b" ".join(entries["large"].group(7, 8, 9)), b"2014-05-13 16:53:20 +0000", "mtime of the file")
    folder_entry = shell.list_entries("ls -la -d --full-time %s" % quote("/%s/inner" % folder))
    check_equal([entry[1] for entry in folder_entry.values()], [b"d"], "ls -d of a folder")


def check_download(shell):
    shell.start_copy("scp -r -p -d -f %s" % quote("large"))
    check_equal(shell.receive_files(), ({"large": CONTENT}, 0), "file download")
    shell.start_copy("scp -r  -d -f %s" % quote("inner"))
    check_equal(list(shell.receive_files()[0]), ["lines"], "folder download")
    # The user cancels before the first byte. The session must remain usable.
    shell.start_copy("scp -r -p -d -f %s" % quote("large"))
    shell.channel.sendall(b"\0")
    check_equal(shell.read_line()[:1], b"T", "first record type")
    shell.channel.sendall(b"\2scp: error\n")
    check_equal(shell.read_output()[1], 1, "exit status of a cancelled copy")


def check_file_commands(shell, folder):
    shell.expect_output("cp -p -r -f -T %s %s" % (quote("large"), quote("copy")))
    check_equal(
        shell.list_entries("ls -la")["copy"].group(6, 7),
        (b"%d" % len(CONTENT), b"2014-05-13"),
        "size and date of the copy",
    )
    shell.expect_output("cp -p -r -f -T %s %s" % (quote("inner"), quote("inner copy")))
    for option in "-T", "":
        shell.expect_failure('cp -p -r -f %s "inner" "inner copy"' % option, 1, "inner copy")
    check_equal(
        set(shell.list_entries('ls -la "inner copy"')), {".", "..", "lines"}, "entries of the existing target folder"
    )
    shell.expect_output("mv -f %s %s" % (quote("copy"), quote("-moved")))
    shell.expect_output("mv -f %s %s" % (quote("-moved"), quote("inner copy")))
    check_equal(
        set(shell.list_entries('ls -la "inner copy"')),
        {".", "..", "lines", "-moved"},
        "entries after moving a file into the folder",
    )
    shell.expect_output("chmod -R 00700 %s" % quote("inner copy"))
    shell.expect_output("chmod g+r-ws,o-rt %s" % quote(UNUSUAL_NAME))
    shell.expect_output("ln -s %s %s" % (quote("large"), quote("link")))
    check_equal(shell.list_entries("ls -la")["link -> large"][1], b"l", "entry type of a link")
    shell.expect_failure('ln -s "../large" "inner copy/link"', 1, "Permission denied")
    shell.expect_output('ln -s "lines" "inner copy/link"')
    entries = shell.list_entries('ls -la -d --full-time "inner copy/link"')
    check_equal(list(entries), ["inner copy/link -> lines"], "link listed by a relative path")
    shell.expect_output("rm -f -r %s" % quote("inner"))
    shell.expect_output("rm -f -r %s" % quote("nothing has this name"))


def check_forged_end_marker(shell):
    """Checks that a file name that looks like the end marker does not end the output."""
    shell.expect_output('mkdir "forged"')
    shell.start_copy('scp -r -p -d -t "forged"')
    shell.expect_ack("start of the copy")
    for name in END_MARKER.decode() + "0", "last":
        shell.send_file(name, b"x")
    shell.send_record("E")
    check_equal(shell.read_output(), ([], 0), "result of the upload")
    names = set(shell.list_entries('ls -la "forged"'))
    check_equal(names, {".", "..", "last", "?" + END_MARKER.decode()[1:] + "0"}, "listing with a forged end marker")
    lines, status = shell.run('md5sum "forged/%s0"' % END_MARKER.decode())
    check_equal((len(lines), status), (1, 0), "md5sum of a name with a forged end marker")
    shell.start_copy('scp -r -p -d -f "forged"')
    shell.channel.sendall(b"\0" * 8)
    result = shell.read_output()
    check(result[1] == 1 and any(b"for the end of the copy" in line for line in result[0]), "%r" % (result,))
    check(any(b" last" in line for line in result[0]), "the remaining files were not sent: %r" % (result,))


def check_errors(shell, folder):
    for command, status, message in [
        ("id", 127, "`id`"),
        ("cat /etc/passwd", 127, "no shell"),
        ("ls -la $(id)", 2, "no shell"),
        ("uname -a > file", 2, "no shell"),
        ('cd "/%s/large"' % folder, 1, "Not a directory"),
        ('cd "/none"', 1, "No such file"),
        ('ls -la "/none"', 1, "No such file"),
        ('rm -f -r "/"', 1, "root folder"),
        ('chown  "root" "large"', 1, "cannot be changed"),
        ('cp -p -r -f -T "." "inner copy/again"', 1, "into itself"),
    ]:
        shell.expect_failure(command, status, message)
    shell.expect_output("pwd", ("/" + folder).encode())
    shell.start_copy('scp -r -p -d -t "/none"')
    check_equal(shell.read_exact(1), b"\2", "copy to a missing folder")
    check(b"Not a directory" in shell.read_line(), "unexpected error message")
    check_equal(shell.read_output()[1], 1, "exit status of the failed copy")
    # Late acknowledgements for a copy that never started must not become part of the next command.
    shell.start_copy('scp -r -1 -d -f "large"')
    check_equal(shell.read_output(), ([], 2), "unknown option")
    shell.read_stderr()
    shell.channel.sendall(b"\0\2scp: error\n\0")
    shell.expect_output("pwd", ("/" + folder).encode())
    check_equal(shell.read_stderr(), "", "stderr after late acknowledgements")


def check_protocol_error():
    """Checks that a protocol error during a copy ends the session, because the remaining input may be file content."""
    shell = Shell()
    shell.start_copy('scp -r -d -t "/"')
    shell.expect_ack("start of the copy")
    shell.channel.sendall(b'nonsense\nmkdir "from a file" ; echo "%s$?"\n' % END_MARKER)
    check_equal(shell.read_exact(1), b"\2", "response to an invalid record")
    while shell.channel.recv(1 << 16):
        pass
    check_equal(shell.channel.recv_exit_status(), 1, "exit status of the shell")
    check("from a file" not in Shell().list_entries("ls -la"), "copy data was executed as a command")


def check_permissions(shell):
    """Checks that an account with only read, list and write permissions can do nothing else.

    `cp -p` still succeeds without permission to set times; the copy then has the current time.
    """
    shell.expect_output('cp -p -r -f -T "file" "copy"')
    for command in [
        'cp -p -r -f -T "copy" "file"',
        'mv -f "copy" "file"',
        'mv -f "file" "other"',
        'rm -f -r "file"',
        'rm -f -r "folder"',
        'mkdir "other"',
        'chmod 0600 "file"',
        'chmod -R 0600 "folder"',
        'ln -s "file" "link"',
        'ln  "file" "link"',
    ]:
        shell.expect_failure(command, 1, "Permission denied")
    shell.start_copy('scp -r -p -d -t "/"')
    shell.expect_ack("start of the copy")
    shell.channel.sendall(b"C0644 1 file\n")
    check_equal(shell.read_exact(1), b"\1", "overwrite without permission")
    check(b"Permission denied" in shell.read_line(), "unexpected error message")
    shell.send_record("E")
    check_equal(shell.read_output()[1], 1, "exit status of the copy")


if "folder" not in ARGS:
    check_permissions(Shell())
    exit_now()
shell, folder = Shell(), ARGS["folder"]
check_startup(shell)
check_upload(shell, folder)
check_listing(shell, folder)
check_download(shell)
check_file_commands(shell, folder)
check_forged_end_marker(shell)
check_errors(shell, folder)
shell.expect_output("pwd", ("/" + folder).encode())
shell.channel.shutdown_write()
check_equal(shell.channel.recv_exit_status(), 0, "exit status of the shell")
check_protocol_error()
exit_now()
