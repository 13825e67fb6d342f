//! The checks of the members, their machines and the links between them.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use argosy_api::status::GatewayState;
use argosy_audit::forecast::Forecast;
use argosy_model::catalog::Kind;
use argosy_model::health::DiskSpace;
use argosy_util::text::{format_size, plural};

use super::measurements::Disk;
use super::{Facts, Findings, is_public};

/// The longest round trip that the cluster supports.
const MAX_ROUND_TRIP: Duration = Duration::from_millis(300);
/// Below the difference at which a node stops using its own clock.
const MAX_CLOCK_DIFFERENCE: Duration = Duration::from_secs(1);
/// Every change waits for a sync on a majority of the voters.
const MAX_SYNC_TIME: Duration = Duration::from_millis(100);
/// Twice the space below which a leader rejects changes.
const MIN_FREE_BYTES: u64 = 128 << 20;
/// Enough free space on a disk of any size.
const AMPLE_FREE_BYTES: u64 = 5 << 30;

pub(super) fn nodes(facts: &Facts, found: &mut Findings) {
    for node in &facts.status.nodes {
        let name = node.member.name.as_str();
        let measured = facts.measurements.get(name);
        if let Some(reason) = &node.unreachable {
            let fix = format!(
                "{}; see docs/operations/nodes.md",
                argosy_api::status::NodeStatus::UNREACHABLE_FIX
            );
            found.error(Some(name), &format!("the node is unreachable: {reason}"), &fix);
        } else if measured.is_none() {
            found.error(
                Some(name),
                "the node has returned no measurements",
                "check its load and its log",
            );
        }
        if node.drained == Some(true) {
            let fix = format!("run `argosy node undrain {name}` when its maintenance is finished");
            found.warn(Some(name), "the node is drained", &fix);
        }
        if measured.is_some_and(|measured| measured.is_root) {
            let fix = "run it as a dedicated user, as the packaged systemd unit does; see docs/installation.md";
            found.warn(Some(name), "the node runs as root", fix);
        }
        if measured.is_some_and(|measured| measured.is_portable) {
            let summary = "the node is a build for macOS, which is only for evaluation and development";
            found.warn(Some(name), summary, "use Linux in production; see docs/installation.md");
        }
    }
}

pub(super) fn voters(facts: &Facts, found: &mut Findings) {
    let status = &facts.status;
    if !status.quorum {
        let summary = "there is no quorum, so the configuration cannot be changed and this node's copy may be stale";
        found.error(
            None,
            summary,
            "start or reconnect the missing voters; see docs/operations/quorum-loss.md",
        );
    } else if status.voters < 3 {
        let summary = format!(
            "with {}, the cluster tolerates no failure",
            plural(status.voters as u64, "voter")
        );
        found.warn(
            None,
            &summary,
            "add nodes until there are three voters; see docs/operations/nodes.md",
        );
    } else if status.failure_tolerance == 0 {
        found.warn(
            None,
            "the quorum is lost if one more voter fails",
            "repair or replace the unreachable voters",
        );
    }
}

pub(super) fn sites(facts: &Facts, found: &mut Findings) {
    let voters = facts.status.voters;
    if voters < 2 {
        return;
    }

    let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
    for node in facts.status.nodes.iter().filter(|node| node.member.voter) {
        let name = node.member.name.as_str();
        let Some(measured) = facts.measurements.get(name) else {
            found.is_incomplete = true;
            continue;
        };
        if let Some(site) = measured.site.as_deref() {
            *counts.entry(site).or_default() += 1;
        } else {
            let fix = "set `site` in its argosy.toml and restart it, or set `argosy_site` and run the upgrade playbook";
            found.warn(Some(name), "the node has no site", fix);
        }
    }

    for (site, count) in counts {
        if 2 * count >= voters {
            let summary = format!("site `{site}` has {count} of the {voters} voters, so there is no quorum without it");
            found.warn(
                None,
                &summary,
                "spread the voters over three sites; see docs/operations/datacenters.md",
            );
        }
    }
}

pub(super) fn network(facts: &Facts, found: &mut Findings) {
    let nodes = facts.measured(found);
    for (name, measured) in nodes {
        for (peer, other) in nodes.iter().filter(|(peer, _)| *peer != name) {
            let Some(link) = measured.links.get(peer) else {
                let fix = format!("allow connections from {name} to the peer port of {peer}");
                found.error(Some(name), &format!("the node cannot reach {peer}"), &fix);
                continue;
            };
            let reverse = other.links.get(name).unwrap_or(link);
            let round_trip = link.round_trip.min(reverse.round_trip);
            if name < peer && round_trip > MAX_ROUND_TRIP {
                let summary = format!("a round trip to {peer} takes {} ms", round_trip.as_millis());
                let fix = "check the link and the load of both nodes, or choose sites that are closer together";
                found.warn(Some(name), &summary, fix);
            }
        }
    }
}

pub(super) fn clocks(facts: &Facts, found: &mut Findings) {
    for (name, measured) in facts.measured(found) {
        found.is_incomplete |= measured.links.len() + 1 < facts.status.nodes.len();
        let differences = measured.links.values().map(|link| link.clock_difference);
        let large = Vec::from_iter(differences.filter(|difference| *difference > MAX_CLOCK_DIFFERENCE));
        if 2 * large.len() > measured.links.len() {
            let summary = format!(
                "the clock differs from those of other nodes by {:.1} s",
                large[0].as_secs_f64()
            );
            found.error(
                Some(name),
                &summary,
                "run NTP on every machine, and check it with `timedatectl`",
            );
        }
    }
}

