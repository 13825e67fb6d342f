//! A watch channel that wakes its receivers in the order in which they began to wait.
//!
//! tokio's channel holds the value, but no task waits on it, because it wakes its receivers in random order.

use openraft_rt::watch::{RecvError, SendError, Watch, WatchReceiver, WatchSender};
use openraft_rt::{OptionalSend, OptionalSync};
use tokio::sync::watch;

use crate::raft::IndexWatch;

/// The watch channel of the simulated runtime.
pub struct OrderedWatch;

/// The sending half of an [`OrderedWatch`].
pub struct Sender<T> {
    value: watch::Sender<T>,
    /// Dropped after `value`, so that the receivers that it wakes can find the channel closed.
    notifier: Notifier,
}

/// The receiving half of an [`OrderedWatch`].
pub struct Receiver<T> {
    value: watch::Receiver<T>,
    notifications: IndexWatch,
}

/// Wakes the receivers on request, and when it is dropped.
#[derive(Clone, Default)]
struct Notifier(IndexWatch);

impl Notifier {
    fn notify(&self) {
        self.0.set(self.0.get() + 1);
    }
}

impl Drop for Notifier {
    fn drop(&mut self) {
        self.notify();
    }
}

impl Watch for OrderedWatch {
    type Sender<T: OptionalSend + OptionalSync> = Sender<T>;
    type Receiver<T: OptionalSend + OptionalSync> = Receiver<T>;
    type Ref<'a, T: OptionalSend + 'a> = watch::Ref<'a, T>;

    fn channel<T: OptionalSend + OptionalSync>(initial: T) -> (Sender<T>, Receiver<T>) {
        let sender = Sender {
            value: watch::Sender::new(initial),
            notifier: Notifier::default(),
        };
        let receiver = sender.subscribe();
        (sender, receiver)
    }
}

impl<T: OptionalSend + OptionalSync> WatchSender<OrderedWatch, T> for Sender<T> {
    fn send(&self, value: T) -> Result<(), SendError<T>> {
        self.value.send(value).map_err(|error| SendError(error.0))?;
        self.notifier.notify();
        Ok(())
    }

    fn send_if_modified<F: FnOnce(&mut T) -> bool>(&self, modify: F) -> bool {
        let is_modified = self.value.send_if_modified(modify);
        if is_modified {
            self.notifier.notify();
        }
        is_modified
    }

    fn borrow_watched(&self) -> <OrderedWatch as Watch>::Ref<'_, T> {
        self.value.borrow()
    }

    fn subscribe(&self) -> Receiver<T> {
        Receiver {
            value: self.value.subscribe(),
            notifications: self.notifier.0.clone(),
        }
    }
}

impl<T: OptionalSend + OptionalSync> WatchReceiver<OrderedWatch, T> for Receiver<T> {
    async fn changed(&mut self) -> Result<(), RecvError> {
        let is_changed_or_closed = |_| self.value.has_changed().unwrap_or(true);
        self.notifications.wait_for(is_changed_or_closed).await;

        self.value.changed().await.map_err(|_| RecvError(()))
    }

    fn borrow_watched(&self) -> <OrderedWatch as Watch>::Ref<'_, T> {
        self.value.borrow()
    }

    fn borrow_and_update(&mut self) -> <OrderedWatch as Watch>::Ref<'_, T> {
        self.value.borrow_and_update()
    }
}

// Implemented manually because deriving would require `T: Clone`.
impl<T> Clone for Sender<T> {
    fn clone(&self) -> Self {
        Self {
            value: self.value.clone(),
            notifier: self.notifier.clone(),
        }
    }
}

impl<T> Clone for Receiver<T> {
    fn clone(&self) -> Self {
        Self {
            value: self.value.clone(),
            notifications: self.notifications.clone(),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::time::Duration;

    use parking_lot::Mutex;

    use super::*;
    use crate::sim;

    #[test]
    fn receivers_see_change_and_closure_in_order() {
        let seen = Arc::new(Mutex::new(Vec::new()));
        let scenario = async {
            let (sender, receiver) = OrderedWatch::channel(0);
            for id in 0..20 {
                let mut receiver = receiver.clone();
                let seen = seen.clone();
                sim::spawn(async move {
                    while receiver.changed().await.is_ok() {
                        seen.lock().push(id);
                    }
                    seen.lock().push(20 + id);
                });
            }

            sim::sleep(Duration::from_micros(1)).await;
            sender.send(1).unwrap();
            sim::sleep(Duration::from_micros(1)).await;
            drop(sender);
            sim::sleep(Duration::from_micros(1)).await;
            Ok(sim::now())
        };

        assert_eq!(sim::run(1, scenario), Ok(Duration::from_micros(3)));
        assert_eq!(*seen.lock(), Vec::from_iter(0..40));
    }
}
