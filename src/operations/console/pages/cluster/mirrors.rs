//! The tables of the cluster's mirrors and backups. The findings above them say what holds one up.

use maud::{Html, html};

use crate::link::Link;
use crate::view::table::{TableColumn, sort_keys};
use crate::view::{Tone, text, widgets};
use crate::visit::Visit;
use kavka_health::mirrors::{Activity, BackupSummary, MirrorSummary};

pub(super) fn card(visit: &Visit, mirrors: &[MirrorSummary<'_>]) -> Html {
    if mirrors.is_empty() {
        return html! {};
    }
    let columns = [
        TableColumn::text("Mirror"),
        TableColumn::text("State"),
        TableColumn::number("Topics"),
        TableColumn::number("Stopped"),
        TableColumn::number("Promoted"),
        TableColumn::number("Lag"),
        TableColumn::number("Behind"),
        TableColumn::number("Age of group offsets"),
    ];
    let keys = |it: &&MirrorSummary<'_>| {
        sort_keys![
            it.name,
            it.state.name(),
            it.topics,
            it.stopped_topics,
            it.promoted_topics,
            it.lag,
            it.behind_ms,
            it.checkpoint_ms_ago
        ]
    };
    let table = visit.table(columns).named("mirrors").already_sorted_by("Mirror");
    widgets::card(
        "Mirrors",
        table.whole(Vec::from_iter(mirrors), keys, |it| row(it)),
    )
}

pub(super) fn backups_card(visit: &Visit, backups: &[BackupSummary<'_>]) -> Html {
    if backups.is_empty() {
        return html! {};
    }
    let columns = [
        TableColumn::text("Backup"),
        TableColumn::text("State"),
        TableColumn::number("Topics"),
        TableColumn::number("Age"),
        TableColumn::number("Reported"),
    ];
    let keys = |it: &&BackupSummary<'_>| {
        sort_keys![it.url, it.state, it.topics, it.complete_ms_ago, it.report_ms_ago]
    };
    let table = visit.table(columns).named("backups").already_sorted_by("Backup");
    let table = table.whole(Vec::from_iter(backups), keys, |it| {
        let tone = match it.state {
            "fresh" => Tone::Good,
            "old" => Tone::Bad,
            _ => Tone::Warn,
        };
        html! {
            tr {
                td.wide { a href=(Link::to("backup").with("url", it.url)) { (text::name(it.url)) } }
                td { (widgets::badge(tone, it.state)) }
                td.number { (text::number(it.topics)) }
                td.number { (text::or_unknown(it.complete_ms_ago.map(text::duration))) }
                td.number { (text::duration(it.report_ms_ago)) " ago" }
            }
        }
    });
    widgets::card("Backups", table)
}

fn row(mirror: &MirrorSummary<'_>) -> Html {
    let tone = match mirror.state {
        Activity::Running if mirror.stopped_topics > 0 => Tone::Warn,
        Activity::Running => Tone::Good,
        Activity::Silent => Tone::Bad,
        Activity::Ended => Tone::Plain,
    };
    html! {
        tr {
            td.wide { a href=(Link::to("mirror").with("name", mirror.name)) { (text::name(mirror.name)) } }
            td { (widgets::badge(tone, mirror.state.name())) }
            td.number { (text::number(mirror.topics)) }
            td.number { (text::number(mirror.stopped_topics)) }
            td.number { (text::number(mirror.promoted_topics)) }
            td.number { (text::or_unknown(mirror.lag.map(text::number))) }
            td.number { (text::or_unknown(mirror.behind_ms.map(text::duration))) }
            td.number { (text::or_unknown(mirror.checkpoint_ms_ago.map(|ms| text::duration(ms) + " ago"))) }
        }
    }
}
