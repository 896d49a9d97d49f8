//! The audit trail. An *audit event* is a change or a login, and passes these in order:
//!
//! ```text
//! recorder   takes it, cuts its texts, and leads it through the others
//! recent     remembers it, and holds it back if it only repeats an earlier one
//! keeper     copies the remembered changes to `changes_file`, from which the next start takes them
//! formats    makes a log line of it, and a line of OCSF
//! budget     drops it if its user, or all users together, have written too much
//! file       writes and rotates the audit file, on a thread of its own
//! losses     counts and reports what was not written
//! ```
//!
//! A request never waits for a disk here, and never fails because its event is lost.

mod budget;
mod changes_file;
mod file;
mod formats;
mod keeper;
mod losses;
mod recent;
mod recorder;

pub use changes_file::ChangesFile;
use kavka_concepts::activity::changes::{Actor, Change, ChangeOutcome, Deed};
pub use recorder::{AuditSettings, AuditTrail, VALUES_MAX, bounded_values};

/// Applications do these two all day, with ever new offsets. So they are summed up while those rise.
pub const DELETE_RECORDS: &str = "delete records";
pub const SET_OFFSETS: &str = "set offsets";
/// These succeed only if something goes. Other changes, such as setting a config, may change nothing.
const DELETIONS: [&str; 6] = [
    "delete topic",
    "delete group",
    "delete ACL",
    "delete password",
    "delete schema",
    "delete subject",
];
const LEFT_OUT: &str = "values left out";
const LOG_IN: &str = "log in";
/// Stands for a value that may be a secret.
pub const HIDDEN: &str = "(hidden)";

/// The event of a login. `result` has the user, or else why it has failed. A name that a client has only
/// claimed must be in neither, because it may be a password.
pub fn login(mechanism: &str, listener: &str, host: String, result: Result<String, String>) -> Change {
    let (user, outcome, error) = match result {
        Ok(user) => (user, ChangeOutcome::Done, None),
        Err(reason) => ("(unknown)".to_owned(), ChangeOutcome::Failed, Some(reason)),
    };
    let (listener, request, action) = (listener.to_owned(), mechanism.to_owned(), LOG_IN.to_owned());
    Change {
        actor: Actor {
            user,
            host,
            listener,
            ..Actor::default()
        },
        deed: Deed {
            request,
            action,
            ..Deed::default()
        },
        outcome,
        error,
        ..Change::default()
    }
}

fn is_login(event: &Change) -> bool {
    event.deed.action == LOG_IN
}

fn is_routine(event: &Change) -> bool {
    [DELETE_RECORDS, SET_OFFSETS].contains(&&*event.deed.action)
}

fn is_refused(event: &Change) -> bool {
    matches!(event.outcome, ChangeOutcome::Denied | ChangeOutcome::Failed)
}

/// How much of a budget events like this one may use, in eighths. So a user cannot hide a deletion behind a
/// flood of logins, refusals, commits, throttles or requests that change nothing.
fn eighths_for(event: &Change) -> u64 {
    match event.outcome {
        ChangeOutcome::Denied | ChangeOutcome::Failed => 4,
        _ if is_login(event) => 4,
        _ if event.deed.action == SET_OFFSETS || event.deed.only_adjusts_moves() => 6,
        ChangeOutcome::Unknown => 6,
        ChangeOutcome::Done if DELETIONS.contains(&&*event.deed.action) => 8,
        ChangeOutcome::Done => 7,
    }
}

#[cfg(test)]
mod changes_file_test;
#[cfg(test)]
mod trail_test;
