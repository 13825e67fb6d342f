//! What the text fields of the log, the metrics and the status hold.
//!
//! A field that is not listed is [`Class::Text`], so a new field is safe by default. A field with the name of an existing
//! object needs no entry, because the filter knows those names.

/// What a text field holds, whatever its value.
#[derive(Debug, Clone, Copy)]
pub(super) enum Class {
    /// One of the program's own constants, a version, a duration or a time. It is always kept.
    Code,
    /// A name, a path or an address. It is kept unless the bundle is anonymized.
    Identifier,
    /// Anything, such as an error. It is masked.
    Text,
}

/// Returns the class of a field.
pub(super) type Classify = fn(&str) -> Class;

/// Classifies the fields of Argosy's own log records. A field of a span is written `SPAN.FIELD`.
pub(super) fn own_log(field: &str) -> Class {
    match field {
        // `tests/tidy.rs` checks that every message is a string literal.
        "message" | "panic_location" => Class::Code,
        "algorithm" | "downtime" | "expires_at" | "kind" | "not_after" | "version" | "worker" | "worker.name" => {
            Class::Code
        }
        "address" | "client" | "connection.peer" | "from" | "peer" | "to" => Class::Identifier,
        "dir" | "file" | "folder" | "job" | "job.job" | "path" | "root" => Class::Identifier,
        _ => Class::Text,
    }
}

/// Classifies the fields of a library's log records. Libraries also format values into the message.
pub(super) fn library_log(_field: &str) -> Class {
    Class::Text
}

/// Classifies the labels of metrics.
pub(super) fn metric_label(label: &str) -> Class {
    match label {
        "action" | "cause" | "direction" | "kind" | "le" | "method" | "operation" | "outcome" | "protocol"
        | "reason" | "result" | "state" | "target" | "verdict" | "version" | "worker" => Class::Code,
        "name" => Class::Identifier,
        _ => Class::Text,
    }
}

/// Classifies the fields of the cluster's status by their paths.
pub(super) fn status(path: &str) -> Class {
    match path {
        "role" | "version" | "gateways.version" | "nodes.version" | "nodes.storages.state" => Class::Code,
        "workers.kind" | "workers.name" | "workers.state" => Class::Code,
        "findings.subject" | "nodes.failures.subject" => Class::Identifier,
        "gateways.address" | "nodes.peer_address" | "nodes.services.address" => Class::Identifier,
        _ => Class::Text,
    }
}

/// Classifies the fields of the doctor's report by their paths.
pub(super) fn doctor(path: &str) -> Class {
    match path {
        "checks.description" | "checks.name" | "findings.check" | "findings.subject.field" => Class::Code,
        _ => Class::Text,
    }
}

/// Classifies the fields of [`NodePart::configuration`](super::NodePart::configuration), which has no secrets.
pub(super) fn node_configuration(field: &str) -> Class {
    match field {
        "drain_timeout" | "log_format" | "shutdown_delay" => Class::Code,
        _ => Class::Identifier,
    }
}

/// Classifies the fields of [`NodePart::state`](super::NodePart::state).
pub(super) fn node_state(field: &str) -> Class {
    match field {
        "role" => Class::Code,
        _ => Class::Text,
    }
}
