//! Tests of the complete command tree: argument parsing, help and the generated reference.

mod examples;
mod help;
mod markdown;
mod reference;

use clap::Parser;

use super::*;

fn command_tree() -> clap::Command {
    argosy_cli::help::command_tree(Cli::command())
}

#[track_caller]
fn execute_line(line: &str, expected_code: u8) {
    assert_eq!(
        execute(line.split(' ').map(OsString::from).collect()),
        expected_code,
        "{line}"
    );
}

#[test]
fn clap_definitions_are_consistent() {
    Cli::command().debug_assert();
}

#[test]
fn validates_arguments_before_sending() {
    let check = |line: &str, expected: Result<(), &str>| {
        let parsed = Cli::try_parse_from(line.split(' '));
        match (parsed, expected) {
            (Ok(_), Ok(())) => {}
            (Err(error), Err(fragment)) => assert!(error.to_string().contains(fragment), "{line}: {error}"),
            (Ok(_), Err(_)) => panic!("{line} was accepted"),
            (Err(error), Ok(())) => panic!("{line}: {error}"),
        }
    };
    check("argosy account list", Ok(()));
    check(
        "argosy account create alice --home-storage s --home-folder /a --password-stdin --wait",
        Ok(()),
    );
    check(
        "argosy account create alice --allowed-network 10.0.0.0/8 --allowed-network ::1 --expires-at 30d --max-sessions none",
        Ok(()),
    );
    check("argosy account create a/b", Err("path separator"));
    check("argosy account create --password-stdin", Err("required"));
    check(
        "argosy account create a --password --password-stdin",
        Err("cannot be used with"),
    );
    check("argosy account create a --password secret", Err("unexpected argument"));
    check("argosy account create a --expires-at soon", Err("neither a time"));
    check("argosy account create a --max-sessions many", Err("whole number"));
    check("argosy account password a --password-stdin", Ok(()));
    check(
        "argosy account key add alice --file k.pub --expires-at 30d --wait --wait-timeout 60",
        Ok(()),
    );
    check("argosy account key add alice --wait-timeout 5", Err("--wait"));
    check("argosy account key add alice --wait --wait-timeout 61", Err("1..=60"));
    check("argosy account key remove alice SHA256:x", Ok(()));
    check(
        "argosy account grant add a --path /x --allow read,list --deny delete",
        Ok(()),
    );
    check(
        "argosy account grant add a --path /x --allow fly",
        Err("valid operations"),
    );
    check("argosy account grant add a --glob /**/*.exe --deny write", Ok(()));
    check("argosy account grant add a --allow read", Err("required"));
    check(
        "argosy account grant add a --path x --allow read",
        Err("starts with `/`"),
    );
    check(
        "argosy account grant add a --path /x --glob /y --allow read",
        Err("cannot be used with"),
    );
    check(
        "argosy account mount add a --path /s --storage files --folder /",
        Ok(()),
    );
    check("argosy group mount add a --path /s --storage files", Err("--folder"));
    check("argosy account mount add a --storage files", Err("--path"));
    check(
        "argosy account set a --required-auth password+key --max-upload-size 2G --hours none",
        Ok(()),
    );
    check("argosy account set a --required-auth luck", Err("password+key"));
    check("argosy account set a --upload-rate fast", Err("expected a size"));
    check("argosy account set a --max-upload-size 1.5GiB", Err("fractions"));
    check("argosy group member add g a b c", Ok(()));
    check("argosy group member add g", Err("required"));
    check("argosy group grant add r --regex .* --allow all", Ok(()));
    check("argosy ban create b --network 192.0.2.7 --until 1d", Ok(()));
    check("argosy ban add b --account a", Ok(()));
    check("argosy ban remove b", Ok(()));
    check("argosy ban create b", Err("required"));
    check(
        "argosy ban create b --network 10.0.0.1 --account a",
        Err("cannot be used with"),
    );
    check("argosy certificate authority create ca", Err("--key-file"));
    check("argosy certificate authority revoke ca", Err("required"));
    check("argosy certificate authority revoke ca --serial 7 --id laptop", Ok(()));
    check("argosy administrator create anna --role owner", Ok(()));
    check(
        "argosy administrator create anna --role god",
        Err("viewer, auditor, operator, owner"),
    );
    check(
        "argosy administrator token create t --administrator anna --expires-at 2027-01-31T12:00:00Z",
        Ok(()),
    );
    check("argosy service create sftp --port 22 --host-key main", Ok(()));
    check("argosy service create sftp --port 0", Err("0 is not between 1 and"));
    check(
        "argosy service set sftp --address 10.0.0.1 --reset-address",
        Err("cannot be used with"),
    );
    check("argosy service host-key create main --algorithm rsa-3072", Ok(()));
    check("argosy serve --passphrase-file f", Ok(()));
    check(
        "argosy serve --passphrase-file f --passphrase-prompt",
        Err("cannot be used with"),
    );
    check("argosy node key seal --passphrase-stdin --new-passphrase-stdin", Ok(()));
    check("argosy node key seal secret", Err("unexpected argument"));
    check("argosy service host-key create main --algorithm dsa", Err("ed25519"));
    check(
        "argosy storage create files --root /srv --case-insensitive true",
        Ok(()),
    );
    check("argosy settings set --login-delay 100ms", Ok(()));
    check("argosy apply -f objects.yaml --wait", Ok(()));
    check("argosy export account alice --output json", Ok(()));
    check("argosy export robot", Err("valid kinds"));
    check("argosy history --data /d rollback 7 --yes", Ok(()));
    check("argosy file retry --all", Err("--transfer"));
    check("argosy file retry order.csv", Err("tracking ID"));
    check(
        "argosy account totp delete administrator:anna",
        Err("argosy administrator totp"),
    );
    check("argosy session close 1", Err("32 hexadecimal"));
    check("argosy session close 00112233445566778899aabbccddeeff", Ok(()));
    check("argosy node join-token create --ttl 15m", Ok(()));
    check("argosy node join-token create --ttl 15", Err("duration with a unit"));
    check("argosy node remove 3", Ok(()));
    let new = "--name n1 --peer 10.0.0.1:7400 --service-address 10.0.0.1 --admin 10.0.0.1:8443";
    check(&format!("argosy init --data /d {new} --sftp-port 2022"), Ok(()));
    check(&format!("argosy join {new} --token-stdin"), Ok(()));
    check(&format!("argosy join {new} --token-file /t"), Ok(()));
    check(
        &format!("argosy join {new} --token-stdin --token-file /t"),
        Err("cannot be used with"),
    );
    check("argosy init --name n1", Ok(()));
    check("argosy join --name n2 --token-stdin", Err("--peer"));
    check("argosy backup restore /b --name n1", Err("--peer"));
    check("argosy serve --data /d", Ok(()));
    let id = "00112233445566778899aabbccddeeff";
    check(
        &format!("argosy account delete a --request-id {id} --if-revision 4"),
        Ok(()),
    );
    check("argosy account delete a --request-id 12", Err("32 hexadecimal"));
    check(
        "argosy --server https://a:1 --server https://b:1 --ca ca.crt status",
        Ok(()),
    );
    check("argosy status --ca sha256:12", Err("64 hexadecimal"));
    check("argosy generate completion bash", Ok(()));
    check("argosy generate completion tcsh", Err("possible values"));
    check(
        "argosy profile add p --server https://a:1 --ca x --token-stdin --use",
        Ok(()),
    );
    check(
        "argosy profile add p --ca x --trust-first-use",
        Err("cannot be used with"),
    );
    check(
        "argosy profile add p --token-stdin --token-env X",
        Err("cannot be used with"),
    );
    check("argosy profile use", Err("required"));
    check("argosy profile use --none", Ok(()));
    check("argosy demo --dir /d", Ok(()));
    check("argosy", Err("Usage"));
}

