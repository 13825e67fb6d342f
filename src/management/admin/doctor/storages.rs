//! The checks of the storages.

use std::time::Duration;

use argosy_model::catalog::{Durability, Kind, Object, Storage, StorageBackend};
use argosy_util::text::format_size;

use super::measurements::is_measured;
use super::status::{self, Topic};
use super::{Facts, Findings};

/// Allows for a few round trips between distant sites.
const MAX_WRITE_TIME: Duration = Duration::from_secs(1);

/// Returns the folders and buckets to which the nodes write.
fn writable(facts: &Facts) -> Vec<&Object<Storage>> {
    let mut storages = Vec::from_iter(facts.view.storages.values().map(|storage| &**storage));
    storages
        .retain(|storage| is_measured(&storage.spec) && !facts.view.is_partner_disabled(storage.spec.partner.as_ref()));
    storages
}

pub(super) fn storages(facts: &Facts, found: &mut Findings) {
    for node in &facts.status.nodes {
        for (name, probe) in &node.storages {
            found.is_incomplete |= matches!(probe.state.as_str(), "pending" | "unknown");
            if !status::has_fault(probe) {
                continue;
            }

            let summary = format!(
                "storage `{name}` is {}: {}",
                probe.state,
                probe.reason.as_deref().unwrap_or_default()
            );
            let fix = format!("repair it, and run `argosy storage test {name}` on that node");
            let is_required = facts
                .view
                .storages
                .get(name)
                .is_some_and(|storage| storage.spec.required);
            if probe.remote && !is_required {
                found
                    .warn(Some(&node.member.name), &summary, &fix)
                    .about(Kind::Storage, name.as_str());
            } else {
                found
                    .error(Some(&node.member.name), &summary, &fix)
                    .about(Kind::Storage, name.as_str());
            }
        }
    }

    for storage in facts.view.storages.values() {
        if storage.spec.sftp().is_some_and(|sftp| sftp.legacy_algorithms) {
            let name = &storage.name;
            let summary = format!("storage `{name}` allows SSH algorithms with SHA-1 or CBC");
            let fix = format!("once its server is upgraded, run `argosy storage set {name} --legacy-algorithms false`");
            found
                .warn(None, &summary, &fix)
                .about_field(Kind::Storage, name.as_str(), "legacy_algorithms");
        }
    }

    let storages = writable(facts);
    for storage in &storages {
        if storage
            .spec
            .posix()
            .is_some_and(|folder| folder.durability == Durability::Relaxed)
        {
            let name = &storage.name;
            let summary = format!("storage `{name}` can lose acknowledged uploads in a power failure");
            found
                .warn(
                    None,
                    &summary,
                    &format!("run `argosy storage set {name} --durability strict`"),
                )
                .about_field(Kind::Storage, name.as_str(), "durability");
        }
    }

    if storages.iter().any(|storage| storage.spec.posix().is_none()) {
        let buffers = facts.view.settings().object_store_memory.0;
        for (name, report) in facts.reports(found) {
            if (1..buffers).contains(&report.resources.total_memory) {
                let summary = format!(
                    "object stores may use {}, which exceeds the machine's memory",
                    format_size(buffers)
                );
                found
                    .warn(
                        Some(name),
                        &summary,
                        "add memory, or run `argosy settings set --object-store-memory SIZE`",
                    )
                    .about_setting("object_store_memory");
            }
        }
    }

    status::adopt(
        facts,
        found,
        Topic::Storages,
        "follow the message; see docs/concepts/storage.md",
    );

    let fix = "restore the files before you resume the jobs; see docs/operations/backup.md";
    status::adopt(facts, found, Topic::MissingFiles, fix);
}

pub(super) fn file_backups(facts: &Facts, found: &mut Findings) {
    let view = &facts.view;
    for Object { name, spec, .. } in writable(facts) {
        let mut schedules = view.backup_schedules.values();
        let is_for_backups =
            spec.restricted && schedules.any(|schedule| schedule.spec.storage.as_str() == name.as_str());
        let record = view.operational.storage_files.get(name);
        let has_backup = record.is_some_and(|files| files.backup.is_some());

        if !spec.is_remote() && !is_for_backups && !has_backup {
            let fix = format!(
                "set `argosy_file_backup_repository` and run the install playbook, or end your own or your provider's backup with \
                 `argosy storage record-backup {name} --interval 1d`; see docs/operations/backup.md"
            );
            found
                .warn(
                    None,
                    &format!("storage `{name}` has no known backup of its files"),
                    &fix,
                )
                .about(Kind::Storage, name.as_str());
        }
    }

    let fix = "correct the error in `journalctl --unit argosy-file-backup` or in your own backup, and run it again; \
               see docs/operations/backup.md";
    status::adopt(facts, found, Topic::FileBackups, fix);
}

pub(super) fn space(facts: &Facts, found: &mut Findings) {
    for Object { name, spec, .. } in writable(facts) {
        let reserve = match &spec.backend {
            StorageBackend::Posix(folder) => folder.reserve.0,
            // The status reports Garage without a token or a reserve.
            StorageBackend::S3(bucket) if bucket.garage.admin_token.is_some() && bucket.reserve.0 > 0 => {
                bucket.reserve.0
            }
            _ => continue,
        };

        if reserve == 0 {
            let summary = format!("storage `{name}` has no reserve, so uploads can fill its disk");
            found
                .warn(
                    None,
                    &summary,
                    &format!("run `argosy storage set {name} --reserve 1GiB`"),
                )
                .about_field(Kind::Storage, name.as_str(), "reserve");
            continue;
        }

        // The nodes share the storage, so one answer is enough.
        let answers = facts
            .measurements
            .values()
            .filter_map(|node| node.storages.get(name)?.free);
        let Some(free) = answers.min() else {
            found.is_incomplete = true;
            continue;
        };

        if free < reserve.saturating_add(reserve / 2) {
            let summary = format!(
                "storage `{name}` has {} free, and its reserve is {}",
                format_size(free),
                format_size(reserve)
            );
            found
                .warn(
                    None,
                    &summary,
                    "add space, or delete old files; see docs/how-to/retention.md",
                )
                .about(Kind::Storage, name.as_str());
        }
    }
}

pub(super) fn latency(facts: &Facts, found: &mut Findings) {
    for Object { name, .. } in writable(facts) {
        for (node, measured) in facts.measured(found) {
            let Some(time) = measured.storages.get(name).and_then(|sample| sample.write_time) else {
                found.is_incomplete = true;
                continue;
            };
            if time > MAX_WRITE_TIME {
                let summary = format!(
                    "writing a small file to storage `{name}` takes at least {} ms",
                    time.as_millis()
                );
                found
                    .warn(
                        Some(node),
                        &summary,
                        "check the load and the disks of the storage, and the network to it",
                    )
                    .about(Kind::Storage, name.as_str());
            }
        }
    }
}
