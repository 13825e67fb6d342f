//! The shipped alert rules and dashboard, against the documentation and against a real Prometheus.

use std::collections::BTreeSet;
use std::time::Duration;

use regex::Regex;
use serde_json::{Value, json};

use crate::support::cluster::{ADMIN_PORT, collect_values};
use crate::support::process::{self, Process};
use crate::support::{Account, Cluster, Login, concurrent_guard, eventually, repository_root};

const RULES: &str = "packaging/prometheus/alerts.yml";
const RULE_TESTS: &str = "packaging/prometheus/alerts.test.yml";
const DASHBOARD: &str = "packaging/grafana/argosy.json";
/// Time for Prometheus to start, or to notice a fault and wait out the shortened `for`.
const ALERT_TIMEOUT: Duration = Duration::from_secs(60);

fn read(path: &str) -> String {
    std::fs::read_to_string(repository_root().join(path)).unwrap()
}

#[test]
fn rules_and_dashboard_use_existing_metrics() {
    let reference = read("docs/reference/metrics.md");
    let metric = Regex::new("(?:argosy|process)_[a-z_]+").unwrap();
    let text = read(RULES) + &read(DASHBOARD);
    let names: BTreeSet<_> = metric.find_iter(&text).map(|name| name.as_str()).collect();
    assert!(names.contains("argosy_raft_has_leader"));
    for name in names {
        let row = match name.strip_suffix("_bucket") {
            Some(histogram) => format!("| `{histogram}` | histogram |"),
            None => format!("| `{name}` |"),
        };
        assert!(reference.contains(&row), "{name} is not in the metrics reference");
    }
}

#[test]
fn every_alert_has_a_runbook_and_a_test() {
    let rules: Value = serde_saphyr::from_str(&read(RULES)).unwrap();
    let groups = rules["groups"].as_array().unwrap().iter();
    let page = "docs/operations/runbooks.md";
    let tests = read(RULE_TESTS);
    let mut alerts = Vec::new();
    for rule in groups.flat_map(|group| group["rules"].as_array().unwrap()) {
        let name = rule["alert"].as_str().unwrap();
        assert_eq!(
            rule["annotations"]["runbook"],
            format!("{page}#{}", name.to_lowercase())
        );
        assert!(tests.contains(&format!("alertname: {name}\n")), "{name} has no test");
        alerts.push(name);
    }
    let runbooks = read(page);
    let headings: Vec<_> = runbooks.lines().filter_map(|line| line.strip_prefix("## ")).collect();
    assert_eq!(headings, alerts);
}

#[test]
#[ignore = "full: needs Prometheus"]
fn rules_pass_their_promtool_tests() {
    let mut command = process::command("promtool");
    command.args(["test", "rules"]).arg(repository_root().join(RULE_TESTS));
    process::run(command, b"").assert_ok();
}

/// A Prometheus server that scrapes a cluster.
struct Prometheus {
    address: String,
    _process: Process,
}

impl Prometheus {
    /// Starts the server with the shipped rules, in which only the `for` durations are shortened.
    fn start(cluster: &Cluster) -> Self {
        let rules = read(RULES);
        let rules = Regex::new("(?m)^( +for:) .*$").unwrap().replace_all(&rules, "$1 3s");
        std::fs::write(cluster.path("alerts.yml"), rules.as_bytes()).unwrap();
        let targets: Vec<_> = cluster.nodes.iter().map(|node| node.socket_addr(ADMIN_PORT)).collect();
        let config = json!({
            "global": {"scrape_interval": "1s", "evaluation_interval": "1s"},
            "rule_files": ["alerts.yml"],
            "scrape_configs": [{
                "job_name": "argosy",
                "scheme": "https",
                "tls_config": {"ca_file": cluster.nodes[0].data_dir.join("cluster/ca.crt")},
                "static_configs": [{"targets": targets}],
            }],
        });
        std::fs::write(cluster.path("prometheus.yml"), config.to_string()).unwrap();
        let address = cluster.nodes[0].socket_addr(7490).to_string();
        let mut command = process::command("prometheus");
        command
            .args([
                "--config.file=prometheus.yml",
                "--storage.tsdb.path=tsdb",
                "--web.listen-address",
                &address,
            ])
            .current_dir(cluster.path(""));
        Self {
            address,
            _process: Process::start("prometheus", command, &cluster.path("prometheus.log")),
        }
    }

