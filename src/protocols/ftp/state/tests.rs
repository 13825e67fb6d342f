use super::*;

fn policy(tls: TlsMode) -> SessionPolicy {
    SessionPolicy {
        tls,
        require_tls_control: false,
        require_tls_data: false,
        allow_active: true,
        allow_epsv: true,
        peer: "192.0.2.7".parse().unwrap(),
    }
}

/// Handles `line`, simulates success of the resulting action, and returns a short description of that action.
fn run_line(state: &mut SessionState, line: &str) -> String {
    match state.handle_line(Line::Valid(line.as_bytes().to_vec())) {
        Action::Reply(reply) => reply.code.to_string(),
        Action::Quit(reply) => format!("quit {}", reply.code),
        Action::StartTls(private) => {
            state.on_tls_established(private);
            "tls".to_owned()
        }
        Action::CertificateLogin(user) => format!("certificate-login {user}"),
        Action::PasswordLogin(..) => {
            state.on_login_succeeded();
            "login".to_owned()
        }
        Action::Reinitialize(reply) => format!("restart {}", reply.code),
        Action::OpenPassive(format) => {
            state.on_passive_opened();
            match format {
                PassiveReplyFormat::Plain => "passive".to_owned(),
                PassiveReplyFormat::Extended => "extended".to_owned(),
            }
        }
        Action::Task(task) => {
            match task {
                VfsTask::RenameFrom(path) => state.apply(StateChange::RenameFrom(path)),
                VfsTask::ChangeFolder(path) => state.apply(StateChange::Folder(path)),
                _ => {}
            }
            "task".to_owned()
        }
        Action::Transfer(transfer) => format!("transfer {}", transfer.offset),
        Action::Status => "status".to_owned(),
    }
}

#[track_caller]
fn check(policy: SessionPolicy, dialogue: &[(&str, &str)]) {
    let mut state = SessionState::new(policy);
    for (line, expected) in dialogue {
        assert_eq!(run_line(&mut state, line), *expected, "{line}");
    }
}

const LOGIN: [(&str, &str); 2] = [("USER alice", "331"), ("PASS x", "login")];

#[track_caller]
fn check_logged_in(policy: SessionPolicy, dialogue: &[(&str, &str)]) {
    check(policy, &[&LOGIN[..], dialogue].concat());
}

#[test]
fn restricts_commands_before_login() {
    let allowed = [
        ("NOOP", "200"),
        ("SYST", "215"),
        ("FEAT", "211"),
        ("HELP", "214"),
        ("HELP RETR", "214"),
        ("HELP XCWD", "214"),
        ("HELP SITE", "214"),
        ("HELP HOST", "502"),
        ("HELP CHMOD", "502"),
        ("HELP XYZZY", "502"),
        ("CLNT x", "200"),
        ("OPTS UTF8 ON", "200"),
        ("OPTS UTF8 OFF", "501"),
        ("OPTS MLST size;", "200"),
        ("LANG de", "504"),
        ("LANG en-GB", "200"),
        ("SITE HELP", "214"),
        ("REIN", "restart 220"),
        ("PASS x", "503"),
        ("QUIT", "quit 221"),
    ];
    check(policy(TlsMode::Disabled), &allowed);
    let rejected = [
        "ACCT x",
        "PASV",
        "EPSV",
        "PORT 192,0,2,7,200,1",
        "EPRT |1|192.0.2.7|5000|",
        "TYPE I",
        "STRU F",
        "MODE S",
        "REST 1",
        "ALLO 1",
        "RETR a",
        "STOR a",
        "APPE a",
        "STOU",
        "LIST",
        "NLST",
        "MLSD",
        "MLST",
        "SIZE a",
        "MDTM a",
        "MFMT 20260101000000 a",
        "HASH a",
        "XSHA256 a",
        "XMD5 a",
        "CWD a",
        "CDUP",
        "PWD",
        "MKD a",
        "RMD a",
        "DELE a",
        "RNFR a",
        "RNTO a",
        "ABOR",
        "STAT",
        "STAT a",
        "SITE CHMOD 644 a",
        "SITE UTIME 20260101000000 a",
    ];
    for line in rejected {
        check(
            policy(TlsMode::Explicit),
            &[(line, "530"), ("USER a", "331"), (line, "530")],
        );
    }
}

