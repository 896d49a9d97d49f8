//! Repeats the jobs of a process that outlasts outages, and tells when one begins or ceases to fail.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::LocalBoxFuture;
use tokio::time::sleep;

use crate::outcomes::{Message, Outcome};
use crate::{CopyError, CopyResult};

pub struct Jobs<'p> {
    /// It is "mirror" or "backup".
    owner: &'static str,
    second: Duration,
    print: &'p dyn Fn(&Message),
    pub failures: RefCell<BTreeMap<String, String>>,
}

impl<'p> Jobs<'p> {
    pub fn new(owner: &'static str, second: Duration, print: &'p dyn Fn(&Message)) -> Self {
        Self {
            owner,
            second,
            print,
            failures: RefCell::default(),
        }
    }

    /// Ends only with an error that is fatal.
    pub fn repeat<'a>(
        &'a self,
        job: &'a str,
        seconds: u32,
        mut step: impl AsyncFnMut() -> CopyResult + 'a,
    ) -> LocalBoxFuture<'a, CopyError> {
        Box::pin(async move {
            let mut has_failed = false;
            loop {
                match step().await {
                    Err(error @ CopyError::Fatal(_)) => return error,
                    // One failure is normal while a leader moves.
                    Err(_) if !has_failed => {
                        has_failed = true;
                        sleep(self.second).await;
                        continue;
                    }
                    result => {
                        has_failed = result.is_err();
                        self.note(job, result);
                    }
                }
                sleep(self.second * seconds).await;
            }
        })
    }

    pub fn note(&self, job: &str, result: CopyResult) {
        let mut failures = self.failures.borrow_mut();
        match result {
            Ok(()) if failures.remove(job).is_some() => {
                (self.print)(&format!("The {} continues {job}.", self.owner).into())
            }
            Ok(()) => {}
            Err(error) => {
                if failures.insert(job.to_owned(), error.to_string()) != Some(error.to_string()) {
                    let (owner, job) = (self.owner, job.to_owned());
                    (self.print)(&Message::from(Outcome::JobFails { owner, job }).and(" ", error));
                }
            }
        }
    }
}
