//! Turns the options of Java's `Krb5LoginModule` into credentials of MIT's library.
//!
//! Each login acquires its credential anew. That reads a changed keytab, and it makes the library renew the
//! node's ticket once half of its lifetime has passed. Tickets and the replay cache stay in memory.

use std::ffi::CStr;
use std::fs::File;
use std::io;
use std::path::PathBuf;
use std::sync::LazyLock;
use std::time::Duration;

use parking_lot::Mutex;

use super::library::{CredentialUsage, Gss, GssCredential, GssError};
use super::{invalid, krb5_conf};
use crate::sasl::jaas::KERBEROS_MODULE;
use crate::sasl::mechanism::{LoginModule, SaslError};
use crate::sasl::module_options::{ModuleOptions, built_in_class, non_blank, path_of_file_url};
use kavka_config::{ConfigError, ListenerSettings};
use kavka_io::platform;

const SERVICE_NAME: &str = "sasl.kerberos.service.name";
const DEFAULT_KEYTAB: &str = "/etc/krb5.keytab";
const OAUTH_PACKAGE: &str = "org.apache.kafka.common.security.oauthbearer.";
const BUILT_IN_CLASSES: [(&str, &str); 4] = [
    ("sasl.login.class", "kerberos.KerberosLogin"),
    (
        "sasl.login.callback.handler.class",
        "authenticator.AbstractLogin$DefaultLoginCallbackHandler",
    ),
    (
        "sasl.client.callback.handler.class",
        "kerberos.KerberosClientCallbackHandler",
    ),
    (
        "sasl.server.callback.handler.class",
        "authenticator.SaslServerCallbackHandler",
    ),
];

/// Held while a credential is acquired from the keytab, which may renew the node's ticket. A renewal empties
/// the cache in memory that has this ticket, so two must not overlap.
static RENEWAL: Mutex<()> = Mutex::new(());
const RENEWAL_WAIT_MAX: Duration = Duration::from_secs(5);

pub(crate) struct KerberosLogin {
    pub gss: &'static Gss,
    pub service_name: String,
    principal: Option<String>,
    keytab: Option<String>,
    /// The settings by which the library finds the ticket cache, or `None` if no such cache is to be used.
    /// An empty list stands for the user's default cache.
    ticket_cache: Option<Vec<(&'static CStr, String)>>,
}

impl KerberosLogin {
    /// Checks all that it can without the KDC.
    pub fn new(
        settings: &ListenerSettings,
        modules: &[LoginModule],
        usage: CredentialUsage,
    ) -> Result<Self, ConfigError> {
        refuse_foreign_classes(settings)?;
        let options = ModuleOptions::find(settings, modules, KERBEROS_MODULE)?;
        let service_name = service_name(settings, &options)?;
        let keytab = match options.is_true("useKeyTab") {
            true => Some(keytab(&options)?),
            false => None,
        };
        let ticket_cache = match (options.is_true("useTicketCache"), options.text("ticketCache")) {
            (true, Some(name)) => Some(vec![(c"ccache", name.to_owned())]),
            (true, None) => Some(Vec::new()),
            (false, _) => None,
        };
        let has_credentials = match usage {
            CredentialUsage::Accept => keytab.is_some(),
            CredentialUsage::Initiate => keytab.is_some() || ticket_cache.is_some(),
        };
        if !has_credentials {
            return Err(options.error(
                "useKeyTab",
                "must be true, because the node takes its key from a keytab",
            ));
        }
        krb5_conf::check()?;
        let login = Self {
            gss: Gss::load().map_err(|error| cannot_start(settings, error))?,
            service_name,
            principal: options.text("principal").map(str::to_owned),
            keytab,
            ticket_cache,
        };
        if login.keytab.is_some() {
            // This finds out whether the keytab has a key of the principal. `none:` means no replay cache.
            login
                .for_accepting("none:")
                .map_err(|error| cannot_start(settings, error))?;
        }
        Ok(login)
    }

