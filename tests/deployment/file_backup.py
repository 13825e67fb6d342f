"""Runs argosy-file-backup against a node and Garage, destroys both, restores them and compares every file through SFTP.

Usage: file_backup.py PROGRAM TOOLS FOLDER. It runs in its own namespaces, so nothing outlives it.
"""

import http.client
import json
import os
import resource
import shutil
import subprocess
import sys
import time
from datetime import datetime, timedelta
from pathlib import Path

from machines import eventually, run

SOURCE = Path(__file__).resolve().parents[2] / "ansible/roles/argosy/files/file_backup"
sys.path.insert(0, str(SOURCE))

import backup
import bucket_writer
import repository
import storages

PROGRAM, TOOLS, WORK = map(Path, sys.argv[1:4])
SITE = WORK / "site"
PASSPHRASE = "the passphrase of the backup"
SECRET_TEXT = b"contents that must not be readable"
NODE_FLAGS = "--name n1 --peer 127.0.0.1:7400 --admin 127.0.0.1:7443 --service-address 127.0.0.1"
STORAGES = ["bucket", "sealed-bucket", "folder", "sealed-folder"]
NAMES = ["report.csv", " two spaces", "a+b%20c&<d>#?", "-dash", ".hidden", "／．␊‛␀", "．", "\u00e9", "e\u0301", "n" * 255]


def argosy(line, **options):
    return run("argosy", *line.split(), **options)


