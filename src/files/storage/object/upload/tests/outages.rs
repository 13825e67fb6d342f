//! Tests of uploads and downloads while the store fails.

use std::time::Instant;

use super::*;

#[tokio::test]
#[ignore = "needs MinIO"]
async fn requests_outlast_an_outage() {
    let data = &content(PART + 1);
    let check = async |fault| {
        let [node, _] = nodes(Flavor::Minio);
        node.bucket.put("old", data);
        let download = node.download("old").await;
        let upload = node.start("new", "ct", 0, data).await;
        let end = Instant::now() + Duration::from_secs(10);
        node.relay.inject(move |_| (Instant::now() < end).then_some(fault));
        let (read, _) = tokio::try_join!(download.read_at(PART as u64, 9), publish(upload)).unwrap();
        assert_eq!(read.as_ref(), &data[PART..]);
        node.assert_content("new", data);
    };
    join_all([Fault::SlowDown, Fault::CutBefore].map(check)).await;
}

#[tokio::test]
#[ignore = "full: waits until the retries end"]
async fn a_long_outage_fails_an_upload_once_and_keeps_its_parts_full_tier() {
    let data = &content(3 * PART);
    let check = async |(flavor, fault)| {
        let [node, other] = nodes(flavor);
        // Two parts arrive, but no record that names them.
        let mut is_down = false;
        node.relay.inject(move |request| {
            let is_stored = ["partNumber=1&", "partNumber=2&"]
                .iter()
                .any(|part| request.target.contains(part));
            is_down |= request.target.contains("partNumber");
            (is_down && !is_stored).then_some(fault)
        });
        let file = node.try_open("file", "ct").await.unwrap();
        let started_at = Instant::now();
        let _ = write(&*file, 0, data).await;
        assert!(matches!(file.commit().await, Err(StorageError::Io(_))));
        assert!(
            (30..60).contains(&started_at.elapsed().as_secs()),
            "{:?} is not one period of retries",
            started_at.elapsed()
        );
        node.relay.heal();
        let size = loop {
            assert!(
                started_at.elapsed() < Duration::from_secs(180),
                "the parts were not recorded"
            );
            match other.stat("file").await {
                Some((size, true)) if size >= 2 * PART => break size,
                _ => tokio::time::sleep(Duration::from_millis(100)).await,
            }
        };
        other.upload("file", "a", 0, &data[size..]).await;
        node.assert_content("file", data);
    };
    let hang = Fault::Delay(Duration::from_secs(3600));
    join_all(
        [
            (Flavor::Minio, hang),
            (Flavor::Garage, hang),
            (Flavor::Minio, Fault::CutBefore),
        ]
        .map(check),
    )
    .await;
}
