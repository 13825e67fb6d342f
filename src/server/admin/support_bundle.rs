//! This node's part of a support bundle.

use argosy_admin::routes::support_bundle::{NODE_PART, NodePart};
use argosy_model::units::TimeSpan;
use argosy_node::peers::PeerRouter;
use serde_json::{Value, json};

use crate::components::Components;
use crate::config::{LogFormat, NodeConfig};

/// Maximum length of the metrics, so that the part fits into a response between members.
const MAX_METRICS_CHARS: usize = 4 << 20;

/// Serves [`NODE_PART`].
pub fn add_route(router: &mut PeerRouter, cx: &Components, config: &NodeConfig) {
    let state = (cx.clone(), describe(config));
    router.add(NODE_PART, &state, |(cx, configuration), _, ()| async move {
        Ok(collect(&cx, configuration))
    });
}

fn collect(cx: &Components, configuration: Value) -> NodePart {
    let status = cx.node.status();
    let kernel = rustix::system::uname();
    NodePart {
        version: env!("CARGO_PKG_VERSION").to_owned(),
        system: format!(
            "Linux {} {}",
            kernel.release().to_string_lossy(),
            std::env::consts::ARCH
        ),
        configuration,
        state: json!({
            "role": status.role,
            "leader": status.leader.map(|leader| leader.0),
            "term": status.term,
            "quorum": status.quorum,
            "committed": status.committed,
            "applied": status.applied,
            "last_log": status.last_log,
            "state_hash": status.state_hash,
            "not_ready": cx.readiness().reasons,
        }),
        metrics: argosy_util::text::truncate(&cx.node.metrics.render(), MAX_METRICS_CHARS),
        log: crate::recent_log::records(),
    }
}

/// Lists the settings in effect. The file itself is not used, because its comments can contain anything.
fn describe(config: &NodeConfig) -> Value {
    let script_folders: Vec<_> = config
        .script_folders
        .iter()
        .map(|folder| folder.to_string_lossy())
        .collect();
    let log_format = match config.log_format {
        LogFormat::Text => "text",
        LogFormat::Json => "json",
    };
    json!({
        "name": config.name,
        "site": config.site,
        "data_dir": config.data_dir.to_string_lossy(),
        "peer_address": config.peer_address.to_string(),
        "peer_listen": config.peer_listen,
        "service_address": config.service_address,
        "admin_address": config.admin_address,
        "health_address": config.health_address,
        "admin_names": config.admin_names,
        "admin_proxy_networks": config.admin_proxy_networks,
        "log_format": log_format,
        "log_filter": config.log_filter,
        "passphrase_file_set": config.passphrase_file.is_some(),
        "output_dir": config.output_dir().display().to_string(),
        "enable_scripts": config.enable_scripts,
        "script_folders": script_folders,
        "shutdown_delay": config.shutdown_delay.map(TimeSpan),
        "drain_timeout": TimeSpan(config.drain_timeout),
    })
}
