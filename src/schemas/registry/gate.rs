//! Lets the users of a secured node into its registry, with the name and the password of their Kafka user.
//!
//! A broker's listener checks the password, and the node's ACLs then decide with the client's own address.

use std::collections::HashMap;
use std::hash::BuildHasher;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::http::HeaderValue;
use base64::prelude::{BASE64_STANDARD, Engine};
use parking_lot::Mutex;
use sha2::{Digest, Sha256};
use tokio::sync::Semaphore;
use tokio::time::Instant;

use super::api::Permissions;
use super::auditing::PORT_NAME;
use super::error::{Code, RegistryResult};
use kavka_activity::node_view::NodeView;
use kavka_activity::trail;
use kavka_client::{Address, Connector, LoginFailure};
use kavka_cluster_client::{ClientSettings, Cluster, ClusterError, Route};
use kavka_security::Principal;
use kavka_security::acl::{AclOperation, CLUSTER_NAME, ClientIdentity, ResourceType};
use kavka_security::sasl::SaslClient;
use kavka_security::sasl::scram::ScramCredential;
use kavka_telemetry::{info, log_limiter::LogLimiter};

/// A good login is checked and audited again after this time, or when its user's credentials have changed.
const LOGIN_LIFETIME: Duration = Duration::from_secs(60);
const KNOWN_LOGINS_MAX: usize = 10_000;
const LOGINS_AT_A_TIME: usize = 16;
const ADDRESS_GROUPS: usize = 256;
const LOGINS_PER_ADDRESS_GROUP: usize = 2;
pub(super) const LOGIN_TIMEOUT: Duration = Duration::from_secs(5);
/// Lets ten lines through in ten seconds.
static REFUSALS: LogLimiter = LogLimiter::new(10, 10_000);

/// How passwords are checked.
pub(super) struct LoginListener {
    pub(super) name: String,
    pub(super) mechanisms: Vec<&'static str>,
    /// It has no certificate and no login of the node.
    pub(super) connector: Connector,
}

struct KnownLogin {
    principal: Principal,
    time: Instant,
    /// Those of the user, as they were before the broker was asked.
    credentials: Vec<Arc<ScramCredential>>,
}

pub(super) struct Gate {
    listener: LoginListener,
    address: Address,
    node: Arc<dyn NodeView>,
    salt: u128,
    /// The good logins, each by a salted digest of its `Authorization` header.
    known: Mutex<HashMap<[u8; 32], KnownLogin>>,
    logins: Semaphore,
    /// A login first takes a permit of the group to which its client's address hashes, and then one of
    /// `logins`. So the wrong passwords of one address cannot keep all others waiting.
    address_groups: [Semaphore; ADDRESS_GROUPS],
}

impl Gate {
    pub(super) fn new(listener: LoginListener, address: Address, node: Arc<dyn NodeView>) -> Self {
        Self {
            listener,
            address,
            node,
            salt: kavka_io::random(),
            known: Mutex::default(),
            logins: Semaphore::new(LOGINS_AT_A_TIME),
            address_groups: std::array::from_fn(|_| Semaphore::new(LOGINS_PER_ADDRESS_GROUP)),
        }
    }

    pub(super) async fn admit(
        &self,
        header: Option<&HeaderValue>,
        address: IpAddr,
    ) -> RegistryResult<Arc<UserOfNode>> {
        // An address to which `max.connections.per.ip` allows no connection is kept out of the registry too.
        // As in the console, a client on the node's own machine is exempt.
        if !address.is_loopback() && self.node.may_shut_out(Some(address)) {
            return Err(Code::Forbidden.because("This broker takes no connections from your address."));
        }
        let no_login = || {
            Code::NoLogin.because("Give the name and the password of a Kafka user, by Basic authentication.")
        };
        let header = header.ok_or_else(no_login)?.as_bytes();
        let digest = Sha256::new_with_prefix(self.salt.to_be_bytes())
            .chain_update(header)
            .finalize()
            .into();
        let principal = match self.known_login(&digest) {
            Some(principal) => principal,
            None => {
                self.log_in(digest, credentials_in(header).ok_or_else(no_login)?, address)
                    .await?
            }
        };
        Ok(Arc::new(UserOfNode {
            node: self.node.clone(),
            principal,
            address,
        }))
    }