#[test]
fn groups_have_the_subcommands_of_both_crates() {
    for (line, is_local) in [
        ("node key seal", true),
        ("node key rotate node-1", false),
        ("node recover", true),
        ("node join-token list", false),
        ("backup verify f", true),
        ("backup schedule list", false),
        ("storage decrypt f --from a --to b", true),
        ("storage key list", false),
        ("gateway serve", true),
        ("gateway list", false),
    ] {
        let cli = Cli::try_parse_from(format!("argosy {line}").split(' ')).unwrap();
        assert_eq!(matches!(cli.command, AnyCommand::Local(_)), is_local, "{line}");
    }
}

#[test]
fn init_and_join_reject_existing_node() {
    let dir = tempfile::tempdir().unwrap();
    let data = dir.path().display();
    let token = dir.path().join("token");
    std::fs::write(&token, "argosy-join-x\n").unwrap();
    std::fs::create_dir(dir.path().join("cluster")).unwrap();
    let assert_rejected = || {
        let args = format!("--data {data} --name n1 --peer 10.0.0.1:7400");
        execute_line(&format!("argosy init {args}"), 3);
        execute_line(&format!("argosy join {args} --token-file {}", token.display()), 3);
    };
    // First with an unfinished node, then with a complete one.
    assert_rejected();
    std::fs::write(dir.path().join(argosy_server::config::FILE_NAME), "").unwrap();
    assert_rejected();
}