    pub fn for_accepting(&self, replay_cache: &str) -> Result<GssCredential, GssError> {
        let mut store = vec![(c"rcache", replay_cache.to_owned())];
        store.extend(self.keytab.clone().map(|keytab| (c"keytab", keytab)));
        let (credential, _) = self
            .gss
            .acquire(self.principal.as_deref(), CredentialUsage::Accept, &store)?;
        Ok(credential)
    }

    /// As in Java, a valid ticket in the ticket cache comes before the keytab.
    pub fn for_initiating(&self) -> Result<GssCredential, SaslError> {
        let principal = self.principal.as_deref();
        let acquire =
            |store: &[(&CStr, String)]| self.gss.acquire(principal, CredentialUsage::Initiate, store);
        let from_ticket_cache = self.ticket_cache.as_deref().map(acquire);
        match (from_ticket_cache, &self.keytab) {
            (Some(Ok((credential, seconds_left))), _) if seconds_left > 0 => Ok(credential),
            (_, Some(keytab)) => {
                // The holder of the lock may be waiting for the KDC, which is blamed if the lock stays taken.
                let _renewal = RENEWAL
                    .try_lock_for(RENEWAL_WAIT_MAX)
                    .ok_or_else(|| invalid("the KDC does not answer"))?;
                let cache = format!("MEMORY:{}", principal.unwrap_or_default());
                let (credential, _) = acquire(&[(c"client_keytab", keytab.clone()), (c"ccache", cache)])?;
                Ok(credential)
            }
            (Some(Err(error)), None) => Err(error.into()),
            (_, None) => Err(invalid("the ticket in the ticket cache has expired")),
        }
    }

    /// The library adds the default realm to any name that has none.
    pub fn default_realm(&self) -> Option<String> {
        let principal = self.gss.principal("any").ok()?.text().ok()?;
        Some(principal.split_once('@')?.1.to_owned())
    }
}

pub(crate) fn cannot_start(settings: &ListenerSettings, reason: impl std::fmt::Display) -> ConfigError {
    ConfigError::rule(format!(
        "Listener {} cannot use GSSAPI: {reason}",
        settings.listener_name()
    ))
}

/// Names the cache in which the library notes tokens, so that none is accepted twice. It must be
/// a file, by default in /var/tmp. A file in memory also works where the root is read-only.
pub(crate) fn replay_cache() -> Result<String, &'static io::Error> {
    static PATH: LazyLock<io::Result<PathBuf>> =
        LazyLock::new(|| platform::file_in_memory("kerberos-replay-cache"));
    Ok(format!("file2:{}", PATH.as_ref()?.display()))
}

fn refuse_foreign_classes(settings: &ListenerSettings) -> Result<(), ConfigError> {
    for (key, class) in BUILT_IN_CLASSES {
        // A key without a mechanism in its name may be meant for OAUTHBEARER.
        let is_for_oauth = settings
            .text(key)
            .is_some_and(|name| name.starts_with(OAUTH_PACKAGE));
        if !is_for_oauth {
            built_in_class(settings, key, &[class])?;
        }
    }
    Ok(())
}

fn service_name(settings: &ListenerSettings, options: &ModuleOptions) -> Result<String, ConfigError> {
    match (options.text("serviceName"), non_blank(settings, SERVICE_NAME)) {
        (Some(option), Some(setting)) if option != setting => {
            let key = settings.name_in_force(SERVICE_NAME);
            Err(options.error("serviceName", &format!("is {option}, but {key} is {setting}")))
        }
        (Some(name), _) | (_, Some(name)) => Ok(name.to_owned()),
        (None, None) => Err(cannot_start(settings, format!("{SERVICE_NAME} is not set"))),
    }
}

fn keytab(options: &ModuleOptions) -> Result<String, ConfigError> {
    if options.text("principal").is_none() {
        return Err(options.error("principal", "is missing"));
    }
    let name = options.text("keyTab").unwrap_or(DEFAULT_KEYTAB);
    let path = path_of_file_url(name).unwrap_or_else(|| name.into());
    match File::open(&path) {
        Ok(_) => Ok(format!("FILE:{}", path.display())),
        Err(error) => Err(options.error("keyTab", &format!("names {name}, which cannot be read: {error}"))),
    }
}
