//! The cluster-wide config that lists the brokers in maintenance. Pure.

use std::collections::BTreeSet;

pub const MAINTENANCE_BROKERS: &str = "kavka.maintenance.brokers";

/// Apache Kafka stores the value unchecked, so what is no id is passed over.
pub fn brokers_in(list: &str) -> BTreeSet<i32> {
    list.split(',').filter_map(|id| id.trim().parse().ok()).collect()
}
