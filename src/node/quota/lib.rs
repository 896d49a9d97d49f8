//! QUOTAS of clients and of new connections. This layer computes throttle times, and its callers wait.
//!
//! ```text
//! client_quotas        the node's four quotas, with their locks, the clock and the metrics
//!   client_quota       one of them: `rules` finds a client's limit, `sensors` keeps what it has used
//!   long_pause         what is left of a pause that is too long to be announced
//!   mutation_quota     what one request to the controller may change
//! connection_rates     new connections of the node, of a listener and of an address (with `address`)
//! rate                 Kafka's sampled rate and its token bucket
//! ```

pub mod address;
mod client_quota;
mod client_quotas;
mod connection_rates;
mod long_pause;
mod mutation_quota;
mod rate;
mod rules;
mod sensors;

pub use client_quota::QuotaType;
pub use client_quotas::{ClientQuotas, Mute, Throttle};
pub use connection_rates::ConnectionRates;
pub use long_pause::LongPause;
pub use mutation_quota::MutationQuota;
pub use rate::QuotaWindow;
pub use rules::QuotaClient;

#[cfg(test)]
mod quota_test;
