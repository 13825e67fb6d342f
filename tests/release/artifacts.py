"""Builds the artifacts of this version and of a successor, and checks those that no other test installs.

Arguments: the binary of this version, and the folder for `current` and `successor`. If `current` has the file `keep`, it is
used as it is, which tests the artifacts of a real release.

The successor is this source with the next version and feature level, and a new field, kind and event.
"""

import json
import os
import re
import shutil
import subprocess
import sys
import tempfile
import zipfile
from pathlib import Path

from workload import REPOSITORY

BINARY, OUTPUT = map(Path, sys.argv[1:])
TARGET = OUTPUT.parent
KIND = """//! A kind of the next release.

use crate::catalog::{KindMetadata, Resource};

/// A note.
#[derive(Debug, Clone, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize, schemars::JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Note {
    /// The text.
    pub text: String,
}

impl Resource for Note {
    const METADATA: KindMetadata = KindMetadata {
        since: crate::catalog::feature_level::NEWEST,
        ..KindMetadata::new("note", "notes", "Manage notes")
    };
}
"""


def run(*command, **options):
    return subprocess.run([str(word) for word in command], check=True, stdout=subprocess.PIPE, text=True, **options).stdout


def build_successor():
    source = TARGET / "successor-source"
    source.mkdir(exist_ok=True)
    run("sh", "-c", 'git ls-files -co --exclude-standard | tar -c --ignore-failed-read -T - | tar -xC "$0"', source, cwd=REPOSITORY)

    def edit(path, pattern, replacement):
        text, count = re.subn(pattern, replacement, (source / path).read_text(), 1, re.M)
        assert count, f"{path} has changed; adapt this script"
        (source / path).write_text(text)
        # Cargo then compiles again only what has changed in the repository.
        shutil.copystat(REPOSITORY / path, source / path)

    level_file = "src/base/model/catalog/feature_level.rs"
    level = int(re.search(r"NEWEST: u32 = (\d+)", (source / level_file).read_text())[1]) + 1
    edit(level_file, r"NEWEST: u32 = \d+", f"NEWEST: u32 = {level}")
    edit("Cargo.toml", r'^version = "(\d+)\.(\d+)\..*', lambda old: f'version = "{old[1]}.{int(old[2]) + 1}.0"')
    resources = "src/base/model/catalog/resources"
    edit(f"{resources}/group.rs", r"^pub struct Group \{$", rf'\g<0>\n/// A color.\n#[schemars(extend("x-since" = {level}))]\npub color: String,')
    edit(f"{resources}/mod.rs", r"^    calendar::Calendar in calendars,$", r"\g<0>\n    note::Note in notes,")
    (source / resources / "note.rs").write_text(KIND)
    shutil.copystat(__file__, source / resources / "note.rs")
    edit("src/management/review/report.rs", r"^ +Spec::Group\(_\) \| Spec::Tenant", r"Spec::Note(_) | \g<0>")
    edit("src/base/events/event.rs", r"^events! \{$", r'\g<0>\n/// New.\n#[event(9999, "successor-started", Info, Success)]\nSuccessorStarted { color: String },')
    edit("src/server/lib.rs", r"^        journal.record\(Event::NodeStarted", r'journal.record(Event::SuccessorStarted { color: "green".into() });\n\g<0>')
    # As an example, it shares the compiled dependencies of the tests, and does not replace their binary.
    edit("Cargo.toml", r"^\[\[test\]\]$", r'[[example]]\nname = "successor"\npath = "src/main.rs"\n\n\g<0>')
    run("cargo", "build", "--quiet", "--offline", "--workspace", "--example", "successor", "--target-dir", TARGET,
        cwd=source, env=dict(os.environ, CARGO_INCREMENTAL="0"))
    return TARGET / "debug/examples/successor"


def build_base_image(work):
    """Returns an image with this machine's C libraries, so that no registry is needed."""
    for library in re.findall(r"(/\S+) \(", run("ldd", BINARY)):
        # The image has no ld.so.cache, which is how this machine finds the libraries of a compiler in another folder.
        copy = work / "base" / (library[1:] if library.startswith(("/lib", "/usr/lib")) else f"lib/{Path(library).name}")
        copy.parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(library, copy)
    return pack_image(work, work / "base", "base")


