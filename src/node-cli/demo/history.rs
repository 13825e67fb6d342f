//! A day of invented events and their files, so that the demo's pages about files are not empty.

use std::error::Error;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use argosy_api::field;
use argosy_api::kinds::Shown;
use argosy_api::objects::Object as ApiObject;
use argosy_cli::sys;
use argosy_events::tracking::Tracking;
use argosy_events::{
    ArrivalRoute, DeadlineProgress, Event, EventOutcome, FileDetails, FileOperation, FileOrigin, FileVerb, Journal,
    SourceAction, TransferredFile,
};
use argosy_model::catalog::{Account, Kind, Object, ObjectId, ObjectKey, Partner, StoragePath, Transfer, View};
use argosy_model::clock::{Clock, UnixMillis};
use argosy_model::ids::{Name, SessionId};
use argosy_model::path::VirtualPath;
use argosy_server::config::NodeConfig;
use argosy_util::crypto::sha256;
use serde::Deserialize;

const HOUR: Duration = Duration::from_secs(3600);

/// The number of orders. They get more frequent towards the present, so that some are from today at any time.
const ORDERS: u32 = 60;

/// The age of the stuck file.
const STUCK_FOR: Duration = Duration::from_secs(12 * 60);

type Result<T = ()> = std::result::Result<T, Box<dyn Error + Send + Sync>>;

struct History<'a> {
    root: &'a Path,
    view: Arc<View>,
    events: Vec<(UnixMillis, Event)>,
}

/// Returns a view with the IDs of `objects`, which must not have changed since their creation.
fn view_of(objects: &[ApiObject]) -> Result<View> {
    let mut view = View::default();
    for object in objects {
        let key = ObjectKey::new(object.kind, &object.name);
        let changed_at = object.changed_at.ok_or("an object has no time")?;
        let spec = match object.kind {
            Kind::Partner => Partner::default().into(),
            // The API omits their secrets.
            Kind::Account => Account {
                partner: Option::deserialize(&object.spec[field!(Account, partner)])?,
                ..Account::default()
            }
            .into(),
            Kind::Transfer => Shown::<Transfer>::deserialize(&object.spec)?.resource.into(),
            kind => kind.deserialize_spec(&object.spec)?,
        };

        let restored = Object {
            id: ObjectId::new(&key, object.revision, changed_at),
            name: object.name.clone(),
            spec,
            revision: object.revision,
            changed_by: String::new(),
            changed_at,
        };
        view.restore(&key, Some(&restored))?;
    }

    Ok(view)
}

/// Writes the events to the journal of a node that has never run, and the files below `root`. They match `objects.yaml`.
pub fn write(node: &NodeConfig, root: &Path, objects: &[ApiObject]) -> Result {
    let now = Clock::system().now();
    let mut history = History {
        root,
        view: Arc::new(view_of(objects)?),
        events: Vec::new(),
    };

    for age in 1..=ORDERS {
        history.order(now - Duration::from_secs(26) * age * age, age)?;
    }
    history.stuck_order(now - STUCK_FOR)?;

    for days in [-1, 0] {
        let midnight = now.start_of_day(&jiff::tz::TimeZone::UTC, days);
        history.deadline("acme", midnight + HOUR * 6, midnight + HOUR * 11 / 2)?;
        // Only yesterday's order was late, so that the stuck file is the only alert.
        let arrival = if days == 0 {
            midnight - HOUR / 3
        } else {
            midnight + HOUR * 2 / 3
        };
        history.deadline("globex", midnight, arrival)?;
    }

    history.events.retain(|(time, _)| *time < now);
    history.events.sort_by_key(|(time, _)| *time);

    let clock = Clock::fixed(now);
    let journal = Journal::open(&node.events_dir(), &node.name, clock.clone())?;
    let view = history.view;
    journal.set_view(Arc::new(move || view.clone()));

    for (time, event) in history.events {
        clock.set(time);
        journal.record(event);
    }

    journal.stop_after(Event::NodeStopped {
        reason: "end of the demo's sample history".to_owned(),
    });

    Ok(())
}

