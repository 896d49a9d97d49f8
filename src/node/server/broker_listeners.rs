//! Serves the broker's listeners, and opens and closes them as the stored `listeners` says.
//!
//! "The file" is the node's `server.properties`. No stored config changes a fixed listener.
//!
//! A listener is served with all the protection that was asked for, or not at all. One that cannot be opened
//! never stops the node, so that a request can correct it. Each change of the node's configs tries it again.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use tokio::runtime::Handle;

use super::sasl::NodeSasl;
use super::{NodeEnvironment, ServerError};
use kavka_api::ListenerScope;
use kavka_config::listeners::Endpoint;
use kavka_config::{KafkaConfig, listener_changes};
use kavka_network::login::ListenerLogin;
use kavka_network::{BoundListener, NetworkConfig, ServedListeners};
use kavka_security::tls::NodeTls;
use kavka_telemetry::complaints::Cause;
use kavka_telemetry::{error, info, warn};

pub(super) struct BrokerListeners {
    file: Arc<KafkaConfig>,
    tls: Arc<NodeTls>,
    sasl: NodeSasl,
    served: Weak<ServedListeners>,
    runtime: Handle,
    /// The logins of all listeners of the node. The metrics read them, and must not wait for `state`.
    logins: Mutex<Vec<Arc<ListenerLogin>>>,
    state: Mutex<ListenerSet>,
}

enum Occasion {
    Start,
    Update,
}

struct ListenerSet {
    /// The file with the stored configs applied.
    config: Arc<KafkaConfig>,
    /// All that is stored for this broker, including what could not be applied to `config`.
    stored: BTreeMap<String, String>,
    /// The listeners that are served. It is `None` until the broker is ready for clients.
    open: Option<Vec<Endpoint>>,
}

impl BrokerListeners {
    pub(super) fn new(node: &NodeEnvironment, served: Weak<ServedListeners>) -> Self {
        Self {
            file: node.config.clone(),
            tls: node.security.tls.clone(),
            sasl: node.security.sasl.clone(),
            served,
            runtime: node.data.clone(),
            logins: Mutex::new(node.security.sasl.listeners.clone()),
            state: Mutex::new(ListenerSet {
                config: node.config.clone(),
                stored: BTreeMap::new(),
                open: None,
            }),
        }
    }

    pub(super) fn logins(&self) -> Vec<Arc<ListenerLogin>> {
        self.logins.lock().clone()
    }

    /// Applies changed configs. This may block, because a new listener reads its key store and trust store,
    /// and asks for the keys of its identity provider.
    pub(super) fn update(&self, config: Arc<KafkaConfig>, stored: &BTreeMap<String, String>) {
        let mut state = self.state.lock();
        (state.config, state.stored) = (config, stored.clone());
        self.reconcile(&mut state, Occasion::Update);
    }

    /// Drops from `bound`, the sockets of the file's listeners, those that the stored configs have removed or
    /// replaced. The node does so before it checks TLS, because their key stores may be gone.
    pub(super) fn drop_replaced(&self, bound: &mut Vec<BoundListener>) {
        self.retain_wanted(&self.state.lock(), bound);
    }

    /// Serves what is left of the file's listeners, and opens the stored ones.
    pub(super) fn start(&self, mut bound: Vec<BoundListener>) -> Result<(), ServerError> {
        let mut state = self.state.lock();
        // The stored configs may have changed since `drop_replaced`.
        self.retain_wanted(&state, &mut bound);
        state.open = Some(bound.iter().map(|bound| bound.endpoint().clone()).collect());
        if let Some(served) = self.served.upgrade() {
            served.serve(bound, &self.runtime)?;
        }
        self.reconcile(&mut state, Occasion::Start);
        Ok(())
    }

