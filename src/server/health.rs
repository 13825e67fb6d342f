//! Combines the state of the components into the node's report, its readiness and its metrics.

use std::collections::BTreeSet;

use argosy_events::metrics::Samples;
use argosy_model::catalog::{Kind, ObjectKey, View};
use argosy_model::health::{Finding, NodeFailure, Readiness};
use argosy_node::enforcement::EnforcementReport;
use argosy_node::jobs::scheduler::Capability;

use crate::components::Components;
use crate::{metrics, object_stores, ready};

impl Components {
    /// Returns the report that this node sends to other members.
    pub fn report(&self) -> EnforcementReport {
        let mut general = Vec::from_iter(self.clocks.skew_warning());
        general.extend(self.supervisor.failures());
        general.extend(ready::journal_problem(&self.node.journal));
        general.extend(self.replication.problems());
        general.extend(
            self.gate
                .admission()
                .reason()
                .map(|reason| format!("accepts no clients: {reason}")),
        );

        let mut advice = self.replica_problems.borrow().clone();
        advice.extend(general.into_iter().map(NodeFailure::general));

        let mut warnings = [
            self.provider_monitor.warnings(),
            self.scanners.warnings(),
            self.keyring.warnings(),
        ]
        .concat();
        warnings.extend(self.apply_failure.borrow().clone());
        warnings.extend(self.full_services());

        let (storages_revision, storages) = self.probes.reports();
        warnings.extend(storages.iter().filter_map(|(name, report)| {
            let endpoint = &report.object_store.as_ref().filter(|store| store.failed_over)?.endpoint;
            Some(format!(
                "storage {name} uses {endpoint}, because the node's own endpoint has failed"
            ))
        }));

        let sessions = self.registry.count();
        let gateways_revision = self.gateways.revision();
        let gateways = self.gateways.reports();

        let enforced = self.enforced.borrow();
        EnforcementReport {
            revision: enforced.revision.min(gateways_revision),
            gateways,
            failures: enforced.failures.clone(),
            listening: enforced.listening.clone(),
            advice,
            warnings,
            data_dirs: self.data_dirs.iter().map(|dir| dir.display().to_string()).collect(),
            storages,
            storages_revision: Some(storages_revision),
            outdated_uploads: self.vfs.outdated_uploads(),
            drained: self.drain.is_drained(),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            sessions,
            clock_offset_seconds: self.clocks.offset_millis() / 1000,
            runs_scripts: self.scanners.runs_scripts(),
            resources: *self.resources.borrow(),
        }
    }

    /// Describes each service that has recently refused a login at the limit that it still has.
    fn full_services(&self) -> Vec<String> {
        let mut warnings = Vec::new();
        for (name, service) in self.node.view().services.iter() {
            let limit = self.registry.session_limit(&service.spec);
            let refusals = self.registry.refusals().of(name);
            if refusals.is_some_and(|refusals| refusals.limit == limit && refusals.are_recent(self.node.clock.now())) {
                warnings.push(format!(
                    "service {name} has refused logins at its limit of {limit} sessions; raise it with \
                     `argosy service set {name} --max-sessions N`"
                ));
            }
        }
        warnings
    }

    /// Returns what this node tells the scheduler of jobs.
    pub fn job_capability(&self) -> Capability {
        let view = self.node.view();
        let refuses_jobs = self.drain.is_drained()
            || self.node.status().health.not_ready.is_some()
            || ready::journal_refusal(&view, &self.node.journal).is_some();

        Capability {
            refuses_jobs,
            unusable: self.unusable_objects(&view),
        }
    }

    /// Returns the objects with which a job is known to fail on this node.
    fn unusable_objects(&self, view: &View) -> BTreeSet<ObjectKey> {
        let mut objects = BTreeSet::new();
        for name in self.probes.unusable() {
            objects.insert(ObjectKey::new(Kind::Storage, &name));
        }
        for (name, _) in self.scanners.recent_failures() {
            objects.insert(ObjectKey::new(Kind::Scanner, &name));
        }
        if !self.scanners.runs_scripts() {
            objects.extend(view.scripts.keys().map(|name| ObjectKey::new(Kind::Script, name)));
        }
        objects
    }

