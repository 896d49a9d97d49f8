//! All that a search finds, as a file that is sent while the search runs.

use std::io;

use axum::body::Body;
use bytes::Bytes;
use futures_util::stream::poll_fn;
use tokio::sync::mpsc;
use tokio::task::spawn_local;

use super::choice::{Choice, Origin};
use super::reading::{decoder, fetch, problem_of};
use crate::cluster_client::admin::offsets::IsolationLevel;
use crate::console::pages::topics::subject::Subject;
use crate::console::reply::{ConsoleResult, Problem, Reply};
use crate::console::visit::Visit;
use crate::io::http::ConnectionPulse;
use crate::protocol::ErrorCode;
use crate::tools::records::{Layout, Scan, ScanStart};

const PIECES_AHEAD_MAX: usize = 2;

pub(super) async fn start(visit: &Visit) -> ConsoleResult {
    let subject = Subject::of(visit, "topic").await?;
    let (layout, ending) = match visit.query.text("as") {
        Some("csv") => (Layout::Csv, "csv"),
        _ => (Layout::Json, "jsonl"),
    };
    let scan = scan_of(visit, &subject, layout).await?;
    let busy = |_| Problem::unavailable("Other exports are running. Try again when one has ended.");
    let turn = visit.console.exports.clone().try_acquire_owned().map_err(busy)?;
    let (sender, mut pieces) = mpsc::channel::<io::Result<Bytes>>(PIECES_AHEAD_MAX);
    let (console, session, pulse) = (visit.console.clone(), visit.session.clone(), visit.pulse.clone());
    let (to_browser, pulse_of_sink) = (sender.clone(), pulse.clone());
    let sink = move |piece: Vec<u8>| {
        pulse_of_sink.iter().for_each(ConnectionPulse::beat);
        to_browser
            .blocking_send(Ok(piece.into()))
            .map_err(|_| io::ErrorKind::BrokenPipe.into())
    };
    spawn_local(async move {
        let mut watch = |_: &_| {
            pulse.iter().for_each(ConnectionPulse::beat);
            let is_logged_in = console.shared_session.is_some() || console.sessions.holds(&session);
            match is_logged_in && !sender.is_closed() {
                true => Ok(()),
                false => Err(io::Error::other("The session or the download has ended.")),
            }
        };
        let outcome = scan.run(Box::new(sink), &mut watch).await;
        let gaps = outcome
            .as_ref()
            .map_or_else(ToString::to_string, |tally| tally.gaps().join(" "));
        if !gaps.is_empty() {
            let _ = sender.send(Ok(layout.incomplete(&gaps).into())).await;
        }
        // An error also breaks the connection. That alone would not show behind a proxy that speaks HTTP/1.0.
        if outcome.is_err() {
            // The server must first take and write the last line, or the error would discard it.
            let _ = sender.reserve_many(PIECES_AHEAD_MAX).await;
            tokio::task::yield_now().await;
            let _ = sender.send(Err(io::Error::other(gaps))).await;
        }
        drop(turn);
    });
    let body = Body::from_stream(poll_fn(move |context| pieces.poll_recv(context)));
    Ok(Reply::Stream(format!("{}.{ending}", subject.name), body))
}

async fn scan_of(visit: &Visit, subject: &Subject<'_>, layout: Layout) -> ConsoleResult<Scan> {
    let all = &subject.topic.partitions;
    let choice = Choice::of(&visit.query, all.len())?;
    // A refusal must come as a page, which it no longer can once the file has begun.
    let led = all.iter().find(|partition| partition.leader.is_some());
    let trial = fetch(
        visit,
        subject,
        led.map_or(0, |it| it.index),
        0,
        1,
        IsolationLevel::ReadCommitted,
    )
    .await;
    if let Some(error) = trial
        .err()
        .filter(|error| error.code() == ErrorCode::TopicAuthorizationFailed)
    {
        return Err(problem_of(&error, subject));
    }
    let chosen = visit
        .query
        .text("partition")
        .and_then(|_| all.get(choice.partitions));
    Ok(Scan {
        cluster: visit.cluster.clone(),
        topic: subject.topic.clone(),
        partitions: chosen
            .unwrap_or(all)
            .iter()
            .map(|partition| subject.id_of(partition))
            .collect(),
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
