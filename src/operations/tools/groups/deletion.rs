//! `--delete` for consumer, share and streams groups. A coordinator refuses to delete a group with members.
//!
//! "Java's order" is that of the `HashMap` in which Kafka's tool keeps the groups.

use std::collections::HashMap;

use serde_json::json;

use super::failure::Outcome;
use super::internal_topics;
use super::session::{Kind, Session};
use kavka_cluster_client::{ClusterError, take_group};
use kavka_config::java::java_order::{DEFAULT_CAPACITY, java_hash, sort_as_java_hash_map, sort_by_hash};
use kavka_protocol::ErrorCode;
use kavka_shell::java_style::{distinct, joined};
use kavka_shell::say;

/// The groups that this tool does not even ask the coordinator to delete, each with its state. The state is
/// `None` if no group of the tool's kind has the name.
type Unfit = Vec<(String, Option<&'static str>)>;

pub(super) async fn delete(session: &Session<'_>) -> Outcome {
    let mut groups = distinct(session.chosen_groups().await?);
    let unfit = match session.kind {
        Kind::Consumer => Vec::new(),
        _ => take_unfit(session, &mut groups).await?,
    };
    // Java's order decides in which order the internal topics of the groups are looked up.
    sort_as_java_hash_map(&mut groups, |group| group);
    // Only the tool for streams groups has this flag.
    let topics = match session.call.flags.has_if_declared("delete-all-internal-topics") {
        true => internal_topics::of_groups(session, &groups).await,
        false => HashMap::new(),
    };
    let mut results = session.cluster.delete_groups(&groups).await;
    let (mut deleted, mut refused) = (Vec::new(), Vec::new());
    for group in groups {
        match take_group(&mut results, &group) {
            Ok(()) => deleted.push(group),
            Err(error) => refused.push((group, error)),
        }
    }
    // Java's order decides in which order the internal topics of the deleted groups are removed.
    sort_as_java_hash_map(&mut deleted, |group| group);
    let topic_failures = internal_topics::delete_with_groups(session, &deleted, &topics).await;
    report(session, &deleted, unfit, refused);
    if !topics.is_empty() && !deleted.is_empty() {
        deleted.retain(|group| topics.contains_key(group));
        report_topics(session, &deleted, topic_failures);
    }
    Ok(())
}

/// Leaves in `groups` only the empty groups of the tool's kind, and returns the others. DeleteGroups itself
/// would delete a group of any type.
async fn take_unfit(session: &Session<'_>, groups: &mut Vec<String>) -> Outcome<Unfit> {
    let listed = session.all_groups().await?;
    let states: HashMap<&str, &'static str> = listed
        .iter()
        .map(|it| (&*it.group_id, session.kind.state(&it.state)))
        .collect();
    let mut unfit = Vec::new();
    for group in std::mem::take(groups) {
        match states.get(group.as_str()).copied() {
            Some("Empty") => groups.push(group),
            state => unfit.push((group, state)),
        }
    }
    Ok(unfit)
}

/// The groups that were not deleted, each with its exception, in the order in which Kafka's tool prints them.
fn exceptions(kind: Kind, mut unfit: Unfit, refused: Vec<(String, ClusterError)>) -> Vec<(String, String)> {
    // Kafka's tool for share groups copies the unfit ones into a map that is just large enough, for which a
    // capacity of 0 stands.
    let capacity = if kind == Kind::Share && !unfit.is_empty() {
        0
    } else {
        DEFAULT_CAPACITY
    };
    // Groups in the same bucket of the final map keep the order in which they enter it, so this sort counts.
    sort_as_java_hash_map(&mut unfit, |(group, _)| group);
    let unfit = unfit
        .iter()
        .map(|(group, state)| (group.clone(), unfit_exception(kind, group, *state)));
    let refused = refused
        .into_iter()
        .map(|(group, error)| (group, error.java_text()));
    let mut failed = Vec::from_iter(unfit.chain(refused));
    sort_by_hash(&mut failed, capacity, |(group, _)| java_hash(group));
    failed
}

fn unfit_exception(kind: Kind, group: &str, state: Option<&str>) -> String {
    let title = if kind == Kind::Share { "Share" } else { "Streams" };
    let (class, message) = match state {
        Some("Dead") => (
            "java.lang.IllegalStateException".to_owned(),
            format!("{title} group '{group}' group state is DEAD."),
        ),
        Some(_) => (
            ClusterError::from(ErrorCode::NonEmptyGroup).java_class(),
            format!("{title} group '{group}' is not EMPTY."),
        ),
        None if kind == Kind::Share => (
            ClusterError::from(ErrorCode::GroupIdNotFound).java_class(),
            format!("Group '{group}' is not a share group."),
        ),
        None => (
            "java.lang.IllegalArgumentException".to_owned(),
            format!("Group '{group}' does not exist or is not a streams group."),
        ),
    };
    format!("{class}: {message}")
}

fn report(session: &Session<'_>, deleted: &[String], unfit: Unfit, refused: Vec<(String, ClusterError)>) {
    let failed = exceptions(session.kind, unfit, refused);
    let (call, kind) = (session.call, session.kind.name());
    let (names, end) = match session.kind {
        Kind::Streams => (format!("'{}'", deleted.join("', '")), "."),
        _ => (joined(deleted.iter().map(|group| format!("'{group}'")), ", "), ""),
    };
    if failed.is_empty() {
        say!(
            call,
            "Deletion of requested {kind} groups ({names}) was successful."
        );
    } else {
        session.error(&format!("Deletion of some {kind} groups failed:"));
        for (group, exception) in &failed {
            say!(call, "* Group '{group}' could not be deleted due to: {exception}");
        }
        if !deleted.is_empty() {
            say!(
                call,
                "\nThese {kind} groups were deleted successfully: {names}{end}"
            );
        }
    }
    let deleted = deleted.iter().map(|group| json!({"group": group, "error": null}));
    let failed = failed
        .iter()
        .map(|(group, exception)| json!({"group": group, "error": exception}));
    session.print_json("groups", deleted.chain(failed).collect());
}

fn report_topics(session: &Session<'_>, groups: &[String], mut failures: Vec<(String, ClusterError)>) {
    let call = session.call;
    if failures.is_empty() {
        let names = groups.join("', '");
        return say!(
            call,
            "Deletion of associated internal topics of the streams groups ('{names}') was successful."
        );
    }
    call.out
        .problem("Deletion of some associated internal topics failed:");
    sort_as_java_hash_map(&mut failures, |(group, _)| group);
    for (group, error) in failures {
        let exception = error.java_text();
        say!(
            call,
            "* Internal topics of the streams group '{group}' could not be deleted due to: {exception}"
        );
    }
}
