"""Breaks the route of a default partner in many ways, and follows each alert from its start to its end.

Each case has its own partner, which is healthy after its first file. After the break, it must have one alert with the
right cause, which is mailed once. Its remedy must end it, and the destination must have each file once.

Run it with the Python of target/test-venv.
"""

import argparse
import concurrent.futures
import contextlib
import dataclasses
import datetime
import json
import os
import pathlib
import random
import shlex
import signal
import subprocess
import sys
import threading
import time
import traceback
import typing

REPOSITORY = pathlib.Path(__file__).resolve().parents[2]


def parse_arguments():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("argosy", type=pathlib.Path, help="the program to test")
    parser.add_argument("folder", type=pathlib.Path, help="a new or empty folder in which the files and logs are kept")
    parser.add_argument("cases", nargs="*", metavar="CASE", help="such as filter-miss; by default all")
    parser.add_argument("--address", default="127.0.76.1", help="the node's loopback address")
    parser.add_argument("--timeout", type=int, default=120, help="the seconds after which a wait fails")
    return parser.parse_args()


OPTIONS = parse_arguments()
# The modules of the benchmarks read this variable when they are imported.
os.environ["ARGOSY"] = str(OPTIONS.argosy.resolve())
sys.path.append(str(REPOSITORY / "tests/bench"))

from cluster import SFTP_PORT, Argosy
from peers import Bank, MailServer
from servers import ARGOSY

MAIL_PORT = 7425
CLOSED_PORT = 7426
FIRST_BANK_PORT = 20_000
FILE_BYTES = 40_000
FIRST_NAME = "first.csv"
OFFICE_PASSWORD = "hands over the files"
NEW_PASSWORD = "a password for the next year"
SSH_OPTIONS = ["-F", "none", "-o", "StrictHostKeyChecking=no", "-o", "UserKnownHostsFile=/dev/null",
               "-o", "PubkeyAuthentication=no", "-o", "LogLevel=ERROR", "-o", "BatchMode=no"]
# All clients have the same address, for which the node limits the concurrent logins.
PROGRAM_SLOTS = threading.Semaphore(6)


class Failed(Exception):
    pass


def require(condition, problem):
    if not condition:
        raise Failed(problem)


def await_value(description, read, accepts=bool, seconds=OPTIONS.timeout):
    """Returns the first result of `read` that `accepts` is true for."""
    deadline = time.monotonic() + seconds
    while not accepts(value := read()):
        require(time.monotonic() < deadline, "timed out waiting for %s; the last result was %s" % (description, value))
        time.sleep(0.5)
    return value


def execute(*command, input="", succeeds=True, **environment):
    """Runs a program without the caller's settings. If `succeeds` is None, its exit status does not matter."""
    words = [str(word) for word in command]
    environment.update(HOME=str(OPTIONS.folder.resolve()), PATH=os.environ["PATH"])
    with PROGRAM_SLOTS:
        result = subprocess.run(words, input=input, env=environment, text=True, capture_output=True,
                                timeout=OPTIONS.timeout)

    problem = "`%s` exited with %d\n%s%s" % (shlex.join(words), result.returncode, result.stdout, result.stderr)
    require(succeeds in (None, result.returncode == 0), problem)
    return result


