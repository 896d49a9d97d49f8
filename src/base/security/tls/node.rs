//! The TLS of all listeners that a node binds or connects to.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;

use super::ListenerTls;
use kavka_config::{ConfigError, KafkaConfig};
use kavka_telemetry::{complaints, error, warn};

const FILE_LOOK_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub struct NodeTls {
    /// The listeners of the configuration that `new` was given.
    initial: Vec<Arc<ListenerTls>>,
    /// The listeners that there are now. A running broker adds and removes some as its configs change.
    current: Mutex<Vec<Arc<ListenerTls>>>,
    is_watching: AtomicBool,
}

impl NodeTls {
    /// Fails if a listener has no usable key store or trust store. With `may_have_stored_configs`, a broker's
    /// listener gets only a warning, because its dynamic configs may name better stores than the file does.
    /// The caller then applies those configs, and calls [`Self::check_started`].
    pub fn new(config: &KafkaConfig, may_have_stored_configs: bool) -> Result<Self, ConfigError> {
        let bound = config
            .listeners
            .iter()
            .map(|endpoint| endpoint.listener_name.as_str());
        let names: BTreeSet<&str> = bound.chain([config.controller_listener_name()]).collect();
        let mut listeners = Vec::new();
        for name in names {
            let protocol = config.listener_security_protocol_map.get(name);
            if !protocol.is_some_and(|protocol| protocol.uses_tls()) {
                continue;
            }
            let listener = ListenerTls::new(config, name)?;
            let is_of_broker = config
                .broker_listeners()
                .any(|endpoint| endpoint.listener_name == name);
            match listener.check_started() {
                Err(error) if may_have_stored_configs && is_of_broker => {
                    warn!("the node will stop unless its dynamic configs name other stores: {error}");
                }
                started => started?,
            }
            listeners.push(Arc::new(listener));
        }
        Ok(Self {
            current: Mutex::new(listeners.clone()),
            initial: listeners,
            is_watching: AtomicBool::new(false),
        })
    }

    /// Returns `None` if the listener has no TLS.
    pub fn listener(&self, name: &str) -> Option<Arc<ListenerTls>> {
        self.current().into_iter().find(|listener| listener.name == name)
    }

    fn current(&self) -> Vec<Arc<ListenerTls>> {
        self.current.lock().clone()
    }

    /// Sets up the TLS of a listener that the running broker opens. It fails if a store cannot be used.
    pub fn add_listener(&self, config: &KafkaConfig, name: &str) -> Result<Arc<ListenerTls>, ConfigError> {
        let listener = Arc::new(ListenerTls::new(config, name)?);
        listener.check_started()?;
        self.current.lock().push(listener.clone());
        Ok(listener)
    }

    pub fn remove_listener(&self, name: &str) {
        self.current.lock().retain(|listener| listener.name != name);
    }

    /// The listeners on which the node accepts connections now.
    pub fn open_listeners(&self) -> Vec<Arc<ListenerTls>> {
        self.current()
            .into_iter()
            .filter(|listener| listener.is_bound)
            .collect()
    }

    /// The listeners on which the node accepts connections by the configuration that `new` was given. This
    /// method is for the checks of a configuration. A running node uses `open_listeners`.
    pub fn bound_listeners(&self) -> impl Iterator<Item = &Arc<ListenerTls>> {
        self.initial.iter().filter(|listener| listener.is_bound)
    }

    /// Fails if a listener has no usable key store or trust store.
    pub fn check_started(&self) -> Result<(), ConfigError> {
        self.current()
            .iter()
            .try_for_each(|listener| listener.check_started())
    }

    /// Checks the configuration that a dynamic change would lead to. The error's text is sent to the client.
    pub fn validate(&self, changed: &KafkaConfig) -> Result<(), ConfigError> {
        const EXCEPTION: &str = "org.apache.kafka.common.config.ConfigException";
        let validated = self
            .current()
            .iter()
            .try_for_each(|listener| listener.validate(changed));
        validated.map_err(|error| {
            // The client chooses the path, and must not learn from a report what is there.
            complaints::ignoring(|| warn!("a change of TLS settings was refused: {error}"));
            let cause = match error {
                ConfigError::KeyStore { exception, .. } => exception,
                error => format!("{EXCEPTION}: {error}"),
            };
            ConfigError::rule(format!(
                "Invalid value {EXCEPTION}: Validation of dynamic config update of SSLFactory failed: \
                 {cause} for configuration Invalid dynamic configuration"
            ))
        })
    }

    /// Applies dynamic configs. With `is_start` they were stored before the node started, and their stores
    /// need not be compatible with those of the file.
    pub fn reconfigure(&self, config: &KafkaConfig, is_start: bool) {
        self.change_each(|listener| listener.reconfigure(config, is_start));
    }

    /// Starts a thread that reads changed stores until this value is dropped. Does nothing if that thread
    /// runs already, or if no listener has TLS.
    pub fn watch_files(self: &Arc<Self>) -> io::Result<()> {
        if self.current().is_empty() {
            return Ok(());
        }
        let was_watching = self.is_watching.swap(true, Ordering::Relaxed);
        if was_watching {
            return Ok(());
        }
        let node = Arc::downgrade(self);
        let watch = move || {
            while let Some(node) = node.upgrade() {
                node.change_each(ListenerTls::look_at_files);
                std::thread::sleep(FILE_LOOK_INTERVAL);
            }
        };
        let thread = std::thread::Builder::new().name("kavka-tls-files".to_owned());
        if let Err(error) = thread.spawn(watch) {
            self.is_watching.store(false, Ordering::Relaxed);
            return Err(error);
        }
        Ok(())
    }

    fn change_each(&self, change: impl Fn(&ListenerTls) -> Result<(), ConfigError>) {
        for listener in &self.current() {
            if let Err(error) = change(listener) {
                error!(
                    listener = listener.name,
                    "the key store and trust store stay as they were: {error}"
                );
            }
        }
    }
}
