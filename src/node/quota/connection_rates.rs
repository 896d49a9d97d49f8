//! The rates of new connections of a broker or a controller: in all, by listener and by address (KIP-612).
//! Pure.
//!
//! Connections of the protected listener, the one between brokers, count for that listener alone.

use core::net::IpAddr;
use kavka_io::clock::MonotonicMs;
use std::collections::HashMap;

use super::rate::{QuotaWindow, SampledRate};
use super::sensors::Sensors;

/// The name of a metric, its label if it has one, and its value.
type Reading = (&'static str, Option<(&'static str, String)>, f64);

#[derive(Debug, Default)]
struct ListenerSensor {
    rate: SampledRate,
    throttle_times: SampledRate,
    address_throttle_times: SampledRate,
}

#[derive(Debug, Default)]
pub struct ConnectionRates {
    pub window: QuotaWindow,
    pub total_limit: Option<f64>,
    pub listener_limits: HashMap<String, f64>,
    /// The key `None` holds the default limit, which applies to each address without a limit of its own.
    pub address_limits: HashMap<Option<IpAddr>, f64>,
    total: SampledRate,
    listeners: HashMap<String, ListenerSensor>,
    addresses: Sensors<IpAddr, SampledRate>,
}

impl ConnectionRates {
    /// Counts a new connection, and returns how long its listener must wait before it serves it.
    pub fn record(&mut self, now_ms: MonotonicMs, listener: &str, is_protected: bool) -> i32 {
        let sensor = self.listeners.entry(listener.to_owned()).or_default();
        let limit = self.listener_limits.get(listener).copied();
        let mut time_ms = count(&mut sensor.rate, self.window, now_ms, limit);
        if !is_protected {
            let by_total_ms = count(&mut self.total, self.window, now_ms, self.total_limit);
            time_ms = time_ms.max(by_total_ms);
        }
        if time_ms > 0 {
            sensor
                .throttle_times
                .record(QuotaWindow::METRICS, now_ms, time_ms.into());
        }
        time_ms
    }

    /// Follows `record`, and counts the connection for its address. If the address is above its limit, the
    /// error is the time in milliseconds after which to close the connection. Such a connection is subtracted
    /// from all rates again, so that one address cannot use up the rates of the others.
    pub fn admit(
        &mut self,
        now_ms: MonotonicMs,
        listener: &str,
        is_protected: bool,
        address: IpAddr,
    ) -> Result<(), i32> {
        let limits = &self.address_limits;
        let Some(limit) = limits.get(&Some(address)).or(limits.get(&None)) else {
            return Ok(());
        };
        let rate = self
            .addresses
            .get_or_create(now_ms, address, SampledRate::default);
        let time_ms = count(rate, self.window, now_ms, Some(*limit));
        if time_ms == 0 {
            return Ok(());
        }
        rate.record(self.window, now_ms, -1.0);
        if !is_protected {
            self.total.record(self.window, now_ms, -1.0);
        }
        if let Some(sensor) = self.listeners.get_mut(listener) {
            sensor.rate.record(self.window, now_ms, -1.0);
            sensor
                .address_throttle_times
                .record(QuotaWindow::METRICS, now_ms, time_ms.into());
        }
        Err(time_ms)
    }

    pub fn readings(&mut self, now_ms: MonotonicMs) -> Vec<Reading> {
        let per_second = |rate: &SampledRate| rate.per_second(self.window, now_ms);
        let average = |times: &SampledRate| times.average(QuotaWindow::METRICS, now_ms);
        let mut readings = vec![("broker-connection-accept-rate", None, per_second(&self.total))];
        for (listener, sensor) in &self.listeners {
            let values = [
                ("connection-accept-rate", per_second(&sensor.rate)),
                ("connection-accept-throttle-time", average(&sensor.throttle_times)),
                (
                    "ip-connection-accept-throttle-time",
                    average(&sensor.address_throttle_times),
                ),
            ];
            readings.extend(values.map(|(name, value)| (name, Some(("listener", listener.clone())), value)));
        }
        for (address, rate) in self.addresses.all(now_ms) {
            readings.push((
                "connection-accept-rate",
                Some(("ip", address.to_string())),
                per_second(rate),
            ));
        }
        readings
    }
}

/// Counts one connection. Returns the throttle time, which is at most the length of one sample.
fn count(rate: &mut SampledRate, window: QuotaWindow, now_ms: MonotonicMs, limit: Option<f64>) -> i32 {
    rate.record(window, now_ms, 1.0);
    let time_ms = limit.map_or(0, |limit| rate.throttle_time_ms(window, now_ms, limit));
    time_ms.min(window.sample_ms())
}
