//! The client's side of GSSAPI. The other node must prove that it has the key of its service, too.

use std::sync::Arc;

use super::credentials::KerberosLogin;
use super::library::{CredentialUsage, GssContext, GssCredential, GssError, GssName};
use super::{NO_SECURITY_LAYER, check_security_layers, invalid};
use crate::sasl::mechanism::{ClientExchange, ClientMechanism, LoginModule, SaslError};
use kavka_config::{ConfigError, ListenerSettings};

/// The security layer that the client chooses, and a buffer size of zero (RFC 4752).
const CHOICE: [u8; 4] = [NO_SECURITY_LAYER, 0, 0, 0];

pub fn client(
    settings: &ListenerSettings,
    modules: &[LoginModule],
) -> Result<Arc<dyn ClientMechanism>, ConfigError> {
    let login = KerberosLogin::new(settings, modules, CredentialUsage::Initiate)?;
    Ok(Arc::new(KerberosClient(Arc::new(login))))
}

struct KerberosClient(Arc<KerberosLogin>);

impl ClientMechanism for KerberosClient {
    fn start(&self, server_host: &str) -> Box<dyn ClientExchange> {
        Box::new(KerberosClientExchange {
            login: self.0.clone(),
            server_host: server_host.trim_end_matches('.').to_lowercase(),
            context: self.0.gss.context(),
            sent: SentToken::Nothing,
        })
    }
}

/// What the client has sent last: its ticket, then the acknowledgement of the server's proof, and then its
/// choice among the security layers that the server offers.
enum SentToken {
    Nothing,
    Ticket(GssCredential, GssName),
    Acknowledgement,
    Choice,
}

struct KerberosClientExchange {
    login: Arc<KerberosLogin>,
    server_host: String,
    context: GssContext,
    sent: SentToken,
}

impl KerberosClientExchange {
    /// Gets a ticket for the server, trying two names. The first has the host as it is advertised, as in
    /// Java. For the second, the library resolves the host and maps it to a realm, which is needed for an IP
    /// address, a short name or another realm.
    fn ticket(&mut self) -> Result<(Vec<u8>, SentToken), SaslError> {
        let (gss, service, host) = (self.login.gss, &self.login.service_name, &self.server_host);
        let credential = self.login.for_initiating()?;
        let mut ask_for = |server: Result<GssName, GssError>| -> Result<_, GssError> {
            let server = server?;
            // Each attempt begins with a fresh context.
            self.context = gss.context();
            let (token, _) = self.context.initiate(&credential, &server, &[])?;
            Ok((token, server))
        };
        let (token, server) = ask_for(gss.principal(&format!("{service}/{host}")))
            .or_else(|_| ask_for(gss.service(service, host)))?;
        Ok((token, SentToken::Ticket(credential, server)))
    }
}

impl ClientExchange for KerberosClientExchange {
    fn step(&mut self, challenge: &[u8], _now_ms: i64) -> Result<Option<Vec<u8>>, SaslError> {
        let (token, sent) = match &self.sent {
            SentToken::Nothing => self.ticket()?,
            SentToken::Ticket(credential, server) => {
                let (token, is_established) = self.context.initiate(credential, server, challenge)?;
                if !is_established {
                    return Err(invalid("the other node has not proved its identity"));
                }
                (token, SentToken::Acknowledgement)
            }
            SentToken::Acknowledgement => {
                check_security_layers(&self.context.unwrap_message(challenge)?)?;
                (self.context.wrap_message(&CHOICE)?, SentToken::Choice)
            }
            SentToken::Choice => return Ok(None),
        };
        self.sent = sent;
        Ok(Some(token))
    }
}
