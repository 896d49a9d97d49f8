//! All that a search finds, as a file that is sent while the search runs.

use std::io;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use axum::body::Body;
use bytes::Bytes;
use futures_util::stream::poll_fn;
use tokio::sync::mpsc;
use tokio::task::{JoinHandle, spawn_local};

use super::choice::{Choice, Origin};
use super::reading::{decoder, fetch, problem_of};
use crate::gate::recheck;
use crate::pages::topics::subject::NamedTopic;
use crate::reply::{ConsoleResult, Problem, Reply};
use crate::visit::Visit;
use kavka_cluster_client::admin::offsets::IsolationLevel;
use kavka_http::ConnectionPulse;
use kavka_protocol::ErrorCode;
use kavka_telemetry::info;
use kavka_tools::records::{Layout, Scan, ScanStart};

/// The search waits when this many pieces of the file have not been taken by the HTTP server yet.
const PIECES_AHEAD_MAX: usize = 2;
const LAST_LINE_TIME: Duration = Duration::from_secs(1);

/// Why the user may no longer read, once that is so. The scan's blocking thread looks at it too.
#[derive(Clone, Default)]
struct Revocation(Arc<OnceLock<String>>);

impl Revocation {
    /// Starts the task that finds the reason. It runs until then, or until it is aborted.
    fn watch(&self, visit: &Visit) -> JoinHandle<()> {
        let (console, session, browser) = (visit.console.clone(), visit.session.clone(), visit.browser);
        let slot = self.0.clone();
        spawn_local(async move {
            let reason = recheck::until_shut_out(&console, &session, browser).await;
            let (user, reason) = (session.user.as_deref(), slot.get_or_init(|| reason).as_str());
            info!(user, %browser, reason, "an export is cut short");
        })
    }

    fn check(&self) -> io::Result<()> {
        match self.0.get() {
            Some(reason) => Err(io::Error::other(reason.clone())),
            None => Ok(()),
        }
    }
}

pub(super) async fn start(visit: &Visit) -> ConsoleResult {
    let topic = NamedTopic::of(visit, "topic").await?;
    let (layout, extension) = match visit.query.text("as") {
        Some("csv") => (Layout::Csv, "csv"),
        _ => (Layout::Json, "jsonl"),
    };
    let scan = scan_of(visit, &topic, layout).await?;
    let busy = |_| Problem::unavailable("Other exports are running. Try again when one has ended.");
    let permit = visit.console.exports.clone().try_acquire_owned().map_err(busy)?;
    let (sender, mut pieces) = mpsc::channel::<io::Result<Bytes>>(PIECES_AHEAD_MAX);
    let (console, session, pulse) = (visit.console.clone(), visit.session.clone(), visit.pulse.clone());
    let revocation = Revocation::default();
    let watcher = revocation.watch(visit);
    let sink = sink_into(sender.clone(), pulse.clone(), revocation.clone());
    spawn_local(async move {
        // The scan calls this while it runs, and stops at an error.
        let mut check_still_wanted = |_: &_| {
            keep_connection_open(pulse.as_ref());
            revocation.check()?;
            // A console without a login has one shared session, which never ends.
            let is_logged_in = console.shared_session.is_some() || console.sessions.holds(&session);
            match is_logged_in && !sender.is_closed() {
                true => Ok(()),
                false => Err(io::Error::other("The session or the download has ended.")),
            }
        };
        let outcome = scan.run(Box::new(sink), &mut check_still_wanted).await;
        watcher.abort();
        // If records may be missing, the last line of the file says why.
        let gaps = match &outcome {
            Ok(tally) => tally.gaps().join(" "),
            Err(error) => error.to_string(),
        };
        if !gaps.is_empty() {
            let _ = sender.send(Ok(layout.incomplete(&gaps).into())).await;
        }
        if outcome.is_err() {
            break_connection(&sender, gaps).await;
        }
        drop(permit);
    });
    let body = Body::from_stream(poll_fn(move |context| pieces.poll_recv(context)));
    Ok(Reply::Stream(format!("{}.{extension}", topic.name), body))
}

/// Returns the function through which the scan passes each piece of the file to the response.
fn sink_into(
    sender: mpsc::Sender<io::Result<Bytes>>,
    pulse: Option<ConnectionPulse>,
    revocation: Revocation,
) -> impl Fn(Vec<u8>) -> io::Result<()> + Send {
    move |piece: Vec<u8>| {
        // One fetch can fill many pieces, and a slow browser can take long over them.
        revocation.check()?;
        keep_connection_open(pulse.as_ref());
        sender
            .blocking_send(Ok(piece.into()))
            .map_err(|_| io::ErrorKind::BrokenPipe.into())
    }
}

/// Tells the HTTP server that the response still advances, so that it does not close the connection.
fn keep_connection_open(pulse: Option<&ConnectionPulse>) {
    if let Some(pulse) = pulse {
        pulse.beat();
    }
}

/// Makes the download fail. A proxy that speaks HTTP/1.0 would hide that, so the file's last line tells too.
async fn break_connection(sender: &mpsc::Sender<io::Result<Bytes>>, reason: String) {
    // The error would discard a line that is not written yet. So this waits until the server has emptied the
    // channel, and then gives it time to write what it has buffered.
    let _ = sender.reserve_many(PIECES_AHEAD_MAX).await;
    tokio::time::sleep(LAST_LINE_TIME).await;
    let _ = sender.send(Err(io::Error::other(reason))).await;
}

/// Makes a trial fetch. A refusal must be shown as a page, which is no longer possible once the file has
/// begun.
async fn require_read_permission(visit: &Visit, topic: &NamedTopic<'_>) -> ConsoleResult<()> {
    let partitions = &topic.metadata.partitions;
    let with_leader = partitions.iter().find(|partition| partition.leader.is_some());
    let index = with_leader.map_or(0, |partition| partition.index);
    let (offset, bytes_max) = (0, 1);
    match fetch(
        visit,
        topic,
        index,
        offset,
        bytes_max,
        IsolationLevel::ReadCommitted,
    )
    .await
    {
        Err(error) if error.code() == ErrorCode::TopicAuthorizationFailed => Err(problem_of(&error, topic)),
        _ => Ok(()),
    }
}

async fn scan_of(visit: &Visit, topic: &NamedTopic<'_>, layout: Layout) -> ConsoleResult<Scan> {
    let all = topic.metadata.partitions.as_slice();
    let choice = Choice::of(&visit.query, all.len())?;
    require_read_permission(visit, topic).await?;
    // If the user has chosen no partition, `choice` has only as many as one page reads. An export reads all.
    let chosen = match visit.query.text("partition") {
        Some(_) => all.get(choice.partitions).unwrap_or(all),
        None => all,
    };
    Ok(Scan {
        cluster: visit.cluster.clone(),
        topic: topic.metadata.clone(),
        partitions: chosen.iter().map(|partition| topic.id_of(partition)).collect(),
        start: match choice.origin {
            Origin::Newest | Origin::Beginning => ScanStart::Offset(0),
            Origin::Offset(offset) => ScanStart::Offset(offset),
            Origin::Time(time_ms) => ScanStart::Time(time_ms),
        },
        isolation_level: choice.isolation_level,
        query: choice.query,
        decoder: decoder(visit).await,
        layout,
        matches_max: u64::MAX,
    })
}
