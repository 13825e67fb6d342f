//! Validates the OpenAPI documents, generates clients from them, and runs the examples of the book with those.

use std::fs;
use std::process::Command;
use std::time::Duration;

use serde_json::json;

use crate::support::cluster::{ADMIN_PORT, argosy};
use crate::support::process::{self, Process};
use crate::support::{Account, Cluster, concurrent_guard, eventually, repository_root, target_dir};

const TIMEOUT: Duration = Duration::from_secs(600);

/// A node, and a folder with its CA and the documents of its APIs.
struct Project {
    cluster: Cluster,
    /// The URL below which the file API and the account API are.
    web_url: String,
}

impl Project {
    fn start() -> Self {
        let cluster = Cluster::start(1);
        let port = 8080;
        let create = [
            "service",
            "create",
            "web",
            "--type",
            "http",
            "--port",
            &port.to_string(),
            "--wait",
        ];
        cluster.cli(0, &create, b"").assert_ok();
        let web_url = format!("http://{}/api", cluster.nodes[0].socket_addr(port));
        let project = Self { cluster, web_url };

        let mut generate = argosy();
        generate.args(["generate", "openapi", "--data", "/nonexistent"]);
        fs::create_dir(project.cluster.path("project")).unwrap();
        project.write("openapi.json", &process::run(generate, b"").assert_ok().stdout);

        let ca = project.cluster.nodes[0].data_dir.join("cluster/ca.crt");
        project.write("ca.crt", &fs::read_to_string(ca).unwrap());

        let account = Account::create(&project.cluster);
        for api in ["files", "account"] {
            let mut curl = project.command(&format!(
                "curl -fsS -o {api}.json {}/{api}/v1/openapi.json",
                project.web_url
            ));
            curl.args(["-u", &format!("{}:{}", account.name, account.password)]);
            process::run(curl, b"").assert_ok();
        }

        project
    }

    fn write(&self, name: &str, text: &str) {
        fs::write(self.cluster.path("project").join(name), text).unwrap();
    }

    /// Saves the book's example in `language`.
    fn write_example(&self, name: &str, language: &str) {
        let page = fs::read_to_string(repository_root().join("docs/how-to/generated-clients.md")).unwrap();
        self.write(
            name,
            page.split("```")
                .find_map(|block| block.strip_prefix(language))
                .unwrap(),
        );
    }

    fn command(&self, line: &str) -> Command {
        let tools = target_dir().join("test-tools");
        let own = ["openapi/bin", "openapi/node_modules/.bin"].map(|folder| tools.join(folder));
        let inherited = std::env::var_os("PATH").unwrap();
        let folders = own.into_iter().chain(std::env::split_paths(&inherited));

        let mut command = process::command("/usr/bin/env");
        command.args(line.split(' ')).current_dir(self.cluster.path("project"));
        command.env("PATH", std::env::join_paths(folders).unwrap());
        command.env(
            "ARGOSY_URL",
            format!("https://{}", self.cluster.nodes[0].socket_addr(ADMIN_PORT)),
        );
        command.env("ARGOSY_TOKEN", &self.cluster.token);
        command
    }

    fn run(&self, line: &str) {
        process::run_with_timeout(self.command(line), b"", TIMEOUT).assert_ok();
    }

    /// Runs an example, and uploads a file as the partner that it creates.
    fn run_example(&self, line: &str, partner: &str) {
        let log = self.cluster.path("example.log");
        let output = || fs::read_to_string(&log).unwrap();
        let mut example = Process::start("example", self.command(line), &log);
        let password = eventually("the password", TIMEOUT, || {
            assert!(example.exit_status().is_none(), "{}", output());
            let text = output();
            let password = text.lines().find_map(|line| line.strip_prefix("password: "));
            password.map(str::to_owned).ok_or(text)
        });

        self.write("order.csv", "order");
        self.run(&format!(
            "curl -fsS -u {partner}:{password} -T order.csv {}/files/v1/tree/inbox/",
            self.web_url
        ));

        assert!(example.wait(TIMEOUT).success(), "{}", output());
        assert!(output().contains("order.csv delivered"), "{}", output());
        let delivered = self.cluster.path(&format!("files/orders/{partner}/order.csv"));
        assert_eq!(fs::read(delivered).unwrap(), b"order");
    }
}

#[test]
#[ignore = "full: generates clients"]
fn python_client_onboards_a_partner_and_follows_a_file() {
    let _guard = concurrent_guard();
    let project = Project::start();
    project.run("openapi-spec-validator openapi.json files.json account.json");

    // Whatever the generator skips is a warning.
    let generate = "openapi-python-client generate --fail-on-warning --meta none";
    let bytes = "application/octet-stream";
    let overrides = json!({ "application/zip": bytes, "application/offset+octet-stream": bytes });
    project.write(
        "config.json",
        &json!({ "content_type_overrides": overrides }).to_string(),
    );
    project.run(&format!("{generate} --path openapi.json --output-path argosy_client"));
    project.run(&format!("{generate} --path files.json --config config.json"));
    project.run(&format!("{generate} --path account.json"));

    project.write_example("onboard.py", "python");
    project.run_example("python onboard.py", "acme");

    let checks = fs::read_to_string(repository_root().join("tests/clients/generated_client.py")).unwrap();
    project.write("checks.py", &checks);
    project.run("python checks.py");
}

#[test]
#[ignore = "full: generates clients"]
fn typescript_client_onboards_a_partner_and_follows_a_file() {
    let _guard = concurrent_guard();
    let project = Project::start();
    let modules = target_dir().join("test-tools/openapi/node_modules");
    std::os::unix::fs::symlink(modules, project.cluster.path("project/node_modules")).unwrap();
    project.write("package.json", r#"{"type": "module"}"#);

    project.run("openapi-ts --input ./openapi.json --output argosy-client");
    project.run("openapi-ts --input ./files.json --output files");
    project.run("openapi-ts --input ./account.json --output account");

    // This compiles only if every operation and every schema was generated under its own name.
    let document = project.cluster.api(0).get("/api/v1/openapi.json").json();
    let schemas = document["components"]["schemas"].as_object().unwrap();
    let mut names: Vec<_> = schemas.keys().map(String::as_str).collect();
    for methods in document["paths"].as_object().unwrap().values() {
        let operations = methods.as_object().unwrap().values();
        names.extend(operations.map(|operation| operation["operationId"].as_str().unwrap()));
    }
    project.write(
        "all.ts",
        &format!("import type {{ {} }} from './argosy-client';", names.join(", ")),
    );

    project.write_example("onboard.ts", "typescript");
    project.run(
        "tsc --strict --noEmit --target es2022 --module preserve onboard.ts all.ts files/index.ts account/index.ts",
    );
    project.run_example("NODE_EXTRA_CA_CERTS=ca.crt tsx onboard.ts", "globex");
}