class Site:
    """A node with one storage and a mail server, which `cleanup` stops."""

    def __init__(self, folder, cleanup):
        self.folder = folder
        self.files = folder / "files"
        self.files.mkdir(parents=True)
        self.mail = MailServer(OPTIONS.address, MAIL_PORT)

        network, _, host = OPTIONS.address.rpartition(".")
        self.node = Argosy(folder, network, nodes=1, first_host=int(host))
        cleanup.callback(self.node.stop)

        office = {"password": OFFICE_PASSWORD,
                  "home": {"storage": "files", "folder": "/outgoing", "grants": [{"allow": ["list", "write"]}]}}
        self.node.apply([{"kind": "storage", "name": "files", "spec": {"root": str(self.files)}},
                         {"kind": "account", "name": "office", "spec": office}])
        self.change("settings smtp-server create mail --from mft@example.org --security none",
                    "--host", OPTIONS.address, "--port", MAIL_PORT)
        self.change("settings set --alert-delay 1s")

    def cli(self, line, *arguments, **options):
        return execute(ARGOSY, *shlex.split(line), *arguments, "--data", self.node.data_dir(0), **options)

    def change(self, line, *arguments, **options):
        """Runs a command that changes the configuration, and returns its result once the node enforces it."""
        result = self.cli(line, *arguments, "--wait", "--wait-timeout", 60, "--output", "json", **options)
        return json.loads(result.stdout)

    def get(self, path):
        status, body = self.node.request("GET", "/api/v1" + path)
        require(status == 200, "GET %s: %d %s" % (path, status, body))
        return json.loads(body)

    def alert_events(self):
        types = "--type alert-opened --type alert-ended --type alert-dismissed"
        result = self.cli("events search --output json --oldest-first --limit 1000 " + types, succeeds=None)
        return [json.loads(line) for line in result.stdout.splitlines()]


class Route:
    """The partner of one case. The file that meets the break is called `name`."""

    def __init__(self, site, case):
        self.site = site
        self.case = case
        self.partner = case.name
        self.name = case.name + ".csv"
        self.home = site.folder / "clients" / case.name
        self.home.mkdir(parents=True)

        # What the destination must have in the end: the name under which each file was sent, by its name there.
        self.expected = {FIRST_NAME: FIRST_NAME, self.name: self.name}
        self.alert = None
        self.is_dismissed = False
        self.problem = None

    def content(self, name):
        return random.Random(self.partner + name).randbytes(FILE_BYTES)

    def write(self, name):
        """Creates the local file to send, and returns its path."""
        (self.home / name).write_bytes(self.content(name))
        return self.home / name

    def sftp(self, user, password, command, succeeds=True):
        execute("sshpass", "-e", "sftp", *SSH_OPTIONS, "-b", "-", "-P", SFTP_PORT, "%s@%s" % (user, OPTIONS.address),
                input=command + "\n", succeeds=succeeds, SSHPASS=password)

    def set_transfer(self, flags):
        self.site.change("transfer set %s %s" % (self.transfer, flags))

    def alerts(self):
        return self.site.get("/alerts?partner=" + self.partner)["alerts"]

    def status(self):
        status = self.site.get("/partners/%s/status" % self.partner)
        return {field: status[field] for field in ("health", "alerts", "problems")}

    def remedy(self, action, input="", succeeds=True, **words):
        """Runs the command that the alert offers for `action`. `words` replace its words in capitals."""
        offered = [remedy for remedy in self.alert["explanation"]["remedies"] if remedy["action"] == action]
        require(offered, "the alert has no remedy `%s`: %s" % (action, self.alert))

        program, *arguments = offered[0]["command"].split(" ")
        placeholders = {word for word in arguments if word.isalpha() and word.isupper()}
        require(program == "argosy" and placeholders == set(words), "unexpected command: %s" % offered[0])

        self.is_dismissed |= action == "dismiss"
        result = self.site.cli(" ".join(words.get(word, word) for word in arguments), input=input, succeeds=succeeds)
        return result.stdout + result.stderr

    def give_up(self, action):
        """Runs a remedy after which the file is not delivered."""
        del self.expected[self.name]
        self.remedy(action)

    def await_healthy(self, expected):
        def delivered():
            paths = [pathlib.Path(folder, name) for folder, _, names in os.walk(self.destination) for name in names]
            return sorted(str(path.relative_to(self.destination)) for path in paths)

        await_value("the files %s" % sorted(expected), delivered, lambda names: names == sorted(expected))
        await_value("a healthy partner", self.status, lambda status: status["health"] == "healthy")

        # A file is in the source until its delivery is recorded.
        sent = set(expected) | set(expected.values())
        await_value("the source to be cleared", lambda: [name for name in sent if (self.source / name).exists()],
                    lambda names: not names)

        require(delivered() == sorted(expected), "the destination has %s" % delivered())
        for name, original in expected.items():
            require((self.destination / name).read_bytes() == self.content(original), name + " has other content")

    # The steps, in their order

    def begin(self):
        self.create()
        require(self.status()["health"] != "healthy", "the partner is healthy before its first file")

        self.send(FIRST_NAME)
        self.await_healthy({FIRST_NAME: FIRST_NAME})

    def break_route(self):
        self.case.breaks(self)

        def is_open(alerts):
            return [(alert["cause"], alert["state"]) for alert in alerts] == [(self.case.cause, "open")]

        [self.alert] = await_value("one open alert `%s`" % self.case.cause, self.alerts, is_open)
        explanation = self.alert["explanation"]
        text = "%s. %s" % (explanation["summary"], explanation["detail"])
        require(self.case.says in text, "the alert does not say `%s`: %s" % (self.case.says, text))

        status = self.status()
        is_named = [alert["id"] for alert in status["alerts"]] == [self.alert["id"]]
        # The status shows the check that has failed instead of its alert.
        is_checked = self.case.cause == "misconfigured" and self.case.says in str(status["problems"])
        require(status["health"] in ("failing", "warning") and (is_named or is_checked), "the status is %s" % status)

        if self.case.has_file:
            def causes():
                files = self.site.get("/files?name=" + self.name)["files"]
                return [(file.get("explanation") or {}).get("cause") for file in files if file["name"] == self.name]

            await_value("the file to name the cause", causes, lambda found: found == [self.case.cause])

    def await_opening_mail(self):
        await_value("a mail with `%s`" % self.headline(), lambda: self.site.mail.count(self.headline()))
        command = self.alert["explanation"]["remedies"][0]["command"]
        require(self.site.mail.count(command) == 1, "the mail does not offer `%s` once" % command)

    def repair(self):
        self.case.repairs(self)
        await_value("the end of the alert", self.alerts, lambda alerts: not alerts)
        self.await_healthy(self.expected)

    def check_records(self):
        def events():
            return [event["event"] for event in self.site.alert_events() if event["alert"] == self.alert["id"]]

        last = "alert-dismissed" if self.is_dismissed else "alert-ended"
        found = await_value("the event " + last, events, lambda found: last in found)
        require(found == ["alert-opened", last], "the alert has the events %s" % found)

        if not self.is_dismissed:
            await_value("the mail about the end", lambda: self.site.mail.count("Ended: " + self.headline()))

    def count_mails(self):
        counts = [self.site.mail.count(prefix + self.headline()) for prefix in ("", "Reminder: ", "Ended: ")]
        require(counts == [1, 0, 0 if self.is_dismissed else 1], "openings, reminders and ends by mail: %s" % counts)

    def headline(self):
        return self.alert["explanation"]["summary"] + "."