pub(super) fn versions(facts: &Facts, found: &mut Findings) {
    let own = &facts.status.version;
    let comparison = format!("but {} runs {own}", facts.status.node.name);
    let fix = "finish the upgrade; see docs/operations/upgrades.md";

    for (name, report) in facts.reports(found) {
        if report.version != *own {
            found.warn(
                Some(name),
                &format!("the node runs {}, {comparison}", report.version),
                fix,
            );
        }
    }

    for gateway in &facts.status.gateways {
        found.is_incomplete |= gateway.state == GatewayState::Unreachable;
        if let Some(version) = &gateway.version
            && version != own
        {
            found
                .warn(
                    None,
                    &format!("gateway {} runs {version}, {comparison}", gateway.name),
                    fix,
                )
                .about(Kind::Gateway, gateway.name.as_str());
        }
    }
}

pub(super) fn disk_space(facts: &Facts, found: &mut Findings) {
    for (name, report) in facts.reports(found) {
        let DiskSpace { free, total } = report.resources.disk;
        let summary = format!(
            "the disk of the data directory has {} of {} free",
            format_size(free),
            format_size(total)
        );
        let fix = "enlarge the disk, or limit the audit log with `argosy settings set --audit-max-size SIZE`";
        if total == 0 {
            found.is_incomplete = true;
        } else if free < MIN_FREE_BYTES {
            found.error(Some(name), &summary, fix).about_setting("audit.max_size");
        } else if free < AMPLE_FREE_BYTES.min(total / 10) {
            found.warn(Some(name), &summary, fix).about_setting("audit.max_size");
        }
    }
}

/// Compares `audit.max_age` with the history that fits on the node that has the least room.
pub(super) fn audit_log(facts: &Facts, found: &mut Findings) {
    let settings = facts.view.audit_settings();
    let max_size = settings.max_size.0;
    let days_of = |forecast: &Forecast| max_size.min(forecast.disk_limit) / forecast.daily_bytes.max(1);

    let measured = facts.measured(found).iter();
    let forecasts = measured.filter_map(|(name, measured)| Some((name.as_str(), measured.audit_log?)));
    let Some((name, forecast)) = forecasts.min_by_key(|(_, forecast)| days_of(forecast)) else {
        found.note = Some("a forecast needs a day of events".to_owned());
        return;
    };

    let days = days_of(&forecast);
    let outlook = format!(
        "at the present rate of {} a day, the audit log holds {}",
        format_size(forecast.daily_bytes),
        plural(days, "day")
    );
    let wanted_days = settings.max_age.0.as_secs() / (24 * 3600);
    if days >= wanted_days {
        found.note = Some(outlook);
        return;
    }

    let summary = format!("{outlook}, but `audit.max_age` is {}", plural(wanted_days, "day"));
    let needed = forecast.daily_bytes.saturating_mul(wanted_days);
    let gibibytes = needed.div_ceil(1 << 30);
    let mut steps = Vec::new();
    if forecast.disk_limit < needed {
        steps.push(format!(
            "make room for {gibibytes} GiB on the disk of the data directory"
        ));
    }
    if max_size < needed {
        steps.push(format!("run `argosy settings set --audit-max-size {gibibytes}GiB`"));
    }

    let fix = format!("{}, or lower `audit.max_age`", steps.join(" and "));
    found.warn(Some(name), &summary, &fix).about_setting("audit.max_size");
}

pub(super) fn disk_sync(facts: &Facts, found: &mut Findings) {
    let fix = "put the data directory on a local SSD that holds no uploaded files";
    for (name, measured) in facts.measured(found) {
        match &measured.disk {
            Disk::Failed(reason) => {
                let summary = format!("a file in the data directory cannot be written and synced: {reason}");
                found.error(
                    Some(name),
                    &summary,
                    "check the disk, its free space and the kernel's log",
                );
            }
            Disk::Synced { is_local: false, .. } => {
                found.warn(
                    Some(name),
                    "the data directory is on a network or FUSE file system",
                    fix,
                );
            }
            Disk::Synced { time, .. } if *time > MAX_SYNC_TIME => {
                let summary = format!("an fsync in the data directory takes {} ms", time.as_millis());
                found.warn(Some(name), &summary, fix);
            }
            Disk::Synced { .. } => {}
        }
    }
}

pub(super) fn ports(facts: &Facts, found: &mut Findings) {
    for (name, measured) in facts.measured(found) {
        let ports = [
            ("peer", "peer_listen", measured.peer_listen),
            ("admin", "admin_address", measured.admin_listen),
        ];
        for (purpose, key, listen) in ports {
            let mut addresses: Vec<IpAddr> = vec![listen.ip()];
            if listen.ip().is_unspecified() {
                addresses.clone_from(&measured.own_addresses);
                addresses.retain(|address| listen.is_ipv6() || address.is_ipv4());
            }

            if let Some(address) = addresses.into_iter().find(|address| is_public(*address)) {
                let summary = format!(
                    "the {purpose} port {} listens on the public address {address}",
                    listen.port()
                );
                let fix = format!(
                    "set `{key}` to a private address, or restrict the port with a firewall and skip this check"
                );
                found.warn(Some(name), &summary, &fix);
            }
        }
    }
}
