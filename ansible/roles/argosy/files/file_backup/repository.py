"""The restic repository. The host of a snapshot is the cluster's ID, and its tags say what it has."""

import contextlib
import json
from dataclasses import dataclass
from datetime import datetime, timedelta

from programs import Failure, mount, run

CONFIGURATION = "configuration"
# The tag of a snapshot that was found to have every file.
COMPLETE = "complete"
# The share of the stored data that is read back each day.
DAILY_CHECK = "3%"


@dataclass
class Snapshot:
    id: str
    time: datetime
    cluster: str
    tags: list

    def values(self, name):
        return [tag.partition("=")[2] for tag in self.tags if tag.startswith(f"{name}=")]

    def subject(self):
        return CONFIGURATION if CONFIGURATION in self.tags else f"storage={''.join(self.values('storage'))}"

    def files(self):
        return sum(map(int, self.values("files")))


def complete(snapshots, subject, as_of=None):
    """Returns the complete snapshots of a subject, the oldest first."""
    found = [snapshot for snapshot in snapshots if snapshot.subject() == subject and COMPLETE in snapshot.tags]
    return [snapshot for snapshot in found if as_of is None or snapshot.time <= as_of]


def expired(snapshots, days, interval):
    """Returns the snapshots that are `days` older than a complete one, and have as many successors as that time yields.

    So neither failing backups, nor a wrong clock, nor many runs in a short time make a snapshot expire early.
    """
    count = max(2, timedelta(days) // interval)
    limits = {}
    for subject in {snapshot.subject() for snapshot in snapshots}:
        kept = complete(snapshots, subject)
        if len(kept) >= count:
            limits[subject] = min(kept[-count].time, kept[-1].time - timedelta(days))
    return [snapshot for snapshot in snapshots if snapshot.time < limits.get(snapshot.subject(), snapshot.time)]


class Repository:
    def __init__(self, settings):
        self.environment = {
            "RESTIC_CACHE_DIR": "/var/cache/argosy-file-backup",
            **{name: str(value) for name, value in settings["environment"].items()},
            "RESTIC_REPOSITORY": settings["repository"],
            "RESTIC_PASSWORD": settings["passphrase"].rstrip("\r\n"),
            "TZ": "UTC",
        }

    def restic(self, *arguments, **options):
        return run(["restic", *arguments], self.environment, timeout=None, **options)

    def create(self):
        """Returns whether the repository is new. restic refuses to replace one."""
        opened = self.restic("cat", "config", "--no-lock", accept=None)
        if opened.returncode != 0 and (created := self.restic("init", accept=None)).returncode != 0:
            raise Failure(f"cannot open or create the repository: {opened.stderr}{created.stderr}")
        return opened.returncode != 0

    def snapshots(self, cluster=None):
        """Returns all snapshots, the oldest first. Fails if one is not of `cluster`."""
        snapshots = [
            Snapshot(item["id"], datetime.fromisoformat(item["time"]), item["hostname"], item.get("tags", []))
            for item in json.loads(self.restic("snapshots", "--json", "--no-lock").stdout) or []
        ]
        if cluster and any(snapshot.cluster != cluster for snapshot in snapshots):
            raise Failure("the repository has the backups of another cluster; restore that one, or use a new repository")
        return sorted(snapshots, key=lambda snapshot: snapshot.time)

    def is_in_use(self):
        """Removes the locks of programs that have died, and returns whether any remain."""
        self.restic("unlock")
        return bool(self.restic("list", "locks", "--no-lock").stdout.strip())

    def mark_complete(self, snapshot_id, tags):
        # The lock would exclude other backups. No other program changes a snapshot that is this new.
        self.restic("tag", "--no-lock", "--add", ",".join([COMPLETE, *tags]), snapshot_id)

    def locked(self):
        """Holds a shared lock, by which other hosts see that a backup is running. restic renews it while it is mounted."""
        return mount(["restic", "mount"], self.environment)

    @contextlib.contextmanager
    def opened(self, snapshot_id):
        """Yields a folder with the files of a snapshot. restic authenticates whatever is read from it."""
        with self.locked() as folder:
            yield folder / "ids" / snapshot_id[:8]

    def maintain(self, cluster, days, interval):
        """Checks the repository, and only then removes the expired snapshots."""
        self.restic("check", f"--read-data-subset={DAILY_CHECK}")
        if old := expired(self.snapshots(cluster), days, interval):
            self.restic("forget", "--prune", *(snapshot.id for snapshot in old[:10_000]))