#[test]
fn unsupported_commands_get_rfc_reply_codes() {
    check_logged_in(
        policy(TlsMode::Disabled),
        &[
            ("XYZZY", "500"),
            ("", "500"),
            ("SMNT a", "502"),
            ("HOST a", "502"),
            ("LPSV", "502"),
            ("SITE EXEC ls", "502"),
            ("MODE S", "200"),
            ("MODE Z", "504"),
            ("MODE B", "504"),
            ("STRU F", "200"),
            ("STRU R", "504"),
            ("TYPE E", "504"),
            ("TYPE", "501"),
            ("ACCT a", "202"),
            ("CCC", "533"),
            ("ADAT x", "503"),
            ("MIC x", "503"),
            ("AUTH TLS", "502"),
            ("AUTH GSSAPI", "504"),
            ("REST x", "501"),
            ("REST 9223372036854775808", "501"),
            ("USER bob", "530"),
            ("USER alice", "230"),
            ("PASS x", "230"),
        ],
    );
}

#[test]
fn enforces_required_tls() {
    let strict = SessionPolicy {
        require_tls_control: true,
        require_tls_data: true,
        ..policy(TlsMode::Explicit)
    };
    check(
        strict,
        &[
            ("USER alice", "534"),
            ("PASS x", "503"),
            ("PBSZ 0", "503"),
            ("PROT P", "503"),
            ("AUTH TLS", "tls"),
            ("AUTH TLS", "503"),
            ("USER alice", "331"),
            ("PASS x", "login"),
            ("PASV", "passive"),
            ("RETR a", "521"),
            ("PROT P", "503"),
            ("PBSZ 0", "200"),
            ("PROT E", "536"),
            ("PROT X", "504"),
            ("PROT C", "534"),
            ("PROT P", "200"),
            ("CCC", "534"),
            ("RETR a", "transfer 0"),
        ],
    );
}

#[test]
fn auth_resets_user_and_must_precede_login() {
    let tls = || policy(TlsMode::Explicit);
    check(tls(), &[("USER eve", "331"), ("AUTH TLS", "tls"), ("PASS x", "503")]);
    check_logged_in(tls(), &[("AUTH TLS", "503")]);
    check(
        tls(),
        &[
            ("AUTH TLS-P", "tls"),
            ("USER a", "331"),
            ("PASS x", "login"),
            ("PROT C", "200"),
        ],
    );
    let implicit = policy(TlsMode::Implicit);
    check_logged_in(implicit, &[("AUTH TLS", "503"), ("PROT C", "200"), ("PROT P", "200")]);
}

#[test]
fn validates_data_connection_setup() {
    check_logged_in(
        policy(TlsMode::Disabled),
        &[
            ("RETR a", "425"),
            ("PORT 192,0,2,7,200,1", "200"),
            ("RETR a", "transfer 0"),
            ("RETR a", "425"),
            ("PORT 192,0,2,8,200,1", "501"),
            ("PORT 127,0,0,1,200,1", "501"),
            ("PORT 192,0,2,7,3,255", "504"),
            ("PORT 192,0,2,7,0,0", "504"),
            ("PORT 192,0,2,8,3,255", "501"),
            ("EPRT |1|192.0.2.7|1023|", "504"),
            ("EPRT |1|192.0.2.7|1024|", "200"),
            ("PORT 1,2,3", "501"),
            ("EPRT |1|192.0.2.7|5000|", "200"),
            ("EPRT |1|192.0.2.9|5000|", "501"),
            ("EPRT |2|2001:db8::1|5000|", "501"),
            ("EPRT |2|::ffff:192.0.2.7|5000|", "200"),
            ("EPRT |3|x|5000|", "522"),
            ("EPRT x", "501"),
            ("EPSV 2", "522"),
            ("EPSV 9", "522"),
            ("EPSV 1", "extended"),
            ("PASV", "passive"),
            ("EPSV ALL", "200"),
            ("PASV", "503"),
            ("PORT 192,0,2,7,200,1", "503"),
            ("EPRT |1|192.0.2.7|5000|", "503"),
            ("EPSV", "extended"),
        ],
    );
    let passive_only = SessionPolicy {
        allow_active: false,
        ..policy(TlsMode::Disabled)
    };
    check_logged_in(
        passive_only,
        &[("PORT 192,0,2,7,200,1", "502"), ("EPRT |1|192.0.2.7|5000|", "502")],
    );
    let ipv6 = SessionPolicy {
        peer: "2001:db8::1".parse().unwrap(),
        ..policy(TlsMode::Disabled)
    };
    check_logged_in(
        ipv6,
        &[
            ("PASV", "425"),
            ("EPSV 1", "522"),
            ("EPSV", "extended"),
            ("EPRT |2|2001:db8::1|5000|", "200"),
            ("EPRT |2|2001:db8::2|5000|", "501"),
        ],
    );
}