impl History<'_> {
    fn deadline(&mut self, account: &str, due: UnixMillis, arrival: UnixMillis) -> Result {
        let missing = DeadlineProgress {
            transfer: None,
            account: Some(account.parse()?),
            deadline: account.parse()?,
            due,
            expected: 1,
            arrived: 0,
            arrived_at: None,
        };
        let progress = DeadlineProgress {
            arrived: 1,
            arrived_at: Some(arrival),
            ..missing.clone()
        };

        if arrival <= due {
            self.events.push((arrival, Event::DeadlineMet { progress }));
        } else {
            self.events.extend([
                (due, Event::DeadlineMissed { progress: missing }),
                (arrival, Event::DeadlineRecovered { progress }),
            ]);
        }

        Ok(())
    }

    /// Stores an order that the transfer of its partner does not take.
    fn stuck_order(&mut self, time: UnixMillis) -> Result {
        let order = Order::new("globex", "Order.csv".to_owned(), time, 0);
        self.upload(&order)?;
        self.store(&order, "/partners/globex/inbox")?;
        Ok(())
    }

    /// Invents an order that was delivered and archived.
    fn order(&mut self, time: UnixMillis, age: u32) -> Result {
        let account = if age.is_multiple_of(3) { "globex" } else { "acme" };
        let order = Order::new(account, format!("PO-{}.csv", 7700 - age), time, age);
        let tracking = self.upload(&order)?;

        let storage = Name::parse("files")?;
        let put = |folder: &str| -> Result<TransferredFile> {
            Ok(TransferredFile {
                target_storage: Some(storage.clone()),
                target: Some(self.store(&order, folder)?),
                sha256: Some(order.sha256()),
                origin: Box::new(FileOrigin::new(tracking.as_ref(), &self.view)),
                destinations: vec![format!("files:/erp/{account}/inbox")],
                ..TransferredFile::new(
                    format!("{account}-in").parse()?,
                    StoragePath::new(&storage, &order.source()?),
                    order.size(),
                )
            })
        };
        let events = [
            Event::TransferDelivered {
                file: put(&format!("/erp/{account}/inbox"))?,
            },
            Event::TransferCompleted {
                file: put(&format!("/archive/{account}"))?,
                action: SourceAction::Archived,
            },
        ];

        let delivered = time + Duration::from_secs(1);
        self.events.extend(events.map(|event| (delivered, event)));
        Ok(())
    }

    /// Invents the arrival of an order in the inbox of its account.
    fn upload(&mut self, order: &Order) -> Result<Option<Tracking>> {
        let account = order.account;
        let sender_id = self.view.id_of(&ObjectKey::new(Kind::Account, &Name::parse(account)?));
        let tracking = Tracking::generate(order.time, account.to_owned(), sender_id);

        let upload = FileOperation {
            verb: FileVerb::Arrived,
            account: account.parse()?,
            peer: ([192, 0, 2, account.len() as u8], 50_000).into(),
            service: "sftp".parse()?,
            protocol: "sftp",
            session: SessionId(order.age.into()),
            bytes: order.size(),
            duration_us: 40_000,
            outcome: EventOutcome::Success,
            path: VirtualPath::parse(format!("/inbox/{}", order.name).as_bytes())?,
            target: None,
            details: Box::new(FileDetails {
                tracking: tracking.clone(),
                storage: Some(Name::parse("files")?),
                storage_path: Some(order.source()?),
                size: Some(order.size()),
                sha256: Some(order.sha256()),
                via: Some(ArrivalRoute::Upload),
                ..FileDetails::default()
            }),
        };
        self.events.push((order.time, Event::FileOperation(upload)));
        Ok(tracking)
    }

    /// Writes an order to a folder of the storage, and returns its path there.
    fn store(&self, order: &Order, folder: &str) -> Result<VirtualPath> {
        let stored = self.root.join(folder.trim_start_matches('/'));
        sys::create_private_dir(&stored)?;

        let file = stored.join(&order.name);
        let modified = std::time::UNIX_EPOCH + Duration::from_millis(order.time.0.try_into()?);
        std::fs::write(&file, &order.content)?;
        std::fs::File::open(&file)?.set_modified(modified)?;

        Ok(VirtualPath::parse(format!("{folder}/{}", order.name).as_bytes())?)
    }
}

/// A file that a partner has uploaded.
struct Order {
    account: &'static str,
    name: String,
    time: UnixMillis,
    /// Determines its number, its size and its session.
    age: u32,
    content: String,
}

impl Order {
    fn new(account: &'static str, name: String, time: UnixMillis, age: u32) -> Self {
        let lines = format!("{},A-{age},12\n", 7700 - age).repeat((age * 37 % 400 + 20) as usize);
        Self {
            account,
            name,
            time,
            age,
            content: format!("order,article,quantity\n{lines}"),
        }
    }

    fn size(&self) -> u64 {
        self.content.len() as u64
    }

    fn sha256(&self) -> String {
        hex::encode(sha256(self.content.as_bytes()))
    }

    /// Returns where it arrived.
    fn source(&self) -> Result<VirtualPath> {
        let path = format!("/partners/{}/inbox/{}", self.account, self.name);
        Ok(VirtualPath::parse(path.as_bytes())?)
    }
}

#[cfg(test)]
mod tests {
    use argosy_events::Attribution;
    use serde_json::json;

    use super::*;

    #[test]
    fn invented_files_belong_to_their_account_and_partner() {
        let at = UnixMillis(1_800_000_000_123);
        let object = |kind: Kind, spec: serde_json::Value| -> ApiObject {
            let object = json!({"kind": kind, "name": "acme", "revision": 7, "changed_at": at, "spec": spec});
            serde_json::from_value(object).unwrap()
        };
        let objects = [
            object(Kind::Partner, json!({})),
            object(Kind::Account, json!({"partner": "acme"})),
        ];
        let id = |kind| Some(ObjectId::new(&ObjectKey::new(kind, &objects[0].name), 7, at));
        let root = tempfile::tempdir().unwrap();
        let mut history = History {
            root: root.path(),
            view: Arc::new(view_of(&objects).unwrap()),
            events: Vec::new(),
        };
        history.order(at, 1).unwrap();
        assert_eq!(history.events.len(), 3);
        for (_, event) in &history.events {
            let attribution = Attribution::new(event, &history.view);
            assert_eq!(attribution.account_id, id(Kind::Account), "{event:?}");
            assert_eq!(attribution.partner_id, id(Kind::Partner), "{event:?}");
        }
    }
}
