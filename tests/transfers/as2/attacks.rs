//! An attacker on the wire, another partner and careless senders, against a real node.

use super::*;

#[test]
#[ignore = "full: slow"]
fn exactly_what_was_signed_is_stored() {
    let _guard = concurrent_guard();
    let cluster = cluster_without_delays();
    let mut exchange = Exchange::new(&cluster);
    exchange.put(json!({"receive": {"require_encryption": false}}));
    let mut failures = Vec::new();
    for (name, is_accepted, files) in [
        ("spliced_block", false, json!({})),
        ("changed_iv", false, json!({"first": "1"})),
        ("attributes_as_content", false, json!({})),
        ("removed_carriage_return", false, json!({})),
        ("old_signature", false, json!({})),
        ("padded_digest_name", true, json!({"padded": "1"})),
        ("bare_edifact", true, json!({"bare.as2": "UNB+UNOA:2+A+B'"})),
        (
            "modern_algorithms",
            true,
            json!({"modern": "1".to_owned() + &"\0".repeat(600_000)}),
        ),
        ("umlauts", true, json!({"Müller.edi": "1"})),
        ("folded_header", true, json!({"folded": "1"})),
        ("attachments", true, json!({"part": "one", "part-1": "two"})),
    ] {
        let result = exchange
            .peer
            .call("run_case", json!({"name": name, "url": exchange.url(0)}));
        let folder = exchange.transfer.path("out");
        let mut stored = json!({});
        for name in names(&folder) {
            stored[&name] = String::from_utf8_lossy(&fs::read(folder.join(&name)).unwrap()).into();
            fs::remove_file(folder.join(name)).unwrap();
        }
        if result != is_accepted || stored != files {
            failures.push(name);
        }
    }
    assert_eq!(failures, [""; 0]);
}

#[test]
#[ignore = "full: a rare case of AS2"]
fn weak_partner_cannot_share_our_certificate() {
    let cluster = shared_cluster();
    let exchange = Exchange::new(&cluster);
    for (fields, is_allowed) in [
        (json!({}), true),
        (
            json!({"receive": {"require_signature": false, "require_login": true}}),
            false,
        ),
        (json!({"allow_weak_algorithms": true}), false),
    ] {
        let mut spec = exchange.spec.clone();
        spec["local_name"] = "OTHER".into();
        merge(&mut spec, fields);
        let response = cluster
            .api(0)
            .put("/api/v1/partners/weak?dry_run=true", &json!({"as2": spec}));
        assert_eq!(response.status < 300, is_allowed, "{}", response.text());
    }
}

#[test]
#[ignore = "full: a rare case of AS2"]
fn replay_cannot_redirect_a_receipt() {
    let cluster = shared_cluster();
    let mut exchange = Exchange::new(&cluster);
    let id = exchange
        .peer
        .build("order.edi", b"content", json!({"mdn_mode": "ASYNC"}));
    assert_eq!([exchange.post(&id, 0), exchange.post(&id, 1)], [200, 200]);
    let headers = json!({"receipt-delivery-option": exchange.spec["url"].as_str().unwrap().replace("/as2", "/admin")});
    assert_eq!(
        exchange
            .peer
            .call("post", json!({"id": id, "url": exchange.url(0), "headers": headers})),
        400
    );
}

#[test]
#[ignore = "full: starts a cluster for one case"]
fn failures_ban_a_stranger_but_not_the_partner() {
    let _guard = concurrent_guard();
    let cluster = cluster_without_delays();
    cluster
        .cli(0, &words("settings set --max-failures-per-address 3 --wait"), b"")
        .assert_ok();
    let mut exchange = Exchange::new(&cluster);
    let recorded = exchange.peer.build("first", b"content", json!({}));
    let invalid = exchange.peer.build("invalid", b"content", json!({"sign": false}));
    for id in [&recorded, &invalid].repeat(6) {
        assert_eq!(exchange.post(id, 0), 200);
    }
    assert_eq!(exchange.disposition("second", b"content", json!({})), "processed");

    for id in [&recorded, &invalid] {
        exchange
            .peer
            .call("move_to", json!({"source": address::allocate_client()}));
        let statuses = Vec::from_iter((0..8).map(|_| exchange.post(id, 0)));
        assert!(statuses[0] == 200 && statuses[7] == 403, "{statuses:?}");
    }
    exchange.verify_evidence("second", "arrived", "argosy");
    let events = search(&cluster, "--type as2-received");
    // Two messages, and three repetitions.
    assert_eq!(events.iter().filter(|event| event["receipt"].is_string()).count(), 5);
}

