use std::sync::Arc;

use argosy_model::catalog::ObjectKey;
use argosy_model::clock::UnixMillis;
use argosy_model::path::VirtualPath;
use serde_json::{Value, json};

use super::metrics::{MAX_PARTNER_LABELS_PER_TENANT, PartnerCounters};
use super::*;
use crate::metrics::Metrics;

fn name(text: &str) -> Name {
    Name::parse(text).unwrap()
}

fn put(view: &mut View, kind: Kind, text: &str, spec: &Value) -> ObjectId {
    view.revision += 1;
    let key = ObjectKey::new(kind, &name(text));
    let object = Object {
        id: ObjectId::new(&key, view.revision, UnixMillis(0)),
        name: name(text),
        spec: kind.deserialize_spec(spec).unwrap(),
        revision: view.revision,
        changed_by: String::new(),
        changed_at: UnixMillis(0),
    };
    view.restore(&key, Some(&object)).unwrap();
    object.id
}

/// Returns the partners `a`, `b` and `c` with a home each, and the transfer `t` from `/in` to the last two.
fn view_with_transfer_of(tenant: Option<&str>) -> View {
    let mut view = View::default();
    let at = |path: &str| json!({"storage": "files", "path": path});
    put(&mut view, Kind::Tenant, "x", &json!({"folders": [at("/in")]}));
    for partner in ["a", "b", "c"] {
        put(&mut view, Kind::Partner, partner, &json!({}));
        let account = json!({"partner": partner, "home": {"storage": "files", "folder": format!("/{partner}")}});
        put(&mut view, Kind::Account, partner, &account);
    }
    let destinations = [at("/b/out"), at("/c/{date:%Y}")];
    let transfer = json!({"tenant": tenant, "source": at("/in"), "destinations": destinations, "after": "archive"});
    put(&mut view, Kind::Transfer, "t", &transfer);
    view
}

fn failure(view: &View, sender: &str, destinations: &[&str]) -> Event {
    let location = StoragePath::new(&name("files"), &VirtualPath::parse(b"/in/f").unwrap());
    let mut file = TransferredFile::new(name("t"), location, 1);
    let sender_id = view.objects(Kind::Account).id(sender);
    file.origin.tracking = crate::tracking::Tracking::generate(UnixMillis(0), sender.to_owned(), sender_id);
    file.destinations = destinations.iter().map(ToString::to_string).collect();
    Event::TransferFailed {
        file,
        attempts: 1,
        reason: String::new(),
    }
}

#[test]
fn shared_transfer_concerns_the_partners_at_both_ends() {
    let view = view_with_transfer_of(None);
    let both = ["files:/b/out", "files:/c/2027"];
    for (sender, destinations, main, all) in [
        ("a", &both[..1], Some("b"), "ab"),
        ("a", &both[..], Some("a"), "abc"),
        ("staff", &both[1..], Some("c"), "c"),
        ("staff", &both[..], None, "bc"),
    ] {
        let attribution = Attribution::new(&failure(&view, sender, destinations), &view);
        assert_eq!(attribution.partner, main.map(name));
        let names = attribution
            .partners()
            .into_iter()
            .map(|partner| partner.name.to_string());
        assert_eq!(String::from_iter(names), all);
    }
}

#[test]
fn event_of_a_tenant_names_no_partner_outside_it() {
    let view = view_with_transfer_of(Some("x"));
    let event = failure(&view, "a", &["files:/b/out"]);
    let mut attribution = Attribution::new(&event, &view);
    let _ = crate::boundary::confine(&event, &mut attribution, &view, UnixMillis(0));
    assert!(attribution.tenant.is_some() && attribution.partner.is_none());
    assert!(attribution.partners().is_empty());
}

#[test]
fn name_selects_the_current_partner_or_else_the_deleted_ones() {
    let mut view = View::default();
    let earlier = put(&mut view, Kind::Partner, "acme", &json!({}));
    let current = put(&mut view, Kind::Partner, "acme", &json!({}));
    assert_eq!(PartnerFilter::new("ACME", &view), PartnerFilter::Id(current));
    assert_eq!(
        PartnerFilter::new(&earlier.to_string(), &view),
        PartnerFilter::Id(earlier)
    );
    assert!(PartnerFilter::new("ACME", &View::default()).matches(earlier, "acme"));
}

#[test]
fn series_are_bounded_and_end_with_their_partner() {
    let counters = Arc::new(PartnerCounters::default());
    let render = |view: &View| {
        let metrics = Metrics::default();
        let counters = counters.clone();
        let view = view.clone();
        metrics.on_scrape("partners", move |samples| counters.report(&view, samples));
        metrics.render()
    };
    let mut view = view_with_transfer_of(None);
    let event = failure(&view, "a", &["files:/b/out"]);
    counters.count(&event, &Attribution::new(&event, &view), &view);
    for number in 0..=MAX_PARTNER_LABELS_PER_TENANT {
        put(
            &mut view,
            Kind::Partner,
            &format!("x.{number}"),
            &json!({"tenant": "x"}),
        );
    }
    put(&mut view, Kind::Partner, "b", &json!({}));
    view.partners.remove("c");
    let text = render(&view);
    for (partner, count) in [("a", 1), ("b", 0), ("/other", 0)] {
        let line = format!("failed_files_total{{partner=\"{partner}\"}} {count}\n");
        assert!(text.contains(&line), "{line}");
    }
    assert_eq!(
        text.matches("failed_files_total{").count(),
        MAX_PARTNER_LABELS_PER_TENANT + 3
    );
}
