//! One request of a user who has been let in.

use std::net::IpAddr;
use std::rc::Rc;

use tokio::sync::OwnedSemaphorePermit;

use super::fields::Fields;
use super::gate::{Browser, Session};
use super::history::Point;
use super::link::Link;
use super::reply::{ConsoleResult, Problem};
use super::server::Console;
use super::view::table::Table;
use crate::cluster_client::Cluster;
use crate::io::http::ConnectionPulse;

pub(super) struct Visit {
    pub(super) console: Rc<Console>,
    pub(super) session: Rc<Session>,
    pub(super) browser: Browser,
    /// The other end of the connection, which is the browser or a proxy.
    pub(super) peer: IpAddr,
    pub(super) pulse: Option<ConnectionPulse>,
    /// It is logged in as the user. A call gives up after a few seconds.
    pub(super) cluster: Cluster,
    /// The address that was asked for.
    pub(super) here: Link,
    /// It names the subject of a page, and also of a form: a browser changes line ends in a form's fields.
    pub(super) query: Fields,
    /// It is empty unless this is a POST.
    pub(super) form: Fields,
    pub(super) now_ms: i64,
}

impl Visit {
    /// False on a read-only console, whose pages offer no change.
    pub(super) fn may_change(&self) -> bool {
        !self.console.is_read_only
    }

    /// A table with these [columns](Table::of), in the order and at the page that the address chooses.
    pub(super) fn table<const N: usize>(&self, columns: [&'static str; N]) -> Table<N> {
        Table::of(&self.here, &self.query, columns)
    }

    /// Notes the present `value` of a series, and returns what this session has noted of it so far.
    pub(super) fn sample(&self, series: &str, value: f64) -> Vec<Point> {
        self.session
            .samples
            .borrow_mut()
            .add(series, (self.now_ms, value))
    }

    /// Waits for a turn at work that takes much time or memory, such as a search or a plan.
    pub(super) async fn turn_at_heavy_work(&self) -> ConsoleResult<OwnedSemaphorePermit> {
        let turn = self.console.heavy_work.clone().acquire_owned().await;
        turn.map_err(|_| Problem::unavailable("The console is stopping."))
    }
}