def pack_image(work, files, name, *config):
    buildah, archive = ["buildah", "--storage-driver=vfs", f"--root={work}/images", f"--runroot={work}/run"], OUTPUT / f"{name}.tar"
    container = run(*buildah, "from", "scratch").strip()
    run(*buildah, "copy", "--quiet", container, files, "/")
    run(*buildah, "config", *config, container)
    archive.unlink(missing_ok=True)
    run(*buildah, "commit", "--quiet", "--format=docker", container, f"docker-archive:{archive}:localhost/{name}:1")
    return f"docker-archive:{archive}"


def build_sandbox_image(work):
    """Builds the image that keeps the namespaces of a pod alive."""
    (work / "sandbox").mkdir()
    shutil.copy(next((TARGET / "test-tools/busybox").glob("**/bin/busybox")), work / "sandbox")
    pack_image(work, work / "sandbox", "sandbox", "--entrypoint", json.dumps(["/busybox", "sleep", "1000000"]))


def check(folder, work):
    one = lambda pattern: next(folder.glob(pattern))
    run("sha256sum", "--check", "--strict", "SHA256SUMS", cwd=folder)
    run("tar", "--extract", "--strip-components=1", "--file", one("*.tar.xz"), "--directory", work)
    version = run(work / "bin/argosy", "version")
    notices = (work / "share/argosy/THIRD-PARTY-NOTICES.txt").read_text()
    components = {item["name"] for item in json.loads(one("*linux*.cdx.json").read_text())["components"]}
    for name in "russh", "aws-lc-sys", "tokio", "libsqlite3-sys":
        assert name in components and f"\n{name} " in notices, name
    assert "libunftp" not in components

    run("/usr/bin/python3", "-m", "venv", work / "venv")
    run(work / "venv/bin/pip", "install", "--quiet", "--no-index", one("*.whl"))
    assert run(work / "venv/bin/argosy", "version") == version
    assert zipfile.ZipFile(one("*windows*.zip")).read("argosy.exe").startswith(b"MZ")

    # This machine's RPM database is empty, so dependencies cannot be checked.
    run("unshare", "--mount", "bash", "-euc", """
        mkdir "$0/overlay" && mount -t tmpfs tmpfs "$0/overlay" && cd "$0/overlay" && mkdir upper scratch root
        mount -t overlay overlay -o lowerdir=/,upperdir=upper,workdir=scratch root && mount --rbind /dev root/dev && cp "$1" root/argosy.rpm
        chroot root bash -euc '
            export PATH=$PATH:/usr/sbin
            rpm --install --nodeps /argosy.rpm && argosy version && [ "$(stat -c "%U %a" /var/lib/argosy)" = "argosy 700" ]
            touch /var/lib/argosy/node.key && rpm --upgrade --nodeps --replacepkgs /argosy.rpm && rpm --verify --nodeps argosy
            rpm --erase --nodeps argosy && ls /var/lib/argosy/node.key && [ ! -e /usr/bin/argosy ]'
    """, work, one("*.rpm"))


def check_signatures(folder, work):
    run("gpg", "--verify", folder / "SHA256SUMS.asc", folder / "SHA256SUMS")
    (work / "key.asc").write_text(run("gpg", "--armor", "--export"))
    run("rpmkeys", "--dbpath", work / "rpm", "--import", work / "key.asc")
    assert "signatures OK" in run("rpmkeys", "--dbpath", work / "rpm", "--checksig", next(folder.glob("*.rpm")))


def release(name, *arguments):
    shutil.rmtree(OUTPUT / name, ignore_errors=True)
    run(REPOSITORY / "packaging/release", "--output", OUTPUT / name, *arguments)


OUTPUT.mkdir(exist_ok=True)
with tempfile.TemporaryDirectory() as work:
    work = Path(work)
    base = build_base_image(work)
    build_sandbox_image(work)
    if not (OUTPUT / "current/keep").exists():
        (work / "gnupg").mkdir(0o700)
        os.environ["GNUPGHOME"] = str(work / "gnupg")
        run("gpg", "--batch", "--passphrase", "", "--quick-generate-key", "release@example.org", "rsa3072")
        release("current", "--binary", BINARY, "--base-image", base, "--sign", "release@example.org")
        check_signatures(OUTPUT / "current", work)
        run("gpgconf", "--kill", "all")
    check(OUTPUT / "current", work)
    release("successor", "--binary", build_successor(), "--base-image", base, "--only", "deb,image,chart")