class Inbound(Route):
    """The partner uploads to its inbox."""

    flags = []

    def create(self):
        created = self.site.change("partner create --login password", self.partner, *self.flags,
                                   "--move-to", "/received/" + self.partner)
        self.password = created["password"]
        self.sheet = created["sheet"]

        self.transfer = self.partner + "-in"
        self.source = self.site.files / self.site.get("/transfers/" + self.transfer)["spec"]["source"]["path"][1:]
        self.destination = self.site.files / "received" / self.partner

    def send(self, name=None, path=None, succeeds=True):
        """Uploads the file `name`, by default under that name."""
        name = name or self.name
        self.sftp(self.partner, self.password, 'put "%s" /inbox/%s' % (self.write(name), path or name), succeeds)

    def set_account(self, flags):
        self.site.change("account set %s %s" % (self.partner, flags))


class Expected(Inbound):
    """The partner must upload a file each year."""

    flags = ["--expect-by", "0 0 1 1 *"]


class Encrypted(Inbound):
    """The partner encrypts its files with GnuPG."""

    flags = ["--direction", "in", "--pgp"]
    # The key to encrypt to, if it is not the one on the partner's sheet.
    key = None

    def write(self, name):
        key_file = self.home / "key.asc"
        key_file.write_text(self.key or self.sheet["files"][0]["content"])

        encrypted = self.home / (name + ".gpg")
        execute("gpg", "--batch", "--no-autostart", "--homedir", self.home, "--recipient-file", key_file,
                "--output", encrypted, "--encrypt", super().write(name))
        return encrypted


