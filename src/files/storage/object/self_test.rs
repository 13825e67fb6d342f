//! Tries each behaviour of a store that Argosy relies on, with the requests that it uses otherwise.
//!
//! The objects are in the staging folder, where the cleanup finds those of an interrupted test.

use argosy_model::clock::UnixMillis;
use argosy_util::error::{Explain, Message};
use bytes::Bytes;
use http::{Method, StatusCode};

use super::client::{Client, DATA_FOLDER, ObjectError, ObjectVersion};
use super::conditions::random_id;
use super::copy::copy_request;
use super::multipart::Multipart;
use super::request::{Condition, RawRequest};
use super::upload::buffer::part_size;
use crate::{Behaviour, StorageError};

const CONTENT: Bytes = Bytes::from_static(b"This object tests the storage, and can be deleted.\n");
const MARK: &str = "test";
/// The indexes of the parts of a large object. Like those of a resumed upload, they have a gap and differ in size.
const PART_INDEXES: [usize; 2] = [0, 100];

/// Why a behaviour is missing.
struct Deviation(Message);

impl From<ObjectError> for Deviation {
    fn from(error: ObjectError) -> Self {
        Self(error.explain())
    }
}

impl From<StorageError> for Deviation {
    fn from(error: StorageError) -> Self {
        Self(error.explain())
    }
}

fn require(holds: bool, otherwise: &str) -> Result<(), Deviation> {
    holds.then_some(()).ok_or_else(|| Deviation(otherwise.into()))
}

fn require_refusal<T>(result: Result<T, ObjectError>) -> Result<(), Deviation> {
    match result {
        Ok(_) => require(false, "it has ignored the condition"),
        Err(ObjectError::Precondition) => Ok(()),
        Err(error) => Err(error.into()),
    }
}

struct Test<'a> {
    client: &'a Client,
    /// The start of every key.
    prefix: String,
}

/// Runs all checks, and removes their objects.
pub(super) async fn run(client: &Client) -> Result<Vec<Behaviour>, ObjectError> {
    let prefix = client.staging_key(&format!("{DATA_FOLDER}/test-{:016x}/", random_id()?));
    let test = Test { client, prefix };

    let mut behaviours = Vec::new();
    let mut note = |description: &'static str, result: Result<(), Deviation>| {
        let failure = result.err().map(|deviation| deviation.0);
        behaviours.push(Behaviour { description, failure });
    };
    note("returns a new object with its metadata", test.reads().await);
    note("returns a range of an object", test.reads_range().await);
    note("lists a new object at once, with any name", test.lists().await);
    note("refuses to create an object that exists", test.refuses_existing().await);
    note("refuses to replace another version", test.refuses_other_version().await);
    note("copies an object with its metadata", test.copies().await);
    note(
        "refuses to copy onto an object",
        test.refuses_copy_onto_existing().await,
    );
    if client.is_s3() {
        note("copies an object that has tags", test.copies_tags().await);
    }
    note(
        "assembles an object from parts, and only then shows it",
        test.assembles().await,
    );
    if client.is_s3() {
        note("lists and aborts an unfinished upload", test.aborts().await);
    }
    note("deletes objects, and at once lists them no more", test.deletes().await);
    Ok(behaviours)
}

