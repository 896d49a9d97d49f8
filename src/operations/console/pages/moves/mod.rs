//! Replicas and leaderships that move, or should.
//!
//! ```text
//! running     the reassignments and the copies between log directories, with their progress
//! throttles   the rate to which a reassignment is limited
//! cancel      cancels reassignments
//! balance     what `kavka balance` would do
//! elections   hands partitions back to their preferred leaders
//! ```

mod balance;
mod cancel;
mod elections;
mod running;
mod throttles;

use std::collections::BTreeSet;

use maud::{Html, html};

use super::Route;
use crate::link::Link;
use crate::view::Section::Moves;
use crate::view::{Page, text, widgets};
use crate::visit::Visit;
use kavka_balance::survey;
use kavka_cluster_client::admin::reassignments::Reassignment;
use kavka_concepts::TopicPartition;
use kavka_concepts::node_report::NodeReport;
use kavka_health::healing::Healing;

/// A route `shows` a page, `prepares` a change with a form or a preview, or `changes` the cluster on a POST.
pub(super) const ROUTES: &[Route] = &[
    Route::shows("moves", Moves, |visit| Box::pin(running::show(visit))),
    Route::prepares("moves-cancel", Moves, |visit| Box::pin(cancel::preview(visit))),
    Route::changes("moves-cancel", Moves, |visit| Box::pin(cancel::cancel(visit))),
    Route::shows("balance", Moves, |visit| Box::pin(balance::show(visit))),
    Route::shows("balance-plan", Moves, |visit| Box::pin(balance::download(visit))),
    Route::shows("leaders", Moves, |visit| Box::pin(elections::preview(visit))),
    Route::changes("leaders", Moves, |visit| Box::pin(elections::elect(visit))),
];

fn page(tab: &str, body: Html) -> Page {
    let tabs = [
        ("moves", "Running"),
        ("balance", "Balance"),
        ("leaders", "Preferred leaders"),
    ];
    let tabs = tabs.map(|(path, name)| (Link::to(path), name));
    Page::new("Moves", html! { (widgets::tabs(&tabs, tab)) (body) })
}

async fn reports(visit: &Visit) -> Vec<NodeReport> {
    // The brokers that were last listed are asked.
    let _ = visit.cluster.nodes().await;
    survey::reports(&visit.cluster).await.into_values().collect()
}

/// The console does not cancel these, because self-healing would only start them again.
async fn moves_of_healer(visit: &Visit) -> BTreeSet<TopicPartition> {
    Healing::of(&reports(visit).await)
        .map(|it| it.own_moves())
        .unwrap_or_default()
}

const HOW_TO_STOP_HEALING: &str = "The console does not cancel the moves of self-healing, which would start them \
    again. Set kavka.self.healing to off for all brokers, and it cancels them where that is safe.";

fn partition_link(partition: &TopicPartition) -> Html {
    html! { a href=(Link::topic(&partition.topic)) { (text::name(&partition.to_string())) } }
}

/// Links to these brokers, none of which is marked as in trouble.
fn brokers(ids: &[i32]) -> Html {
    widgets::brokers(ids, |_| false)
}

/// The replicas before a reassignment, and those after it. While it runs, `replicas` holds both, in the order
/// of the target. The cluster does not keep the old order.
fn ends_of(reassignment: &Reassignment) -> [Vec<i32>; 2] {
    let replicas_without = |left_out: &[i32]| -> Vec<i32> {
        let replicas = reassignment.replicas.iter().copied();
        replicas.filter(|id| !left_out.contains(id)).collect()
    };
    let before = replicas_without(&reassignment.adding);
    let after = replicas_without(&reassignment.removing);
    [before, after]
}