#[test]
#[ignore = "full: slow"]
fn message_of_a_disabled_partner_is_refused_until_it_is_enabled() {
    let cluster = shared_cluster();
    let mut exchange = Exchange::new(&cluster);
    let line = format!("partner disable {} --wait", exchange.transfer.name);
    cluster.cli(0, &words(&line), b"").assert_ok();

    let id = exchange
        .peer
        .build("order.edi", b"content", json!({"mdn_mode": "ASYNC"}));
    assert_eq!(exchange.post(&id, 0), 403);

    cluster
        .cli(0, &words(&line.replace("disable", "enable")), b"")
        .assert_ok();
    assert_eq!(exchange.post(&id, 0), 200);
    exchange.collect("order.edi", b"content");
}

/// Runs `partner VERB` for the partner of `exchange`.
#[track_caller]
fn change_partner(exchange: &Exchange<'_>, verb: &str) {
    let line = format!("partner {verb} {} --wait", exchange.transfer.name);
    exchange.transfer.cluster.cli(0, &words(&line), b"").assert_ok();
}

#[test]
#[ignore = "full: a rare case of AS2"]
fn receipt_for_a_disabled_partner_is_kept_until_it_is_enabled() {
    let cluster = shared_cluster();
    let mut exchange = Exchange::new(&cluster);
    let mut control = Exchange::new(&cluster);
    let owe_receipt = |exchange: &mut Exchange<'_>| {
        exchange.peer.call("behave", json!({"behavior": "refuse-receipts"}));
        let id = exchange
            .peer
            .build("order.edi", b"content", json!({"mdn_mode": "ASYNC"}));
        assert_eq!(exchange.post(&id, 0), 200);
        exchange.peer.call("await_gate", json!({}));
        id
    };

    let id = owe_receipt(&mut exchange);
    change_partner(&exchange, "disable");
    exchange.peer.call("behave", json!({"behavior": ""}));

    // The receipt of another partner fails later, and is repeated in the meantime.
    let control_id = owe_receipt(&mut control);
    control.peer.call("behave", json!({"behavior": ""}));
    control.peer.await_receipt(&control_id);
    assert!(!exchange.peer.call("receipt", json!({"id": id})).is_object());

    change_partner(&exchange, "enable");
    assert_eq!(exchange.peer.await_receipt(&id)["disposition"], "processed");
}

#[test]
#[ignore = "full: a rare case of AS2"]
fn receipt_of_a_disabled_partner_is_accepted_and_nothing_is_sent_again() {
    let cluster = shared_cluster();
    let mut exchange = Exchange::new(&cluster);
    exchange.put(json!({"send": {"receipt_url": exchange.url(0), "receipt_timeout": "1h"}}));
    exchange.peer.call("behave", json!({"behavior": "before-receipt"}));
    exchange.transfer.upload(0, &[("in/order", b"content")]);
    exchange.peer.call("await_gate", json!({}));

    change_partner(&exchange, "disable");
    exchange.peer.call("behave", json!({"behavior": ""}));
    let filter = format!("--type as2-receipt-received --partner {}", exchange.transfer.name);
    eventually("the receipt is accepted", TIMEOUT, || {
        let events = search(&cluster, &filter);
        let is_accepted = events.iter().any(|event| event["outcome"] == "success");
        is_accepted.then_some(()).ok_or_else(|| format!("{events:?}"))
    });

    change_partner(&exchange, "enable");
    let file = exchange.await_state("order", "delivered");

    change_partner(&exchange, "disable");
    let resend = ["file", "resend", file["id"].as_str().unwrap()];
    let refusal = cluster.cli(0, &resend, b"").assert_failed();
    assert!(refusal.stderr.contains("disabled"), "{}", refusal.stderr);
    assert_eq!(exchange.peer.requests("order").len(), 1);
}