impl Test<'_> {
    fn key(&self, name: &str) -> String {
        format!("{}{name}", self.prefix)
    }

    fn put_request(&self, name: &str) -> RawRequest {
        self.client.marked_put(&self.key(name), CONTENT, MARK)
    }

    async fn find(&self, name: &str) -> Result<ObjectVersion, Deviation> {
        let found = self.client.head(&self.key(name)).await?;
        found.ok_or_else(|| Deviation("it does not have an object that it has confirmed".into()))
    }

    async fn put(&self, name: &str) -> Result<ObjectVersion, Deviation> {
        self.client.send(self.put_request(name)).await?;
        self.find(name).await
    }

    async fn require_content(&self, name: &str) -> Result<(), Deviation> {
        let (_, content) = self.client.get_small(&self.key(name), CONTENT.len() as u64).await?;
        require(content == CONTENT, "the content differs")?;

        let current = self.client.current(&self.key(name)).await?;
        require(
            current.is_some_and(|found| found.mark == MARK),
            "the metadata is missing",
        )
    }

    async fn reads(&self) -> Result<(), Deviation> {
        self.put("read").await?;
        self.require_content("read").await
    }

    async fn reads_range(&self) -> Result<(), Deviation> {
        let object = self.put("range").await?;
        let (_, content) = self.client.get(&object.key, 5..11).await?;
        require(content == CONTENT[5..11], "the content differs")
    }

    async fn lists(&self) -> Result<(), Deviation> {
        let object = self.put("a b+c%20&\u{fc}.txt").await?;
        let listed = self.client.list_below(&self.prefix, usize::MAX).await?;
        let is_same = |found: &ObjectVersion| found.key == object.key && found.etag == object.etag;
        require(listed.iter().any(is_same), "the listing lacks the object")
    }

    async fn refuses_existing(&self) -> Result<(), Deviation> {
        let object = self.put("existing").await?;
        let other = self.client.marked_put(&object.key, Bytes::new(), "other");
        require_refusal(self.client.send(other.only_if(&Condition::Absent)).await)
    }

    async fn refuses_other_version(&self) -> Result<(), Deviation> {
        let key = self.key("version");
        let first = self.client.send(self.put_request("version")).await?;
        let version = self.client.version_of(&first);
        let replace = |mark: &'static str| self.client.marked_put(&key, mark.into(), mark).only_if(&version);

        self.client.send(replace("second")).await?;
        require_refusal(self.client.send(replace("third")).await)
    }

    async fn copies(&self) -> Result<(), Deviation> {
        let object = self.put("original").await?;
        self.client.copy(&object, copy_request(&self.key("copy"), true)).await?;
        self.require_content("copy").await
    }

    async fn refuses_copy_onto_existing(&self) -> Result<(), Deviation> {
        let object = self.put("source").await?;
        let target = self.key("target");
        self.client
            .send(self.client.marked_put(&target, Bytes::new(), "other"))
            .await?;
        require_refusal(self.client.copy(&object, copy_request(&target, false)).await)
    }

    /// Other programs tag files, and a rename must be allowed to copy those tags.
    async fn copies_tags(&self) -> Result<(), Deviation> {
        let copy = async {
            let put = self.put_request("tagged").header("x-amz-tagging", "argosy=test");
            self.client.send(put).await?;

            let object = self.client.head(&self.key("tagged")).await?;
            let target = copy_request(&self.key("tagged-copy"), true);
            self.client.copy(&object.ok_or(ObjectError::NotVisible)?, target).await
        };

        match copy.await {
            // The store has no tags.
            Err(error) if error.has_status(StatusCode::NOT_IMPLEMENTED) => Ok(()),
            Err(error @ ObjectError::Denied { .. }) => Err(Deviation(Message::hinted(
                error.to_string(),
                "allow `s3:GetObjectTagging` and `s3:PutObjectTagging`",
            ))),
            copied => Ok(copied.map(drop)?),
        }
    }

    async fn assembles(&self) -> Result<(), Deviation> {
        let upload = self.client.start_multipart(self.key("parts"), MARK).await?;
        let assembled = self.assemble(&upload).await;
        if assembled.is_err() {
            self.client.abort_multipart(&upload).await?;
        }
        assembled
    }

    async fn assemble(&self, upload: &Multipart) -> Result<(), Deviation> {
        let client = self.client;
        let mut parts = Vec::new();
        let mut size = 0;
        for index in PART_INDEXES {
            let data = vec![0; part_size(client.service().await?, index)?];
            size += data.len() as u64;
            parts.push(client.put_part(upload, index, data.into()).await?);
        }
        parts.push(client.put_part(upload, PART_INDEXES[1] + 1, CONTENT).await?);
        require(
            client.head(&upload.key).await?.is_none(),
            "it shows an unfinished object",
        )?;

        client.complete(client.completion(upload, &parts, MARK)).await?;
        let (_, end) = client.get(&upload.key, size..size + CONTENT.len() as u64).await?;
        require(end == CONTENT, "the content differs")
    }

    async fn aborts(&self) -> Result<(), Deviation> {
        let client = self.client;
        let upload = client.start_multipart(self.key("aborted"), MARK).await?;
        let listed = async {
            client.put_part(&upload, 0, CONTENT).await?;
            client.send(upload.request(Method::GET)).await?;
            client.multiparts_before(&upload.key, UnixMillis(i64::MAX)).await
        };
        let listed = listed.await;

        client.abort_multipart(&upload).await?;
        require(
            listed?.iter().any(|found| found.key == upload.key),
            "the listing lacks the upload",
        )
    }

    async fn deletes(&self) -> Result<(), Deviation> {
        for object in self.client.list_below(&self.prefix, usize::MAX).await? {
            require(
                self.client.delete_if_unchanged(&object).await?,
                "it has refused a condition that holds",
            )?;
        }
        let left = self.client.list_below(&self.prefix, 1).await?;
        require(left.is_empty(), "the listing has a deleted object")
    }
}