    /// Returns the readiness of the node, regardless of a drain or a shutdown.
    pub fn readiness(&self) -> Readiness {
        let mut reasons = self.faults();
        reasons.extend(ready::service_faults(
            &self.node.view(),
            &self.enforced.borrow(),
            &self.node.name,
        ));
        reasons.extend(self.gate.admission().reason().map(str::to_owned));
        Readiness { reasons }
    }

    /// Returns why the node cannot serve clients, as far as that does not depend on its ports.
    pub fn faults(&self) -> Vec<String> {
        let node = &self.node;
        let status = node.status();
        let view = node.view();

        let mut reasons: Vec<_> = status.health.not_ready.into_iter().collect();
        reasons.extend(
            view.staleness_error(|| node.leader_contact_age())
                .map(|reason| reason.to_string()),
        );
        reasons.extend(self.supervisor.not_ready_reasons());
        reasons.extend(self.probes.not_ready_reasons(&view));
        // A site that is cut off cannot ask the others whether they do better, and they cannot do worse.
        if !status.quorum && self.probes.have_all_required_failed(&view) {
            reasons.push("this node has no quorum, and every required storage has failed on it".to_owned());
        }
        reasons.extend(ready::journal_refusal(&view, &node.journal));
        reasons
    }

    /// Returns the warnings that are the same on every node.
    pub fn warnings(&self) -> Vec<Finding> {
        let view = self.node.view();
        let now = self.node.clock.now();
        let certificates = argosy_certificates::expiry::warnings(&view, now);
        [
            certificates,
            self.reminders.warnings(),
            argosy_encryption::warnings(&view),
            self.backup_times.warnings(&view, now),
            argosy_backup::files::warnings(&view, now),
            object_stores::warnings(&self.node),
            object_stores::reserve_warnings(&view),
        ]
        .concat()
    }

    /// Registers the metrics that are read from the node's state at each scrape.
    pub fn register_metrics(&self) {
        let registry = &self.node.metrics;
        let this = self.clone();
        metrics::process::register(registry);
        self.drain.register_metrics(registry);
        self.transfers.register_metrics(registry);
        registry.on_scrape("node", move |samples| this.report_metrics(samples));
    }

    fn report_metrics(&self, samples: &mut Samples) {
        let view = self.node.view();
        let now = self.node.clock.now();
        let unhealthy = self.vfs.unhealthy_storages();

        metrics::build(samples);
        metrics::cluster(samples, &self.node.status());
        metrics::enforcement(samples, &self.enforced.borrow());
        metrics::ready(samples, self.readiness().reasons.is_empty());
        samples.gauge(
            "argosy_node_vote_only",
            "1 if every service is disabled on this node, so that it is never ready.",
            &[],
            ready::is_vote_only(&view, &self.node.name),
        );

        let sessions = self.registry.list();
        let sessions = sessions.iter().map(|session| (session.protocol(), &session.service));
        metrics::sessions(samples, &view, sessions);
        metrics::session_limits(samples, &view, &self.registry);

        metrics::storages(samples, view.storages.keys(), |name| unhealthy.contains(name));
        metrics::change_requests(samples, &view, now);
        samples.gauge(
            "argosy_name_intents",
            "Changes and renames that nodes of 0.1.0 have in progress. Later versions use `argosy_file_records` instead.",
            &[],
            view.operational.intents.running.len() as f64,
        );

        argosy_alerts::report_metrics(samples, &view);
        argosy_auth::lockout::leader::report_metrics(samples, &view, now);
        argosy_certificates::metrics::report_metrics(samples, &view);
        argosy_encryption::report_metrics(samples, &view);
        argosy_node::jobs::report_metrics(samples, &view);
        argosy_vfs::quota::background::report_metrics(samples, &view, &self.vfs);
        argosy_vfs::Vfs::report_records(samples, &view);
        argosy_vfs::removal::report_metrics(samples, &view);
        argosy_vfs::storages::moving::report_metrics(samples, &view);

        self.clocks.report_metrics(samples);
        self.gateways.report_metrics(samples);
        self.probes.report_metrics(samples);
        self.provider_monitor.report_metrics(samples, &view);
        self.backup_times.report_metrics(samples, &view, now);
        argosy_backup::files::report_metrics(samples, &view, now);
        self.reminders.report_metrics(samples, &view);
        self.handlers.report_metrics(samples, &view);
        self.scanners.report_metrics(samples, &view);
    }
}
