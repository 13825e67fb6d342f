//! Tests that clients see their quota and its usage.

use argosy_model::catalog::tables::quota_usage::{Amount, QuotaLabel, QuotaOp};
use argosy_model::catalog::{Quota, StoragePath};
use argosy_model::clock::UnixMillis;
use argosy_model::path::VirtualPath;
use argosy_model::units::ByteSize;
use serde_json::json;

use super::fixture::{Fixture, TREE};
use super::pages::{get, sign_in};

#[tokio::test(flavor = "multi_thread")]
async fn file_api_webdav_and_folder_page_show_quota() {
    let fixture = Fixture::new();
    let cookie = sign_in(&fixture).await;
    let stat = format!("{TREE}/?stat");
    assert_eq!(get(&fixture, &stat, &cookie).await.json().get("quota"), None);
    assert!(!get(&fixture, "/files/", &cookie).await.text().contains("<progress"));

    let limit = Quota {
        size: Some(ByteSize(10_000)),
        files: Some(4),
    };
    fixture.change_alice(|alice| alice.home.as_mut().unwrap().quota = limit);
    fixture.change_view(|view| {
        let folder = StoragePath {
            storage: "disk".parse().unwrap(),
            path: VirtualPath::root(),
        };
        let scanned = QuotaOp::Scanned {
            found: Amount::file(9_500),
            used_before: Amount::ZERO,
            started_revision: 0,
        };
        for change in [
            QuotaOp::Track(QuotaLabel {
                is_handed_over: false,
                tenant: None,
                limit,
                account: None,
            }),
            scanned,
        ] {
            view.operational.quotas.apply(&folder, &change, 0, UnixMillis(0));
        }
    });
    assert_eq!(
        get(&fixture, &stat, &cookie).await.json()["quota"],
        json!({ "used_bytes": 9_500, "max_bytes": 10_000, "used_files": 1, "max_files": 4 })
    );
    let body = b"<propfind xmlns='DAV:'><prop><quota-available-bytes/><quota-used-bytes/></prop></propfind>";
    let url = format!("{}/", crate::dav::PREFIX);
    let properties = fixture.request("PROPFIND", &url, &[("Depth", "0")], body).await.text();
    let page = get(&fixture, "/files/", &cookie).await.text();
    for (text, part) in [
        (&properties, "<D:quota-available-bytes>500<"),
        (&properties, "<D:quota-used-bytes>9500<"),
        (&page, "value=\"95\"></progress>9.2 KiB of 9.7 KiB used"),
        (&page, "value=\"25\"></progress>1 of 4 files"),
    ] {
        assert!(text.contains(part), "{part}: {text}");
    }
    assert_eq!(page.matches("nearly-full").count(), 1, "{page}");
}
