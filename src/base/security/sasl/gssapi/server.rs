//! The server's side of GSSAPI. It needs the keytab and never talks to the KDC.
//!
//! The client sends its ticket. If it has asked for a proof of the server, it gets one, and answers with an
//! empty token. Then the server offers its security layers (RFC 4752), and the client sends its choice.

use std::sync::Arc;

use super::credentials::{KerberosLogin, cannot_start, replay_cache};
use super::library::{CredentialUsage, GssContext};
use super::short_names::ShortNamer;
use super::{NO_SECURITY_LAYER, check_security_layers, invalid};
use crate::Principal;
use crate::sasl::mechanism::{LoginModule, SaslError, ServerExchange, ServerMechanism, ServerStep};
use kavka_config::{ConfigError, ListenerSettings};

const RULES: &str = "sasl.kerberos.principal.to.local.rules";
/// One byte for the security layers, and three for the size of a buffer: `1, 0, 0` is 64 KiB, big-endian.
/// Java announces that size although it offers no layer, and some clients send it back.
const OFFER: [u8; 4] = [NO_SECURITY_LAYER, 1, 0, 0];

pub fn server(
    settings: &ListenerSettings,
    modules: &[LoginModule],
) -> Result<Arc<dyn ServerMechanism>, ConfigError> {
    let login = KerberosLogin::new(settings, modules, CredentialUsage::Accept)?;
    let rules: Vec<String> = settings.get(RULES)?;
    let short_namer = ShortNamer::new(&settings.name_in_force(RULES), &rules, login.default_realm())?;
    let replay_cache = replay_cache()
        .map_err(|error| cannot_start(settings, format!("its replay cache needs /proc/self/fd: {error}")))?;
    // This is only a trial, so that a library that is too old fails the start and not each login.
    login.for_accepting(&replay_cache).map_err(|error| {
        cannot_start(
            settings,
            format!("its replay cache needs MIT Kerberos 1.18 or later: {error}"),
        )
    })?;
    Ok(Arc::new(KerberosServer {
        login: Arc::new(login),
        short_namer: Arc::new(short_namer),
        replay_cache,
    }))
}

#[derive(Clone)]
struct KerberosServer {
    login: Arc<KerberosLogin>,
    short_namer: Arc<ShortNamer>,
    replay_cache: String,
}

impl ServerMechanism for KerberosServer {
    fn start(&self) -> Box<dyn ServerExchange> {
        Box::new(KerberosServerExchange {
            server: self.clone(),
            context: self.login.gss.context(),
            client: None,
            has_offered: false,
        })
    }

    fn may_block(&self) -> bool {
        true
    }
}

struct KerberosServerExchange {
    server: KerberosServer,
    context: GssContext,
    /// The principal of the ticket, once that has been accepted.
    client: Option<String>,
    has_offered: bool,
}

impl KerberosServerExchange {
    fn accept_ticket(&mut self, token: &[u8]) -> Result<ServerStep, SaslError> {
        let credential = self.server.login.for_accepting(&self.server.replay_cache)?;
        let (proof, client) = self.context.accept(&credential, token)?;
        // Kerberos needs one token. The library asks for more only to negotiate something else.
        self.client = Some(client.ok_or_else(|| invalid("the first token has no Kerberos ticket"))?);
        match proof.is_empty() {
            true => self.offer(),
            false => Ok(ServerStep::Challenge(proof)),
        }
    }

    fn offer(&mut self) -> Result<ServerStep, SaslError> {
        self.has_offered = true;
        Ok(ServerStep::Challenge(self.context.wrap_message(&OFFER)?))
    }
}

impl ServerExchange for KerberosServerExchange {
    fn step(&mut self, token: &[u8], _now_ms: i64) -> Result<ServerStep, SaslError> {
        match &self.client {
            None => self.accept_ticket(token),
            Some(client) if self.has_offered => {
                // Kafka ignores the authorization id behind the choice, and the expiry of the ticket.
                check_security_layers(&self.context.unwrap_message(token)?)?;
                let name = self.server.short_namer.short_name(client).ok_or_else(|| {
                    invalid(format!(
                        "{RULES} does not turn {client:?} into a name without / and @"
                    ))
                })?;
                Ok(ServerStep::Done {
                    token: Vec::new(),
                    principal: Principal::user(name),
                    expires_ms: None,
                })
            }
            Some(_) if token.is_empty() => self.offer(),
            Some(_) => Err(invalid("the token after the Kerberos ticket is not empty")),
        }
    }
}
