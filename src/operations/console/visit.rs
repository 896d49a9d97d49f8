//! One request of a user who has been let in.

use std::net::IpAddr;
use std::rc::Rc;
use std::time::Duration;

use tokio::sync::OwnedSemaphorePermit;

use super::fields::Fields;
use super::gate::{Browser, Session};
use super::history::Point;
use super::link::Link;
use super::reply::{ConsoleResult, Problem};
use super::server::Console;
use super::view::table::{Table, TableColumn};
use kavka_cluster_client::Cluster;
use kavka_http::ConnectionPulse;

/// A broker that has just died is still named as the leader. A page gives up on it after this time, and does
/// not wait for its successor.
const SHORT_TIMEOUT: Duration = Duration::from_secs(2);

pub(super) struct Visit {
    pub(super) console: Rc<Console>,
    pub(super) session: Rc<Session>,
    pub(super) browser: Browser,
    /// The other end of the connection, which is the browser or a proxy.
    pub(super) peer: IpAddr,
    /// A long response uses it to keep its connection open.
    pub(super) pulse: Option<ConnectionPulse>,
    /// A Kafka client that is logged in as the user. Its calls give up after a few seconds.
    pub(super) cluster: Cluster,
    /// The address that was asked for.
    pub(super) here: Link,
    /// The parameters of the URL. They name the topic or group that a page is about. They do so for a POST
    /// too, because a browser would change the line ends of a name in a form's field.
    pub(super) query: Fields,
    /// The fields in the body of a POST. Other requests have none.
    pub(super) form: Fields,
    pub(super) now_ms: i64,
}

impl Visit {
    /// What a field of a form shows: what was sent in it, if the form is shown again, or else what the
    /// address says.
    pub(super) fn typed(&self, name: &str) -> Option<&str> {
        self.form.exact(name).or_else(|| self.query.exact(name))
    }

    /// False on a read-only console, whose pages offer no change.
    pub(super) fn may_change(&self) -> bool {
        !self.console.is_read_only
    }

    /// The user's Kafka client with [`SHORT_TIMEOUT`], so that a dead broker does not hold up the page.
    pub(super) fn cluster_with_short_timeouts(&self) -> Cluster {
        self.cluster.with_timeouts(SHORT_TIMEOUT, SHORT_TIMEOUT)
    }

    /// A table with these columns, in the order and at the page that the address chooses.
    pub(super) fn table<const N: usize>(&self, columns: [TableColumn; N]) -> Table<N> {
        Table::of(&self.here, &self.query, columns)
    }

    /// Notes the present `value` of a series, and returns what this session has noted of it so far.
    pub(super) fn sample(&self, series: &str, value: f64) -> Vec<Point> {
        self.session
            .samples
            .borrow_mut()
            .add(series, (self.now_ms, value))
    }

    /// Waits for a permit for work that takes much time or memory, such as a search of records.
    pub(super) async fn turn_at_heavy_work(&self) -> ConsoleResult<OwnedSemaphorePermit> {
        let turn = self.console.heavy_work.clone().acquire_owned().await;
        turn.map_err(|_| Problem::unavailable("The console is stopping."))
    }
}