def tool(*arguments, fails=None):
    command = [SOURCE / "main.py", "--settings", WORK / "settings.json", *arguments]
    result = subprocess.run(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
    print(*arguments, "\n" + result.stdout)
    assert (result.returncode != 0 and fails in result.stdout) if fails else result.returncode == 0
    assert PASSPHRASE not in result.stdout and "Traceback" not in result.stdout
    return result.stdout


def sftp(account, *commands):
    options = ["-F/dev/null", "-oStrictHostKeyChecking=no", "-oUserKnownHostsFile=/dev/null", "-P2022", "-i", WORK / "key"]
    return run("sftp", *options, "-b-", f"{account}@127.0.0.1", input="\n".join(commands))


def contents(folder):
    return {path.relative_to(folder): path.is_file() and path.read_bytes() for path in folder.rglob("*")}


def download(account):
    eventually("the service", lambda: sftp(account, "pwd"))
    shutil.rmtree(WORK / "downloaded", ignore_errors=True)
    sftp(account, f"get -r tree {WORK}/downloaded")
    return contents(WORK / "downloaded")


def apply(*objects):
    argosy("apply --file - --adopt-files --wait", input=json.dumps([dict(zip(("kind", "name", "spec"), item)) for item in objects]))


def spec(name):
    return next(item["spec"] for item in json.loads(argosy("storage list -o json")) if item["name"] == name)


class Site:
    """A node, an empty Garage and empty folders. `create` is the command that creates the node."""

    def __init__(self, create):
        for name in ("folder", "sealed-folder"):
            (SITE / name).mkdir(parents=True)
        (SITE / "garage.toml").write_text(f"""
            metadata_dir = "{SITE}/meta"
            data_dir = "{SITE}/blocks"
            db_engine = "sqlite"
            replication_factor = 1
            rpc_bind_addr = "127.0.0.1:3901"
            rpc_public_addr = "127.0.0.1:3901"
            rpc_secret = "{os.urandom(32).hex()}"
            s3_api = {{ s3_region = "garage", api_bind_addr = "127.0.0.1:3900" }}
            admin = {{ api_bind_addr = "127.0.0.1:3903" }}
        """)
        argosy(f"{create} {NODE_FLAGS}", input=PASSPHRASE)
        with open(WORK / "servers.log", "ab") as log:
            commands = [["garage", "server"], ["argosy", "serve"]]
            self.processes = [subprocess.Popen(command, stdout=log, stderr=log) for command in commands]
        eventually("Garage", lambda: run("garage", "status"))
        run("garage", "layout", "assign", "-z", "a", "-c", "1G", run("garage", "node", "id", "-q")[:16])
        run("garage", "layout", "apply", "--version", "1")
        key = storages.garage("CreateKey", {"name": "argosy"})
        token = run("garage", "admin-token", "create", "--quiet", "--scope", "GetClusterStatus", "argosy").strip()
        eventually("the node", lambda: argosy("storage list -o json"))
        for name in STORAGES:
            location = {"root": str(SITE / name), "reserve": "1MB"}
            if "bucket" in name:
                run("garage", "bucket", "create", name)
                run("garage", "bucket", "allow", "--read", "--write", name, "--key", "argosy")
                location = {"type": "s3", "endpoint": storages.GARAGE_ENDPOINT, "region": "garage", "bucket": name}
                location |= {"access_key_id": key["accessKeyId"], "secret_access_key": key["secretAccessKey"]}
                location |= {"garage": {"admin_endpoints": ["http://127.0.0.1:3903"], "admin_token": token}}
                location |= {"prefix": "some/prefix"} if "sealed" in name else {}
            item = {"kind": "storage", "name": name, "spec": {**location, "encryption": {"enabled": "sealed" in name}}}
            # A restored node changes the storage too, when it encrypts the secrets again.
            eventually("the storage", lambda item=item: argosy("apply --file - -o json", input=json.dumps([item])))

    def __enter__(self):
        pass

    def __exit__(self, *_):
        for process in self.processes:
            process.kill()
            process.wait()
        shutil.rmtree(SITE)


def check_retention():
    def expired(*days, incomplete=()):
        tags = {day: ["storage=a"] if day in incomplete else ["storage=a", "complete"] for day in days}
        snapshots = [repository.Snapshot(day, datetime(2027, 1, 1) + timedelta(day), "c", tags[day]) for day in days]
        return [snapshot.id for snapshot in repository.expired(snapshots, 3, timedelta(1))]

    assert expired(0, 1, 2, 3, 4, 5) == [0, 1]
    assert expired(0, 1, 2, 3, 4, 5, incomplete=(3, 4, 5)) == []
    assert expired(0, 1, 1000) == []
    assert expired(0, 1, 1.1, 1.2, 1.3) == []


def check_deep_folders():
    root = WORK / "deep"
    run("mkdir", "-p", root / storages.STAGING, root / ("d/" * 2100))
    (root / storages.STAGING / "generation").touch()
    storage = storages.Folder({"root": root})
    deepest = list(storage.entries())[-1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (1024, resource.getrlimit(resource.RLIMIT_NOFILE)[1]))
    with storage.folder(deepest.path) as descriptor:
        assert os.listdir(descriptor) == ["d"]
    run("rm", "-r", root)


def fill():
    tree = WORK / "tree"
    for folder in ("empty/nested", "out"):
        (tree / folder).mkdir(parents=True)
    for name in [*NAMES, "out/delivered"]:
        (tree / name).write_bytes(SECRET_TEXT + name.encode())
    (tree / "large").write_bytes(os.urandom(20 << 20))
    (tree / "zero").touch()
    run("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", WORK / "key")
    apply(("service", "sftp", {"port": 2022, "host_keys": ["ed25519"]}))
    for name in STORAGES:
        apply(("account", name, {"home": {"storage": name, "folder": "/home", "grants": [{"allow": ["all"]}]}}))
        argosy(f"account key add {name} --file {WORK}/key.pub --wait")
        eventually("the upload", lambda name=name: sftp(name, f"put -r {tree}"))
    argosy("account set folder --quota-size 1GiB")
    for name, path in (("affected", "/home/tree/out"), ("unaffected", "/home/tree/empty")):
        route = {"source": {"storage": "bucket", "stable_for": "5s", "path": path}, "destinations": [{"storage": "folder", "path": "/sent"}]}
        apply(("transfer", name, {**route, "after": "keep"}))
    eventually("the delivery", (SITE / "folder/sent/delivered").exists)
    odd = SITE / "folder" / os.fsdecode(b"not\xfftext\n")
    odd.write_bytes(b"odd")
    os.utime(odd, (1000, 1000))
    os.setxattr(odd, "user.argosy.dav", b"properties")
    (SITE / "folder/link").symlink_to("home")
    return contents(tree), odd


def check_replacement_during_backup():
    bucket = storages.Bucket(spec("bucket"))
    bucket.s3.put_object(Bucket="bucket", Key="replaced", Body=b"old")
    # More than one page of a listing.
    many = [{"Key": f"many/{number}"} for number in range(1050)]
    for key in many:
        bucket.s3.put_object(Bucket="bucket", **key)
    started = time.time()
    with bucket.opened() as folder:
        assert backup.compare(bucket, folder, started) == ([], [])
        bucket.s3.put_object(Bucket="bucket", Key="replaced", Body=b"longer than the listing says")
        assert backup.compare(bucket, folder, started) == ([], ["replaced"])
        assert len(os.listdir(folder / "many")) == len(many)
    bucket.s3.delete_objects(Bucket="bucket", Delete={"Objects": many})


def may_write(name):
    bucket = storages.Bucket(spec(name))
    try:
        bucket.s3.put_object(Bucket=name, Key=f"{storages.STAGING}/probe")
    except storages.ClientError as error:
        assert error.response["Error"]["Code"] == "AccessDenied"
        return False
    return True


def check_writes_during_restore():
    """A write wins, before whichever request of the restore it is made, and also if it was under way before the first."""
    client = storages.Bucket(spec("bucket"))
    target = {"Bucket": "bucket", "Key": "large"}
    entry = storages.Entry("large", False, (WORK / "tree/large").stat().st_size, 0)
    newer = os.urandom(3 << 20)
    client.s3.put_object(Bucket="bucket", Key="newer", Body=newer)

    def restore_file(before=None, write=None):
        writer = bucket_writer.BucketWriter(storages.Bucket(spec("bucket")), WORK / "tree")
        writer.s3.meta.events.register(f"before-parameter-build.s3.{before}", lambda **_: write())
        writer.reserve(entry)
        writer.add(entry)

    def check_and_delete():
        assert client.s3.get_object(**target)["Body"].read() == newer
        client.s3.delete_object(**target)

    for request in ("CreateMultipartUpload", "HeadObject", "UploadPart", "CompleteMultipartUpload"):
        for write in (lambda: client.s3.put_object(**target, Body=newer), lambda: client.s3.copy_object(**target, CopySource="bucket/newer")):
            restore_file(request, write)
            check_and_delete()

    slow = http.client.HTTPConnection("127.0.0.1", 3900)
    url = client.s3.generate_presigned_url("put_object", target).removeprefix(storages.GARAGE_ENDPOINT)
    slow.request("PUT", url, newer[:-1], {"Content-Length": len(newer)})
    eventually("the write", lambda: storages.garage("InspectObject", {"bucketId": client.id, "key": "large"})["versions"][-1]["uploading"])
    try:
        restore_file()
        raise AssertionError("the write was not noticed")
    except storages.Failure:
        slow.send(newer[-1:])
    assert slow.getresponse().status == 200
    check_and_delete()


def check_requests_of_restore():
    """The restore sends no request that can destroy a version, and does not report an unconfirmed file as restored."""
    client = storages.Bucket(spec("bucket"))
    content = os.urandom(5000)
    (WORK / "block").write_bytes(content)
    entry = storages.Entry("block", False, len(content), 0)

    for loses_response in (False, True):
        writer = bucket_writer.BucketWriter(storages.Bucket(spec("bucket")), WORK)
        requests = []
        writer.s3.meta.events.register("before-call.s3", lambda model, **_: requests.append(model.name))
        if loses_response:
            # The result is the delay before the request is repeated.
            writer.s3.meta.events.register("needs-retry.s3.CompleteMultipartUpload", lambda attempts, **_: 0 if attempts == 1 else None)

        writer.reserve(entry)
        try:
            writer.add(entry)
            assert not loses_response, "a read was taken as a confirmation"
        except storages.Failure:
            assert loses_response

        requests = [name for name in requests if not name.startswith(("Head", "List"))]
        assert requests == ["CreateMultipartUpload", "UploadPart", "CompleteMultipartUpload"], requests
        assert client.s3.get_object(Bucket="bucket", Key="block")["Body"].read() == content
        client.s3.delete_object(Bucket="bucket", Key="block")


def back_up_empty_storages():
    tool("run", fails="restic snapshots")
    assert "has failed" in argosy("status", check=False)
    tool("init")
    assert tool("run", "--if-due").count("backed up") == len(STORAGES)


def back_up():
    concurrent = subprocess.Popen([SOURCE / "main.py", "--settings", WORK / "settings.json", "run"])
    tool("run")
    assert concurrent.wait() == 0
    assert "has failed" not in argosy("status", check=False)
    assert tool("run", "--if-due") == ""
    for path in (WORK / "repository").rglob("*"):
        assert path.is_dir() or not any(text in path.read_bytes() for text in (SECRET_TEXT, b"report.csv"))

    # Neither a missing mount nor a key that rclone cannot show yields a backup that a restore would use.
    bucket = storages.Bucket(spec("bucket"))
    bucket.s3.put_object(Bucket="bucket", Key="replaced/shadowed", Body=b"x")
    bucket.s3.put_object(Bucket="bucket", Key="late", Body=b"x")
    written = time.time()
    run("mount", "-t", "tmpfs", "none", SITE / "folder")
    eventually("the key to be older than the backup", lambda: time.time() > written + 3)
    tool("run", fails="the backup lacks bucket, folder")
    run("umount", "--lazy", SITE / "folder")
    bucket.s3.delete_object(Bucket="bucket", Key="late")
    assert "--incomplete" in tool("restore", "bucket:/late", fails="this backup has no")
    tool("restore", "bucket:/late", "--incomplete")
    assert bucket.has("late")


def restore(expected, odd):
    assert "confirm-files bucket" in argosy("status", check=False)
    tool("run", fails="jobs are paused")
    argosy("node job resume")
    for name in STORAGES:
        eventually("an upload", lambda name=name: sftp(name, "-mkdir tree", f"put {WORK}/key.pub tree/report.csv"))
    expected[Path("report.csv")] = (WORK / "key.pub").read_bytes()
    tool("run", fails="have not been restored")

    interrupted = subprocess.Popen([SOURCE / "main.py", "--settings", WORK / "settings.json", "restore"])
    eventually("the fence", lambda: not may_write("bucket"), 300)
    interrupted.kill()
    tool("restore")
    assert may_write("bucket") and len(storages.garage("ListKeys")) == 1
    for name in STORAGES:
        assert download(name) == expected, name
    assert odd.stat().st_mtime == 1000 and os.getxattr(odd, "user.argosy.dav") == b"properties"
    assert os.readlink(SITE / "folder/link") == "home"
    assert any((SITE / "sealed-folder/.argosy-keys").iterdir())
    assert "confirm-files" not in argosy("status", check=False)
    transfers = json.loads(argosy("export transfer -o json"))["objects"]
    assert [item["name"] for item in transfers if item["spec"].get("paused")] == ["affected"]


def undo_deletions(expected):
    before = datetime.now().astimezone().isoformat()
    sftp("sealed-bucket", "rm tree/large", "rm tree/out/delivered")
    sftp("bucket", "rm tree/zero")
    shutil.rmtree(SITE / "sealed-folder/home")
    assert tool("restore").count("left unchanged") == len(STORAGES)
    tool("run")
    assert "would restore 'home/tree/large'" in tool("restore", "sealed-bucket:/", "--dry-run", "--as-of", before)
    assert "1 empty files" in tool("restore", "bucket:/home/tree/zero", "--as-of", before)
    assert "would restore" in tool("restore", "bucket:/home/tree/zero", "--as-of", before, "--allow-outage", "--dry-run")
    tool("restore", "sealed-bucket:/home/tree/out", "--as-of", before)
    assert expected.keys() - download("sealed-bucket").keys() == {Path("large")}
    tool("restore", "sealed-folder:/home", fails="choose an earlier one")

    (WORK / "outside").mkdir()
    (SITE / "sealed-folder/home").symlink_to(WORK / "outside")
    assert "a link has its name" in tool("restore", "sealed-folder:/home", "--as-of", before)
    assert not contents(WORK / "outside")
    (SITE / "sealed-folder/home").unlink()
    apply(("group", "heirs", {"mounts": [{"path": "/old", "storage": "sealed-folder", "folder": "/home/tree/out"}]}))
    tool("restore", "sealed-folder:/home", "--as-of", before, fails="files: group/heirs;")
    assert not (SITE / "sealed-folder/home/tree").exists()
    tool("restore", "sealed-folder:/home", "--as-of", before, "--give-to=group/heirs")
    assert download("sealed-folder") == contents(WORK / "tree")


def main():
    run("ip", "link", "set", "lo", "up")
    os.environ["PATH"] = f"{PROGRAM.parent}:{TOOLS}/garage/bin:/usr/sbin:/usr/bin"
    os.environ.update(ARGOSY_DATA=f"{SITE}/node", GARAGE_CONFIG_FILE=f"{SITE}/garage.toml", TMPDIR=str(WORK))
    settings = {"repository": f"{WORK}/repository", "passphrase": PASSPHRASE, "interval_hours": 8760}
    settings["environment"] = {"RESTIC_CACHE_DIR": f"{SITE}/cache"}
    (WORK / "settings.json").touch(0o600)
    (WORK / "settings.json").write_text(json.dumps(settings))
    check_retention()
    check_deep_folders()
    with Site("init"):
        back_up_empty_storages()
        expected, odd = fill()
        check_writes_during_restore()
        check_requests_of_restore()
        check_replacement_during_backup()
        argosy(f"backup create {WORK}/outdated.backup --backup-passphrase-file -", input=PASSPHRASE)
        argosy("storage rotate-key sealed-folder")
        back_up()
    with Site("init"):
        tool("run", fails="another cluster")
    with Site(f"backup restore {WORK}/outdated.backup --backup-passphrase-file -"):
        tool("restore", "sealed-folder:/", fails="lacks the storage key")
    tool("fetch", WORK / "argosy.backup")
    with Site(f"backup restore {WORK}/argosy.backup --backup-passphrase-file -"):
        restore(expected, odd)
        undo_deletions(expected)
    opened = repository.Repository(settings)
    count = len(opened.snapshots())
    opened.restic("unlock", "--remove-all")
    opened.maintain(None, 0, timedelta(1))
    assert 0 < len(opened.snapshots()) < count
    max((WORK / "repository/data").glob("*/*"), key=lambda path: path.stat().st_size).unlink()
    tool("fetch", WORK / "argosy.backup", fails="restic check")


if os.getpid() != 1:
    namespaces = ["--net", "--mount", "--pid", "--mount-proc", "--kill-child"]
    os.execvp("unshare", ["unshare", *namespaces, sys.executable, "-B", "-u", *sys.argv])
main()
