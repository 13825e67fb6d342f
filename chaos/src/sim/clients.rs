//! Clients of a simulated cluster. Each sends one operation at a time to a random node and records the outcome.

use std::time::Duration;

use argosy_cluster::sim::{SimCluster, SimRng, now, sleep};
use argosy_cluster::{ProposeError, RequestId};

use super::limits::MAX_ATTEMPTS;
use super::machine::{Put, PutOutcome, Registers, RegistersView};
use crate::oracle::{Action, History, Operation, Outcome, RegisterPool, RegisterValue};

/// A simulated client.
pub struct Client {
    /// The simulated cluster.
    pub cluster: SimCluster,
    /// History in which operations are recorded.
    pub history: History,
    /// Registers shared with the other clients.
    pub registers: RegisterPool,
    /// Source of this client's random choices.
    pub rng: SimRng,
    /// Client ID.
    pub process: u64,
    /// Maximum pause between two operations.
    pub max_pause: Duration,
    /// Timeout of one attempt.
    pub timeout: Duration,
}

impl Client {
    /// Issues operations until the run ends.
    pub async fn run(mut self) {
        loop {
            let pause = u64::try_from(self.max_pause.as_micros()).unwrap_or(u64::MAX);
            sleep(Duration::from_micros(5_000 + self.rng.below(pause))).await;
            let selected = self.registers.pick(&mut self.rng);
            let action = match self.rng.below(10) {
                0..4 => Action::Read,
                4..7 => Action::Write { expected: None },
                _ => Action::Write {
                    expected: Some(selected.last_revision),
                },
            };
            self.execute(selected.register, action).await;
        }
    }

    fn random_node(&mut self) -> u64 {
        self.rng.pick(&self.cluster.ids()).copied().unwrap_or(0)
    }

    /// Picks a random feature level for the next command, up to the level that all nodes support. Retries keep the same
    /// level.
    fn random_feature_level(&mut self) -> u32 {
        let node = self.random_node();
        let agreed = self
            .cluster
            .status(node)
            .map_or(1, |status| status.feature_level.max(1));
        1 + u32::try_from(self.rng.below(u64::from(agreed))).unwrap_or(0)
    }

    async fn execute(&mut self, key: u64, action: Action) {
        let number = self.history.next_number();
        let invoked = now();

        let pending = Operation {
            number,
            process: self.process,
            node: String::new(),
            key: format!("register {key}"),
            action,
            invoked,
            completed: invoked,
            outcome: Outcome::Unknown("still in flight at the end of the run".to_owned()),
            tries: 0,
        };
        self.history.record_invocation(pending.clone());

        let (node, outcome, tries) = match action {
            Action::Read => self.read(key).await,
            Action::Write { expected } => self.write(number, key, expected).await,
        };

        match &outcome {
            Outcome::Read(Some(RegisterValue { revision, .. }))
            | Outcome::Written { revision }
            | Outcome::Stale {
                current: Some(revision),
            } => self.registers.observe(key, *revision),
            _ => {}
        }

        self.history.record_completion(Operation {
            node: format!("node {node}"),
            completed: now(),
            outcome,
            tries,
            ..pending
        });
    }

    async fn read(&mut self, key: u64) -> (u64, Outcome, u32) {
        let via = self.random_node();
        let outcome = match self.cluster.read::<RegistersView>(via, self.timeout).await {
            Ok(view) => Outcome::Read(view.registers.get(&key).copied()),
            Err(error) => Outcome::Failed(error.to_string()),
        };
        (via, outcome, 1)
    }

    /// Retries with the same request ID until the outcome is known. After an attempt with an unknown outcome, a later
    /// retryable error does not prove that the write failed.
    async fn write(&mut self, number: u64, key: u64, expected: Option<u64>) -> (u64, Outcome, u32) {
        let request = RequestId((u128::from(number) << 32).to_be_bytes());
        let mut unknown = None;
        let mut last_error = String::new();
        let mut via = 0;
        let level = self.random_feature_level();

        let put = Put {
            number,
            key,
            guard: key,
            expected,
            level,
        };

        for tries in 1..=MAX_ATTEMPTS {
            via = self.random_node();
            match self
                .cluster
                .propose::<Registers<2>>(via, request, &put, self.timeout)
                .await
            {
                Ok(applied) => {
                    let outcome = match applied.outcome {
                        PutOutcome::Written => Outcome::Written {
                            revision: applied.revision,
                        },
                        PutOutcome::Stale(current) => Outcome::Stale { current: Some(current) },
                    };
                    return (via, outcome, tries);
                }
                Err(ProposeError::Unavailable { reason }) => last_error = reason,
                // A permanent rejection. Whatever earlier attempts returned, the write must not have been applied.
                Err(error @ ProposeError::RequestReused { .. }) => {
                    return (via, Outcome::Failed(error.to_string()), tries);
                }
                Err(error) => drop(unknown.get_or_insert(error.to_string())),
            }

            sleep(Duration::from_millis(10 + self.rng.below(150))).await;
        }

        let outcome = match unknown {
            Some(reason) => Outcome::Unknown(reason),
            None => Outcome::Failed(last_error),
        };
        (via, outcome, MAX_ATTEMPTS)
    }
}