class Outbound(Route):
    """An application of ours hands over files for the partner's server."""

    def create(self):
        self.transfer = self.partner + "-out"
        self.source = self.site.files / "outgoing" / self.partner
        self.destination = self.home / "server/in"
        self.destination.mkdir(parents=True)
        self.bank = Bank(OPTIONS.address, FIRST_BANK_PORT + CASES.index(self.case), self.destination.parent)

        self.site.change("partner create --direction out --push-to /in --server-password-file -", self.partner,
                         "--server-url", "sftp://us@%s:%d" % (self.bank.address, self.bank.port),
                         "--host-key", self.bank.host_key.get_fingerprint(), "--send-from", "/outgoing/" + self.partner,
                         input=self.bank.password)

    def send(self, name=None):
        name = name or self.name
        self.sftp("office", OFFICE_PASSWORD, 'put "%s" /%s/' % (self.write(name), self.partner))


# The breaks

def transfer_with(flags):
    def breaks(route):
        route.set_transfer(flags)
        route.send()
    return breaks


def account_with(flags):
    def breaks(route):
        route.set_account(flags)
        route.send(succeeds=False)
    return breaks


def pause(kind):
    def breaks(route):
        route.site.cli(kind + " pause", route.transfer if kind == "transfer" else route.partner)
        route.send()
    return breaks


def send_to_subfolder(route):
    (route.source / "today").mkdir()
    route.send(path="today/" + route.name)
    route.expected["today/" + route.name] = route.expected.pop(route.name)


def send_to_missing_folder(route):
    route.send(path="today/" + route.name, succeeds=False)


def delete_transfer(route):
    route.site.change("transfer delete --yes", route.transfer)
    route.send()


def move_source(route):
    route.set_transfer("--from files:/partners/%s/inbox/new" % route.partner)
    route.send()


def interrupt_upload(route):
    url = "sftp://%s:%d/inbox/%s" % (OPTIONS.address, SFTP_PORT, route.name)
    command = ["curl", "-qsS", "--insecure", "--noproxy", "*", "--user", "%s:%s" % (route.partner, route.password),
               "--upload-file", "-", url]
    with PROGRAM_SLOTS, subprocess.Popen(command, stdin=subprocess.PIPE, stderr=subprocess.DEVNULL) as curl:
        # This is more than the pipe and curl hold, so the node has a part of it.
        curl.stdin.write(bytes(2 * 1024 * 1024))
        curl.stdin.flush()
        curl.kill()


def deny_writing(route):
    route.site.change("account grant add --path /inbox --deny write", route.partner)


def allow_writing(route):
    route.site.change("account grant add --path /inbox --allow list,write,rename", route.partner)
    route.send()


def use_wrong_password(route):
    route.sftp(route.partner, "last year's password", "ls", succeeds=False)


def encrypt_to_other_key(route):
    route.site.change("pgp-key create other --user-id Other")
    route.key = route.site.cli("pgp-key export other").stdout
    route.set_transfer(ONE_ATTEMPT)
    route.send()


def miss_deadline(route):
    # A due time that has passed before the job sees it is one of the next day, so this tries again.
    def is_late():
        due = datetime.datetime.now(datetime.timezone.utc) + datetime.timedelta(seconds=4)
        route.site.change("file expected set --min-files 2", route.partner, "--cron", due.strftime("%S %M %H * * *"))
        with contextlib.suppress(Failed):
            return await_value("an alert", route.alerts, seconds=20)

    await_value("a missed deadline", is_late)


def change_password_at_bank(route):
    route.bank.password = NEW_PASSWORD
    route.bank.restart()
    route.send()


def change_host_key(route):
    route.bank.replace_host_key()
    route.bank.restart()
    route.send()


def stop_bank(route):
    route.bank.stop()
    route.send()


def deny_uploads_at_bank(route):
    route.bank.denies_uploads = True
    route.set_transfer(ONE_ATTEMPT)
    route.send()