    /// Keeps the sockets that may be served as they are. The other listeners also lose their TLS and login.
    fn retain_wanted(&self, state: &ListenerSet, bound: &mut Vec<BoundListener>) {
        let ListenerSet { config, stored, .. } = state;
        bound.retain(|bound| {
            let (endpoint, name) = (bound.endpoint(), &bound.endpoint().listener_name);
            if listener_changes::is_fixed(&self.file, name) {
                return true;
            }
            // `check_protection` fails if a stored config that may concern the listener's protection is not
            // in force. The listener might then let in somebody whom that config was meant to keep out.
            let is_wanted = config.listeners.contains(endpoint)
                && listener_changes::check_protection(&self.file, config, stored, endpoint).is_ok();
            if !is_wanted {
                warn!("the stored configs replace the file's listener {endpoint}");
            }
            // With a stored `listeners`, a TLS listener may have been removed and added again with other
            // settings. So its socket is given up, and `reconcile` opens it anew with all stored TLS
            // settings.
            let is_opened_anew =
                endpoint.security_protocol.uses_tls() && stored.contains_key(listener_changes::LISTENERS);
            let is_kept = is_wanted && !is_opened_anew;
            if !is_kept {
                self.forget(name);
            }
            is_kept
        });
    }

    /// Closes the listeners that are no longer wanted, and then opens those that are missing.
    fn reconcile(&self, state: &mut ListenerSet, occasion: Occasion) {
        let is_start = matches!(occasion, Occasion::Start);
        let ListenerSet { config, stored, open } = state;
        let (Some(open), Some(served)) = (open, self.served.upgrade()) else {
            return;
        };
        static CLOSED: Cause = Cause::new();
        CLOSED.end();
        self.close_unwanted(&served, config, open);
        for endpoint in config.broker_listeners() {
            if listener_changes::find(open, &endpoint.listener_name).is_some() {
                continue;
            }
            let opened = listener_changes::check_protection(&self.file, config, stored, endpoint)
                .map_err(ServerError::from)
                .and_then(|()| self.open(&served, config, endpoint, is_start));
            match opened {
                Ok(()) => {
                    // The file does not show a stored list, so the operator may have forgotten it.
                    match is_start && !self.file.listeners.contains(endpoint) {
                        true => warn!(
                            "the listener {endpoint} is open, because a stored `listeners` overrides the \
                             file's; delete it with kafka-configs.sh if you do not want that"
                        ),
                        false => info!("the listener {endpoint} is open"),
                    }
                    open.push(endpoint.clone());
                }
                Err(error) => {
                    CLOSED.log(|| error!("the listener {endpoint} stays closed: {error}"));
                    self.forget(&endpoint.listener_name);
                }
            }
        }
    }

    /// Closes the listeners that `config` lacks or gives another protocol, and removes them from `open`.
    fn close_unwanted(&self, served: &ServedListeners, config: &KafkaConfig, open: &mut Vec<Endpoint>) {
        open.retain(|endpoint| {
            let name = &endpoint.listener_name;
            if listener_changes::is_fixed(&self.file, name) {
                return true;
            }
            if let Some(wanted) = listener_changes::find(&config.listeners, name)
                && wanted.security_protocol == endpoint.security_protocol
            {
                if wanted != endpoint {
                    warn!("the listener {endpoint} moves to {wanted} only with the next restart");
                }
                return true;
            }
            served.close(name);
            self.forget(name);
            info!("the listener {endpoint} is closed");
            false
        });
    }

    fn open(
        &self,
        served: &ServedListeners,
        config: &KafkaConfig,
        endpoint: &Endpoint,
        is_start: bool,
    ) -> Result<(), ServerError> {
        let (name, network) = (&endpoint.listener_name, NetworkConfig::from(config));
        let mut bound = BoundListener::reserve(endpoint, ListenerScope::Broker, &network)?;
        if endpoint.security_protocol.uses_tls() {
            bound.tls = Some(self.tls.add_listener(config, name)?);
            self.tls
                .watch_files()
                .map_err(ServerError::system("watch its key stores"))?;
        }
        if endpoint.security_protocol.uses_sasl() {
            // At the start, a listener that the file names gets the login that was built from the file, even
            // if a stored config has moved it to another address.
            let login = match self.sasl.of_listener(name) {
                Some(of_file) if is_start => of_file,
                _ => self.sasl.new_login(config, name)?,
            };
            self.logins.lock().push(login.clone());
            bound.sasl = Some(login);
        }
        bound.listen(&network)?;
        Ok(served.serve(vec![bound], &self.runtime)?)
    }

    /// Drops the listener's TLS and its login.
    fn forget(&self, name: &str) {
        self.tls.remove_listener(name);
        self.logins.lock().retain(|login| login.listener_name != name);
    }
}