    fn known_login(&self, digest: &[u8; 32]) -> Option<Principal> {
        let known = self.known.lock();
        known
            .get(digest)
            .filter(|login| login.time.elapsed() < LOGIN_LIFETIME)
            .filter(|login| login.credentials == self.node.scram_credentials(&login.principal.name))
            .map(|login| login.principal.clone())
    }

    fn remember_login(&self, digest: [u8; 32], login: KnownLogin) {
        let mut known = self.known.lock();
        if known.len() >= KNOWN_LOGINS_MAX {
            known.clear();
        }
        known.insert(digest, login);
    }

    /// Tries the password at the broker with each mechanism of the listener, until the broker accepts one.
    async fn log_in(
        &self,
        digest: [u8; 32],
        (user, password): (String, String),
        client: IpAddr,
    ) -> RegistryResult<Principal> {
        // The map is locked only to borrow its hasher, which has a random key.
        let group = self.known.lock().hasher().hash_one(client) as usize % ADDRESS_GROUPS;
        let _permits = (
            self.address_groups[group].acquire().await,
            self.logins.acquire().await,
        );
        // Another client with the same header may have logged in while this one waited.
        if let Some(principal) = self.known_login(&digest) {
            return Ok(principal);
        }
        let credentials = self.node.scram_credentials(&user);
        let audit = |result| {
            self.node
                .audit(trail::login("Basic", PORT_NAME, client.to_string(), result))
        };
        let logins = self
            .listener
            .mechanisms
            .iter()
            .filter_map(|name| SaslClient::with_password(name, &user, &password));
        for login in Vec::from_iter(logins) {
            let connector = self.listener.connector.clone().with_sasl(Some(login));
            let broker = Cluster::new(ClientSettings::without_bootstrap(connector, LOGIN_TIMEOUT))
                .only_at(self.address.clone());
            match broker.handshake(Route::Any).await {
                Err(ClusterError::Login(_, LoginFailure::Refused)) => continue,
                Err(error) => {
                    return Err(Code::Busy.because(format!(
                        "The listener {} cannot check the login: {error}",
                        self.listener.name
                    )));
                }
                Ok(_) => {}
            }
            let principal = Principal::user(user);
            let login = KnownLogin {
                principal: principal.clone(),
                time: Instant::now(),
                credentials,
            };
            self.remember_login(digest, login);
            audit(Ok(principal.to_string()));
            return Ok(principal);
        }
        // The broker logs the refusal too, but with the registry's address, and not with the client's.
        if REFUSALS.admits_now() {
            info!(%client, "the broker refused a login to the schema registry");
        }
        let reason = "The broker refused this name or password.";
        audit(Err(reason.to_owned()));
        Err(Code::NoLogin.because(reason))
    }
}

fn credentials_in(header: &[u8]) -> Option<(String, String)> {
    let (scheme, encoded) = str::from_utf8(header).ok()?.split_once(' ')?;
    let text = String::from_utf8(BASE64_STANDARD.decode(encoded.trim()).ok()?).ok()?;
    let (user, password) = text.split_once(':')?;
    // PLAIN separates its fields with NUL, so a broker could read another name than this one.
    let is_sound = scheme.eq_ignore_ascii_case("Basic")
        && !text.contains('\0')
        && !user.is_empty()
        && !password.is_empty();
    is_sound.then(|| (user.to_owned(), password.to_owned()))
}

/// A user whose login the node has accepted.
pub(crate) struct UserOfNode {
    pub(crate) node: Arc<dyn NodeView>,
    pub(crate) principal: Principal,
    pub(crate) address: IpAddr,
}

impl Permissions for UserOfNode {
    fn allow(&self, operation: AclOperation, topic: Option<&str>) -> bool {
        let client = ClientIdentity {
            principal: &self.principal,
            address: self.address,
        };
        match topic {
            Some(topic) => self.node.allows(client, operation, ResourceType::Topic, topic),
            None => self
                .node
                .allows(client, operation, ResourceType::Cluster, CLUSTER_NAME),
        }
    }
}