def occupy_name_at_bank(route):
    (route.destination / route.name).write_text("an earlier file")
    route.set_transfer(ONE_ATTEMPT)
    route.send()


# The repairs

def edit(flags):
    return lambda route: route.remedy("edit", OPTIONS=flags)


def edit_and_send_again(flags, input=""):
    def repairs(route):
        route.remedy("edit", OPTIONS=flags + " --wait --wait-timeout 60", input=input)
        route.send()
    return repairs


def create_transfer(route):
    route.site.change("transfer create", route.transfer, "--from", "files:/partners/%s/inbox" % route.partner,
                      "--to", "files:/received/" + route.partner, "--after", "delete")


def rename_to_match(route):
    route.remedy("rename", NAME="PO-1.csv")
    route.expected["PO-1.csv"] = route.expected.pop(route.name)


def set_new_password(route):
    route.password = NEW_PASSWORD
    edit_and_send_again("--password-stdin", input=NEW_PASSWORD)(route)


def send_marker(route):
    (route.home / "marker").touch()
    route.sftp(route.partner, route.password, 'put "%s" /inbox/%s.done' % (route.home / "marker", route.name))


def trust_new_host_key(route):
    fingerprint = route.bank.host_key.get_fingerprint()
    report = route.remedy("test", succeeds=False)
    require(fingerprint in report, "the test does not show the new fingerprint:\n" + report)
    route.remedy("edit", OPTIONS="--host-key " + fingerprint)


def start_bank(route):
    route.bank.start()
    try:
        route.remedy("retry")
    except Failed:
        # The transfer also tries again by itself, and the alert may have ended first.
        if route.alerts():
            raise


def allow_uploads_at_bank(route):
    route.bank.denies_uploads = False
    route.remedy("retry")


def free_name_at_bank(route):
    (route.destination / route.name).unlink()
    route.remedy("retry")


@dataclasses.dataclass
class Case:
    name: str
    route: type
    cause: str
    # A part of the alert's summary or error.
    says: str
    breaks: typing.Callable
    # Uses a remedy of the alert, unless the sender is the one who ends it.
    repairs: typing.Callable
    # Whether the list of files has the file, which must then name the cause too.
    has_file: bool = True


# The default attempts take minutes.
ONE_ATTEMPT = "--retry-max-attempts 1"
NEEDS_MARKER = "--marker {name}.done"