    /// Returns the labels of each series in the result of `query`.
    fn query(&self, query: &str) -> Result<Vec<Value>, String> {
        let mut command = process::command("curl");
        command.args(["-sS", "--data-urlencode", &format!("query={query}")]);
        command.arg(format!("http://{}/api/v1/query", self.address));
        let output = process::run(command, b"");
        let response: Value = serde_json::from_str(&output.stdout).unwrap_or_default();
        let series = response["data"]["result"].as_array().ok_or_else(|| output.combined())?;
        Ok(series.iter().map(|series| series["metric"].clone()).collect())
    }

    /// Waits until `query` has a result.
    #[track_caller]
    fn await_result(&self, query: &str) {
        eventually(query, ALERT_TIMEOUT, || {
            self.query(query)?.pop().ok_or_else(|| "no result".to_owned())
        });
    }

    /// Waits until exactly the `expected` alerts are firing and no other is pending. An alert about one node is written
    /// `NAME@NODE`.
    #[track_caller]
    fn await_alerts(&self, cluster: &Cluster, expected: &[&str]) {
        let describe = |labels: &Value| {
            let mut nodes = cluster.nodes.iter();
            let node = nodes.find(|node| labels["instance"] == node.socket_addr(ADMIN_PORT).to_string());
            let node = node.map(|node| format!("@{}", node.name)).unwrap_or_default();
            let pending = if labels["alertstate"] == "firing" {
                ""
            } else {
                " (pending)"
            };
            format!("{}{node}{pending}", labels["alertname"].as_str().unwrap())
        };
        eventually(&format!("the alerts {expected:?}"), ALERT_TIMEOUT, || {
            let mut found: Vec<_> = self.query("ALERTS")?.iter().map(describe).collect();
            found.sort();
            (found == expected).then_some(()).ok_or_else(|| format!("{found:?}"))
        });
    }
}

#[test]
#[ignore = "full: needs Prometheus and waits 60 s"]
fn prometheus_raises_the_right_alert_for_each_fault() {
    let _guard = concurrent_guard();
    let cluster = Cluster::start(3);
    let prometheus = Prometheus::start(&cluster);
    let login = Login::new(&cluster, &Account::create(&cluster), 0);
    login.sftp("put /etc/hostname /a\nls /\n-rm /missing").assert_ok();
    prometheus.await_result("count(count_over_time(argosy_ready[1m]) >= 5) == 3");
    prometheus.await_alerts(&cluster, &[]);

    let certificate = json!({"self_signed": {"names": ["soon.example"], "valid_for": "5d"}});
    cluster
        .api(0)
        .put("/api/v1/certificates/soon", &certificate)
        .assert_ok();
    prometheus.await_alerts(&cluster, &["ArgosyCertificateExpiring"]);

    let dashboard: Value = serde_json::from_str(&read(DASHBOARD)).unwrap();
    let mut queries = Vec::new();
    collect_values(&dashboard, "expr", &mut queries);
    assert!(!queries.is_empty());
    for query in queries {
        let query = query
            .as_str()
            .unwrap()
            .replace("$job", "argosy")
            .replace("$instance", ".*");
        let query = query.replace("$__rate_interval", "1m");
        // This cluster has no jobs, rejects no connections and does not use Garage.
        let may_be_empty = ["argosy_backup_", "argosy_job_", "argosy_listener_rejected_", "garage"];
        if may_be_empty.iter().any(|prefix| query.contains(prefix)) {
            prometheus.query(&query).unwrap();
        } else {
            prometheus.await_result(&query);
        }
    }
    cluster.api(0).delete("/api/v1/certificates/soon").assert_ok();

    std::fs::rename(cluster.path("files"), cluster.path("gone")).unwrap();
    let failed = [
        "ArgosyStorageFailed@n1",
        "ArgosyStorageFailed@n2",
        "ArgosyStorageFailed@n3",
    ];
    prometheus.await_alerts(&cluster, &failed);
    std::fs::rename(cluster.path("gone"), cluster.path("files")).unwrap();

    cluster.nodes[2].kill();
    prometheus.await_alerts(&cluster, &["ArgosyNoFailureTolerance", "ArgosyNodeDown@n3"]);
    cluster.nodes[1].kill();
    prometheus.await_alerts(&cluster, &["ArgosyNoQuorum", "ArgosyNodeDown@n2", "ArgosyNodeDown@n3"]);
}
