//! Metrics under the names of Kafka's MBeans, served as Prometheus text at `kavka.metrics.listener`.
//!
//! Each layer registers a collector, which writes its current values to a [`Page`] when one is requested.

mod histogram;
mod page;
mod server;

pub use histogram::Histogram;
pub use page::Page;
pub use server::{MetricsServer, bind};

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
        let mut page = Page::default();
        for collector in &self.collectors {
            collector(&mut page);
        }
        page.into_text()
    }
}

#[cfg(test)]
mod metrics_test;
