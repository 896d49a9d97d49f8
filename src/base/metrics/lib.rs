//! Metrics under the names of Kafka's MBeans, as the text that Prometheus reads. `kavka_http` serves it.
//!
//! A *page* is one reading of all metrics. Each layer registers a collector, which writes its current values
//! to a [`Page`] when one is requested.
//!
//! ```text
//! page        what collectors write to (with `text`)
//!   beans     the same values as MBeans, for the rules of a JMX agent (with `rates`)
//! histogram   times, and their recent quantiles
//! meter       counts of events
//! process     what Linux knows of this process
//! ```

mod beans;
mod histogram;
mod meter;
mod page;
pub mod process;
mod rates;
pub mod text;

use std::time::Instant;

pub use beans::{Attribute, AttributeValue, Beans, MeterHistory};
pub use histogram::{Distribution, Histogram, move_counts};
pub use meter::Meter;
pub use page::Page;
pub use rates::RecentRate;

/// The nice value of `lower_priority`. On a busy processor such a thread still gets a tenth of the time, so
/// even an overloaded node shows its metrics.
const NICENESS: i32 = 10;

type Collector = Box<dyn Fn(&mut Page) + Send + Sync>;

/// The collectors. They run on a blocking thread, so they may wait for a disk.
#[derive(Default)]
pub struct Registry {
    collectors: Vec<Collector>,
}

impl Registry {
    pub fn add(&mut self, collector: impl Fn(&mut Page) + Send + Sync + 'static) {
        self.collectors.push(Box::new(collector));
    }

    pub fn page(&self) -> String {
        self.collect(Page::default()).into_text()
    }

    /// Returns the text of the metrics that are no MBeans, and the MBeans. `history` has the rates of the
    /// meters as the previous call left them.
    pub fn beans(&self, history: MeterHistory, now: Instant) -> (String, Beans) {
        let page = self.collect(Page::of_beans(Beans::new(history, now)));
        let (text, beans) = page.into_parts();
        // A page that was made by `of_beans` has beans, so the empty ones only stand in for an `unwrap`.
        let beans = beans.unwrap_or_else(|| Beans::new(MeterHistory::new(now), now));
        (text, beans)
    }

    fn collect(&self, mut page: Page) -> Page {
        self.collectors.iter().for_each(|collector| collector(&mut page));
        page
    }
}

/// Lets the calling thread give way to those that serve requests, for the rest of its life. A page's
/// collector calls this once it is past the locks that requests need. A failure is ignored.
pub fn lower_priority() {
    kavka_io::platform::lower_thread_priority(NICENESS);
}

#[cfg(test)]
mod metrics_test;
