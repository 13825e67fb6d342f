//! The senders, who use OpenSSH's `sftp`, and the operator, who uses the CLI. Each request goes to any node.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use argosy_cluster::sim::{HarnessError, SimRng};
use rustix::process::{Pid, Signal, kill_process};

use super::ledger::{Habit, Progress, SentFile};
use super::{DELETED_PARTNER, OUR_ACCOUNT, PARTNERS, Scene, persist, random_node};
use crate::workload::clients::wait_for_exit;

/// Options of `sftp` with which a file that is to be cancelled takes four seconds.
const SLOW_UPLOAD: [&str; 4] = ["-l", "4000", "-R", "2"];

fn sleep_between(rng: &mut SimRng, shortest_millis: u64, longest_millis: u64) {
    let millis = shortest_millis + rng.below(longest_millis - shortest_millis);
    std::thread::sleep(Duration::from_millis(millis));
}

impl Scene<'_> {
    /// Sends one file after the other until `stop` is set.
    pub(super) fn send_files(&self, habit: Habit, rng: &mut SimRng, stop: &AtomicBool) {
        for partner in PARTNERS.into_iter().cycle() {
            sleep_between(rng, 200, 2_000);
            if stop.load(Ordering::Relaxed) {
                return;
            }

            let sent = self.ledger.add(partner, habit).and_then(|file| self.send(&file, rng));
            if let Err(error) = sent {
                println!("  a sender of {partner} with the habit {habit:?} gave up: {error}");
            }
        }
    }

    fn send(&self, file: &SentFile, rng: &mut SimRng) -> Result<(), HarnessError> {
        let name = file.name();
        let partner = file.partner;
        let put = |path: &str| format!("put {} {path}\n", self.ledger.local_path(file).display());
        let sftp = |rng: &mut SimRng, account: &str, batch: &str| self.clients.sftp(random_node(rng), account, batch);
        let acknowledge = || self.ledger.update(file, |file| file.upload = Progress::Acknowledged);

        let upload = put(&format!("inbox/{name}"));
        match file.habit {
            Habit::Send => persist(|| sftp(rng, partner, &upload))?,
            Habit::Repeat => {
                persist(|| sftp(rng, partner, &upload))?;
                acknowledge();
                sleep_between(rng, 0, 8_000);
                persist(|| sftp(rng, partner, &upload))?;
            }
            Habit::Cancel => {
                self.cancel(partner, &upload, rng)?;
                if rng.below(2) == 0 {
                    return Ok(());
                }
                sleep_between(rng, 0, 8_000);
                persist(|| sftp(rng, partner, &upload))?;
            }
            Habit::RenameLate => persist(|| {
                sftp(rng, partner, &put(&format!("inbox/{name}.part")))?;
                sleep_between(rng, 0, 8_000);
                sftp(rng, partner, &format!("rename inbox/{name}.part inbox/{name}\n"))
            })?,
            Habit::DeleteUnread => {
                persist(|| sftp(rng, OUR_ACCOUNT, &put(&format!("{partner}/outbox/{name}"))))?;
                acknowledge();
                persist(|| sftp(rng, partner, &format!("ls outbox/{name}\n")))?;

                self.ledger.update(file, |file| file.deletion = Progress::Requested);
                sftp(rng, partner, &format!("rm outbox/{name}\n"))?;
                self.ledger.update(file, |file| file.deletion = Progress::Acknowledged);
            }
        }

        acknowledge();
        Ok(())
    }

    /// Starts `upload`, and presses Ctrl-C. The client then closes the file as if it were complete.
    fn cancel(&self, partner: &str, upload: &str, rng: &mut SimRng) -> Result<(), HarnessError> {
        let client = self
            .clients
            .spawn_sftp(random_node(rng), partner, upload, &SLOW_UPLOAD)?;
        sleep_between(rng, 1_500, 3_000);
        kill_process(Pid::from_child(&client), Signal::INT).map_err(HarnessError::new)?;

        // Any outcome is possible, and none is acknowledged.
        let _ = wait_for_exit(client);
        Ok(())
    }

    /// Resends and restores files until `stop` is set. Each is requested once, because a second request is a second wish.
    pub(super) fn operate(&self, rng: &mut SimRng, stop: &AtomicBool) {
        for is_restore in [true, false].into_iter().cycle() {
            sleep_between(rng, 2_000, 6_000);
            if stop.load(Ordering::Relaxed) {
                return;
            }

            // Every second deleted file stays in the archive.
            let mut files = self.ledger.files();
            files.retain(|file| match file.habit {
                _ if file.remedy != Progress::NotRequested => false,
                Habit::DeleteUnread => is_restore && file.deletion == Progress::Acknowledged && rng.below(2) == 0,
                _ => !is_restore && file.upload == Progress::Acknowledged,
            });
            if files.is_empty() {
                continue;
            }

            let file = &files[rng.below(files.len() as u64) as usize];
            let node = random_node(rng);
            let Some(command) = self.remedy_for(file, node) else {
                continue;
            };

            self.ledger.update(file, |file| file.remedy = Progress::Requested);
            if self.command(node, &command).is_ok() {
                self.ledger.update(file, |file| file.remedy = Progress::Acknowledged);
            }
        }
    }

    /// Returns the command that restores `file` or sends it again, if `node` shows it as deleted or delivered.
    fn remedy_for(&self, file: &SentFile, node: usize) -> Option<String> {
        let name = file.name();
        if file.habit == Habit::DeleteUnread {
            return Some(format!("file restore files:/partners/{}/outbox/{name}", file.partner));
        }

        let list = format!("file list --state delivered --name {name}");
        let delivered = self.command(node, &list).ok()?;
        Some(format!("file resend {}", delivered["files"][0]["id"].as_str()?))
    }

    /// Deletes a partner through `node`, notices the mistake, and undoes it.
    pub(super) fn delete_partner_and_undo(&self, node: usize) -> Result<(), HarnessError> {
        let exists = || {
            let partners = persist(|| self.command(node, "partner list"))?;
            let mut partners = partners.as_array().into_iter().flatten();
            Ok::<_, HarnessError>(partners.any(|partner| partner["name"] == DELETED_PARTNER))
        };

        // Both commands also fail if they have taken effect, and a node has not confirmed that.
        persist(
            || match self.command(node, &format!("partner delete {DELETED_PARTNER} --yes")) {
                Err(error) if exists()? => Err(error),
                _ => Ok(()),
            },
        )?;
        std::thread::sleep(Duration::from_secs(3));

        let history = persist(|| self.command(node, "history --kind partner"))?;
        let revision = history[0]["revision"].as_u64();
        let revision = revision.ok_or("the history lacks the deletion")?;

        let undo = format!("history undo {revision} --revive partner/{DELETED_PARTNER} --yes");
        persist(|| match self.command(node, &undo) {
            Err(error) if !exists()? => Err(error),
            _ => Ok(()),
        })
    }
}