#[test]
fn prot_c_cancels_passive_port_opened_for_tls() {
    check_logged_in(
        policy(TlsMode::Implicit),
        &[
            ("PASV", "passive"),
            ("PROT P", "200"),
            ("RETR a", "transfer 0"),
            ("PASV", "passive"),
            ("PROT C", "200"),
            ("RETR a", "425"),
            ("PASV", "passive"),
            ("PROT C", "200"),
            ("RETR a", "transfer 0"),
        ],
    );
}

#[test]
fn rest_offset_applies_to_one_transfer() {
    check_logged_in(
        policy(TlsMode::Disabled),
        &[
            ("TYPE I", "200"),
            ("REST 5", "350"),
            ("PASV", "passive"),
            ("RETR a", "transfer 5"),
            ("PASV", "passive"),
            ("RETR a", "transfer 0"),
            ("REST 5", "350"),
            ("ABOR", "226"),
            ("PASV", "passive"),
            ("STOR a", "transfer 0"),
            ("PASV", "passive"),
            ("REST 5", "350"),
            ("APPE a", "transfer 0"),
            ("PASV", "passive"),
            ("REST 5", "350"),
            ("MLSD", "transfer 0"),
            ("TYPE A", "200"),
            ("REST 5", "350"),
            ("PASV", "passive"),
            ("RETR a", "550"),
            ("STOR new/", "553"),
            ("SIZE a", "task"),
        ],
    );
}

#[test]
fn rnto_needs_preceding_rnfr() {
    check_logged_in(
        policy(TlsMode::Disabled),
        &[
            ("RNTO b", "503"),
            ("RNFR a", "task"),
            ("RNTO b", "task"),
            ("RNTO b", "503"),
            ("RNFR a", "task"),
            ("NOOP", "200"),
            ("CWD d", "task"),
            ("RNTO b", "task"),
        ],
    );
}

#[test]
fn rein_resets_everything_except_tls() {
    let mut state = SessionState::new(policy(TlsMode::Explicit));
    let dialogue = [
        "AUTH TLS", "PBSZ 0", "PROT P", "USER a", "PASS x", "CWD /in", "TYPE A", "REST 7", "PASV", "REIN",
    ];
    for line in dialogue {
        run_line(&mut state, line);
    }
    assert_eq!(state.login, LoginState::AwaitingUser);
    assert!(state.is_secure() && state.is_private());
    assert_eq!(
        (&state.folder, state.ascii, state.offset),
        (&VirtualPath::root(), false, 0)
    );
    assert_eq!(
        (run_line(&mut state, "PWD"), run_line(&mut state, "USER b")),
        ("530".to_owned(), "331".to_owned())
    );
}

#[test]
fn resolves_relative_paths_within_root() {
    let mut state = SessionState::new(policy(TlsMode::Disabled));
    for (line, _) in LOGIN {
        run_line(&mut state, line);
    }
    run_line(&mut state, "CWD /a/b");
    for (line, expected) in [
        ("DELE c", "/a/b/c"),
        ("DELE ../c", "/a/c"),
        ("DELE ../../../../etc/passwd", "/etc/passwd"),
        ("DELE /c", "/c"),
        ("DELE ~", "/"),
        ("DELE ~/c", "/c"),
        ("DELE ~$c", "/a/b/~$c"),
        ("DELE  c", "/a/b/ c"),
    ] {
        let action = state.handle_line(Line::Valid(line.as_bytes().to_vec()));
        let expected = VirtualPath::parse(expected.as_bytes()).unwrap();
        assert_eq!(action, Action::Task(VfsTask::Delete(expected)), "{line}");
    }
    let long = format!("DELE {}", "x".repeat(300));
    assert_eq!(run_line(&mut state, &long), "553");
    assert!(matches!(state.handle_line(Line::TooLong), Action::Reply(reply) if reply.code == 500));
    assert!(matches!(state.handle_line(Line::ContainsNul), Action::Reply(reply) if reply.code == 501));
}
