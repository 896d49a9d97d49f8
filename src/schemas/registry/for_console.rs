//! Lets the console of a node use that node's registry, without its port.
//!
//! A user of the console must never get more than the port would give that user.

use std::net::IpAddr;
use std::sync::Arc;

use tokio::runtime::Handle;
use tokio::sync::watch;

use super::api::Permissions;
use super::auditing::RequestOrigin;
use super::client::RegistryClient;
use super::gate::UserOfNode;
use super::service::Registry;
use kavka_activity::node_view::NodeView;
use kavka_security::Principal;

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum NoAdmission {
    #[error("The schema registry of this node requires a client certificate, so the console cannot use it.")]
    Certificate,
    #[error(
        "The schema registry of this node serves only its own machine, and your browser may be on another."
    )]
    OtherMachine,
    #[error(
        "The schema registry of this node needs a login at the listener {0}, but the console uses another \
         one. kavka.console.broker.listener.name chooses it."
    )]
    OtherListener(String),
    #[error("The schema registry of this node has stopped.")]
    Stopped,
}

#[derive(Clone)]
pub(super) struct RunningRegistry {
    pub(super) registry: Arc<Registry>,
    pub(super) runtime: Handle,
    pub(super) node: Arc<dyn NodeView>,
}

/// The registry, with the conditions that its port sets.
pub struct OwnRegistry {
    /// This is `None` until the registry has started.
    pub(super) running: watch::Receiver<Option<RunningRegistry>>,
    /// The name of the listener that checks passwords, if the port asks for one.
    pub(super) login_listener: Option<String>,
    pub(super) is_loopback: bool,
    pub(super) requires_certificate: bool,
}

/// Somebody whom the console has let in.
#[derive(Clone, Copy)]
pub struct ConsoleGuest<'a> {
    /// The listener through which the console reaches the brokers.
    pub listener: &'a str,
    /// The user whose password that listener has accepted.
    pub user: Option<&'a str>,
    pub address: IpAddr,
    pub is_on_this_machine: bool,
}

impl OwnRegistry {
    pub async fn client_for(&self, guest: ConsoleGuest<'_>) -> Result<RegistryClient, NoAdmission> {
        let user = self.admit(guest)?;
        let mut receiver = self.running.clone();
        let running = receiver
            .wait_for(Option::is_some)
            .await
            .ok()
            .and_then(|running| (*running).clone());
        let RunningRegistry {
            registry,
            runtime,
            node,
        } = running.ok_or(NoAdmission::Stopped)?;
        let caller = user.map(|name| -> Arc<dyn Permissions> {
            Arc::new(UserOfNode {
                node,
                principal: Principal::user(name.to_owned()),
                address: guest.address,
            })
        });
        let origin = RequestOrigin {
            user: guest.user.map(|name| Principal::user(name.to_owned())),
            address: guest.address,
            listener: "console",
        };
        Ok(RegistryClient::in_process(registry, runtime, caller, origin))
    }

    /// Returns the user whose ACLs apply, or `None` if the port too lets everybody do everything.
    fn admit<'a>(&self, guest: ConsoleGuest<'a>) -> Result<Option<&'a str>, NoAdmission> {
        if self.requires_certificate {
            return Err(NoAdmission::Certificate);
        }
        if self.is_loopback && !guest.is_on_this_machine {
            return Err(NoAdmission::OtherMachine);
        }
        match &self.login_listener {
            None => Ok(None),
            // The listeners must match, because at another one the same user name may be somebody else's.
            Some(name) if name == guest.listener && guest.user.is_some() => Ok(guest.user),
            Some(name) => Err(NoAdmission::OtherListener(name.clone())),
        }
    }
}

#[cfg(test)]
mod for_console_test {
    use super::*;

    #[test]
    fn guest_must_meet_each_condition_of_the_port() {
        let mut registry = OwnRegistry {
            running: watch::channel(None).1,
            login_listener: Some("USERS".to_owned()),
            is_loopback: false,
            requires_certificate: false,
        };
        let guest = |listener: &'static str, user: Option<&'static str>| ConsoleGuest {
            listener,
            user,
            address: IpAddr::from([192, 0, 2, 1]),
            is_on_this_machine: false,
        };
        let alice = guest("USERS", Some("alice"));
        assert_eq!(registry.admit(alice), Ok(Some("alice")));
        for other in [guest("OTHER", Some("alice")), guest("USERS", None)] {
            assert_eq!(
                registry.admit(other),
                Err(NoAdmission::OtherListener("USERS".to_owned()))
            );
        }
        registry.login_listener = None;
        assert_eq!(registry.admit(alice), Ok(None));
        registry.is_loopback = true;
        assert_eq!(registry.admit(alice), Err(NoAdmission::OtherMachine));
        registry.requires_certificate = true;
        assert_eq!(registry.admit(alice), Err(NoAdmission::Certificate));
    }
}