CASES = [
    Case("filter-miss", Inbound, "unmatched", "PO-*", transfer_with("--include PO-*"), rename_to_match),
    Case("subfolder", Inbound, "unmatched", "in a subfolder", send_to_subfolder, edit("--recursive true")),
    Case("too-small", Inbound, "unmatched", "min_size", transfer_with("--min-size 1MiB"), edit("--min-size none")),
    Case("deleted-transfer", Inbound, "unmatched", "was deleted", delete_transfer, create_transfer),
    Case("moved-source", Inbound, "unmatched", "another source", move_source, lambda route: route.give_up("delete")),
    Case("missing-folder", Inbound, "refused", "missing-folder.csv", send_to_missing_folder, Inbound.send,
         has_file=False),
    Case("denied-name", Inbound, "refused", "are not allowed", account_with("--files-denied *.csv"),
         edit_and_send_again("--files-denied none")),
    Case("too-large", Inbound, "refused", "must not exceed", account_with("--max-upload-size 1KiB"),
         edit_and_send_again("--max-upload-size none")),
    Case("over-quota", Inbound, "refused", "quota exceeded", account_with("--quota-size 1KiB"),
         edit_and_send_again("--quota-size none")),
    Case("cut-and-repeated", Inbound, "interrupted", "did not finish", interrupt_upload, Inbound.send, has_file=False),
    Case("cut-and-dismissed", Inbound, "interrupted", "did not finish", interrupt_upload,
         lambda route: route.give_up("dismiss"), has_file=False),
    Case("temporary-name", Inbound, "temporary-name", "temporary name",
         lambda route: route.send(path=route.name + ".filepart"),
         lambda route: route.remedy("rename", NAME=route.name), has_file=False),
    Case("no-writable-folder", Inbound, "misconfigured", "cannot upload to /inbox", deny_writing, allow_writing,
         has_file=False),
    Case("wrong-password", Inbound, "login-failed", "cannot log in", use_wrong_password, set_new_password,
         has_file=False),
    Case("other-pgp-key", Encrypted, "failed", "decrypts the message", encrypt_to_other_key,
         lambda route: route.give_up("skip")),
    Case("late-file", Expected, "late", "1 of 2", miss_deadline, Inbound.send, has_file=False),
    Case("held", Inbound, "held", "released", transfer_with("--require-release true"),
         lambda route: route.remedy("release")),
    Case("paused-transfer", Inbound, "paused", "is paused", pause("transfer"), lambda route: route.remedy("resume")),
    Case("manual", Inbound, "manual", "only on request", transfer_with("--manual true"), lambda route: route.remedy("run")),
    Case("marker-comes-late", Inbound, "incomplete", ".csv.done", transfer_with(NEEDS_MARKER), send_marker),
    Case("marker-never-comes", Inbound, "incomplete", ".csv.done", transfer_with(NEEDS_MARKER),
         lambda route: route.give_up("delete")),

    Case("password-refused", Outbound, "login-refused", "refused our password", change_password_at_bank,
         lambda route: route.remedy("edit", input=NEW_PASSWORD)),
    Case("changed-host-key", Outbound, "untrusted", "host key", change_host_key, trust_new_host_key),
    Case("server-down", Outbound, "unreachable", "does not respond", stop_bank, start_bank),
    Case("folder-denied", Outbound, "failed", "Permission denied", deny_uploads_at_bank, allow_uploads_at_bank),
    Case("name-exists", Outbound, "failed", "name exists", occupy_name_at_bank, free_name_at_bank),
    Case("paused-partner", Outbound, "paused", "is paused", pause("partner"), lambda route: route.remedy("resume")),
]


def run_steps(routes, *steps):
    """Runs the steps for all routes at once. A route that has a problem takes no further step."""
    def follow(route):
        for step in steps:
            if route.problem:
                return
            try:
                step(route)
            except Exception as error:
                route.problem = "%s: %s" % (step.__name__, error if type(error) is Failed else traceback.format_exc())
                print("%s, %s\n" % (route.partner, route.problem), flush=True)

    with concurrent.futures.ThreadPoolExecutor(len(routes)) as threads:
        list(threads.map(follow, routes))


def run_cases(site, cases):
    routes = [case.route(site, case) for case in cases]
    run_steps(routes, Route.begin, Route.break_route)

    # An address gets at most one mail per minute and topic. A new one is told of all open alerts at once.
    site.change("settings set --operator ops@example.org")
    run_steps(routes, Route.await_opening_mail)

    # Likewise, the ends are told at once when the mail server is corrected.
    site.change("settings smtp-server set mail --port", CLOSED_PORT)
    run_steps(routes, Route.repair)
    site.change("settings smtp-server set mail --port", MAIL_PORT)
    run_steps(routes, Route.check_records)
    run_steps(routes, Route.count_mails)

    return routes


def main():
    unknown = set(OPTIONS.cases) - {case.name for case in CASES}
    if unknown:
        sys.exit("error: there is no case " + ", ".join(unknown))
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("terminated"))

    with contextlib.ExitStack() as cleanup:
        site = Site(OPTIONS.folder.resolve(), cleanup)
        routes = run_cases(site, [case for case in CASES if case.name in OPTIONS.cases or not OPTIONS.cases])
        events = site.alert_events()
        (site.folder / "mail.txt").write_text("\n----\n".join(site.mail.bodies))

    for route in routes:
        print("%-22s%-16s%s" % (route.partner, route.case.cause, "FAILED" if route.problem else "ok"))
    if any(route.problem for route in routes):
        sys.exit(1)

    known = {route.alert["id"] for route in routes}
    others = [event for event in events if event["alert"] not in known]
    if others:
        sys.exit("there were further alerts: %s" % others)


main()
