//! `kavka console`: serves the console for any Kafka cluster.

use std::collections::BTreeMap;
use std::io;
use std::net::TcpListener;
use std::sync::Arc;

use clap::{Arg, Command};

use super::gate::sign_on::{self, IdentityProvider, SignOnSettings};
use super::gate::{Entrance, Site, SiteSettings, secret};
use super::server::{self, Backend, Port, SchemaSource};
use super::{CLIENT_ID, DEFAULT_ADDRESS, machine_name};
use kavka_cluster_client::{ClientSettings, Properties};
use kavka_config::java::jvm_options::system_property;
use kavka_config::listeners::SecurityProtocol;
use kavka_io::signals::StopSignals;
use kavka_registry::client::RegistryClient;
use kavka_security::tls::HttpsServerTls;
use kavka_security::web_port::{ListenAddress, PASSWORD_MECHANISMS};
use kavka_shell::connection::broker_flags;
use kavka_shell::files::read_text;
use kavka_shell::flags::{file, switch, value};
use kavka_shell::{Call, Syntax, Tool, ToolError, ToolResult, misuse, say};

pub(super) const TOOL: Tool = Tool {
    name: "console",
    classes: &[],
    summary: "serves web pages that show and change a cluster",
    syntax: Syntax::Plain,
    old_spellings: &[],
    has_json: false,
    flags,
    main: |call| Box::pin(run(call)),
};

const ISSUER: &str = "oidc-issuer-url";
const PROTOCOL: &str = "security.protocol";
/// The length of the secret path below which a console with a token serves its pages.
const PATH_CHARS: usize = 16;

fn flags(command: Command) -> Command {
    command
        .args([
            value(
                "listen",
                "HOST:PORT",
                "Where to serve. The default is localhost:9280, or else a free port.",
            ),
            switch("read-only", "Refuses all changes."),
            value(
                "schema-registry",
                "URL",
                "A schema registry whose subjects the console shows.",
            ),
            file(
                "tls-certificate",
                "Serves https with this chain of certificates, in PEM.",
            )
            .requires("tls-key"),
            file("tls-key", "The private key of that certificate, in PEM.").requires("tls-certificate"),
            value(
                "host-name",
                "NAME",
                "A further name under which browsers reach this machine.",
            ),
            value(
                "proxy-url",
                "URL",
                "The address under which a reverse proxy serves the console.",
            ),
            switch(
                "allow-insecure",
                "Serves other machines although the connection is not encrypted.",
            ),
        ])
        .args(sign_on_flags())
        .args(broker_flags())
}

fn sign_on_flags() -> impl Iterator<Item = Arg> {
    let issuer = value(ISSUER, "URL", "Users log in at this provider of OpenID Connect.");
    let others = [
        value(
            "oidc-client-id",
            "ID",
            "The console's client id at that provider.",
        ),
        file(
            "oidc-client-secret-file",
            "A file with the secret of that client, if it has one.",
        ),
        value(
            "oidc-scope",
            "SCOPE,...",
            "The scopes to ask for besides openid. The default is profile.",
        ),
        value(
            "oidc-client-auth-method",
            "METHOD",
            "How the secret is sent: client_secret_basic or client_secret_post.",
        ),
        value(
            "oidc-login-parameters",
            "NAME=VALUE&...",
            "Further parameters of the login, such as prompt=consent.",
        ),
        value(
            "oidc-token",
            "KIND",
            "The token that the brokers get: access, which is the default, or id.",
        ),
        file(
            "oidc-truststore",
            "Verifies the provider with these certificates, in PEM.",
        ),
    ];
    [issuer.requires("oidc-client-id")]
        .into_iter()
        .chain(others.map(|flag| flag.requires(ISSUER)))
        .map(|flag| flag.help_heading("Single sign-on"))
}

async fn run(call: &Call) -> ToolResult {
    let mut signals = StopSignals::listen()?;
    let mut port = bind_port(call)?;
    let schemas = match call.flags.text("schema-registry")? {
        Some(url) => {
            let client = RegistryClient::remote(url, &BTreeMap::new(), None);
            Some(SchemaSource::Named(
                client.map_err(|error| ToolError::Failed(error.to_string()))?,
            ))
        }
        None => None,
    };
    let mut properties = call.client_properties()?;
    properties.set_if_absent("client.id", CLIENT_ID);
    let (entrance, client) = entrance(call, properties, port.site.is_local())?;
    // A console that other machines can reach needs a login and TLS. `entrance` has given every such console
    // some kind of login, so the check can only fail for the lack of TLS.
    let has_login = true;
    if let Err(error) = port.site.check_exposure(has_login)
        && !call.flags.has("allow-insecure")
    {
        misuse!("At this address, {error}. Give --tls-certificate and --tls-key, or --allow-insecure.");
    }
    match &entrance {
        Entrance::Token(token) => {
            // The secret path keeps the session's cookie from other programs on this machine.
            port.site.hide_pages_below(&secret()?[..PATH_CHARS]);
            say!(call, "The console is at {}?token={token}", port.site.url());
        }
        Entrance::SignOn(_) => {
            say!(call, "The console is at {}", port.site.sign_on_url());
            say!(call, "Its redirect URI is {}", sign_on::redirect_uri(&port.site));
        }
        Entrance::Open | Entrance::Password(_) => say!(call, "The console is at {}", port.site.url()),
    }
    call.out.flush();
    kavka_telemetry::logging::init();
    let backend = Backend {
        entrance,
        client,
        node: None,
        schemas,
        is_read_only: call.flags.has("read-only"),
    };
    tokio::select! {
        result = server::serve(port, async { backend }) => Ok(result?),
        () = signals.received() => Ok(()),
    }
}

fn bind_port(call: &Call) -> ToolResult<Port> {
    let given = call.flags.text("listen")?;
    let Some(mut address) = ListenAddress::parse(given.unwrap_or(DEFAULT_ADDRESS)) else {
        misuse!("--listen takes HOST:PORT, or :PORT for every interface.");
    };
    let tls = tls(call)?;
    if address.uses_tls && tls.is_none() {
        misuse!("https needs --tls-certificate and --tls-key.");
    }
    address.uses_tls = tls.is_some();
    let listener: io::Result<TcpListener> = match kavka_http::bind(&address.host_and_port) {
        // An identity provider sends browsers back only to the port that it knows.
        Err(_) if given.is_none() && !call.flags.has(ISSUER) => kavka_http::bind("localhost:0"),
        bound => bound,
    };
    let cannot_bind =
        |error| ToolError::Failed(format!("Cannot listen on {}: {error}", address.host_and_port));
    let listener = listener.map_err(cannot_bind)?;
    let settings = SiteSettings {
        address,
        own_names: vec![machine_name()],
        more_names: call.flags.texts("host-name").to_vec(),
        proxy_url: call.flags.text("proxy-url")?.map(str::to_owned),
    };
    let site = Site::new(settings, listener.local_addr()?);
    let site = site.map_err(|error| ToolError::Usage(format!("--proxy-url: {error}")))?;
    Ok(Port { listener, tls, site })
}

fn tls(call: &Call) -> ToolResult<Option<HttpsServerTls>> {
    let (Some(chain), Some(key)) = (call.flags.text("tls-certificate")?, call.flags.text("tls-key")?) else {
        return Ok(None);
    };
    let properties = BTreeMap::from([
        ("ssl.keystore.type".to_owned(), "PEM".to_owned()),
        ("ssl.keystore.certificate.chain".to_owned(), read_text(chain)?),
        ("ssl.keystore.key".to_owned(), read_text(key)?),
    ]);
    let tls = HttpsServerTls::new(&properties, None)
        .map_err(|error| ToolError::Failed(format!("Cannot serve https with {chain} and {key}: {error}")))?;
    Ok(Some(tls))
}

fn identity_provider(call: &Call, issuer_url: &str) -> ToolResult<Arc<IdentityProvider>> {
    let secret = call
        .flags
        .text("oidc-client-secret-file")?
        .map(read_text)
        .transpose()?;
    let provider = IdentityProvider::new(&SignOnSettings {
        issuer_url,
        client_id: call.flags.required("oidc-client-id")?,
        client_secret: secret.as_deref().map(str::trim),
        client_auth_method: call.flags.text("oidc-client-auth-method")?,
        scope: call.flags.text("oidc-scope")?,
        login_parameters: call.flags.text("oidc-login-parameters")?,
        token: call.flags.text("oidc-token")?,
        trust_store: call.flags.text("oidc-truststore")?,
        allows_insecure: call.flags.has("allow-insecure"),
    });
    let unusable = |error| ToolError::Failed(format!("Cannot use the provider of --{ISSUER}: {error}"));
    provider.map(Arc::new).map_err(unusable)
}

/// Decides how visitors get in, and returns that with the settings of the console's client.
///
/// A visitor acts with that client's rights, which may come from its login or from this machine's address. So
/// the console is open only if it serves this machine alone, and the client has neither SASL nor TLS.
fn entrance(
    call: &Call,
    mut properties: Properties,
    is_local: bool,
) -> ToolResult<(Entrance, ClientSettings)> {
    let protocol = SecurityProtocol::from_name(properties.text(PROTOCOL).unwrap_or("PLAINTEXT"));
    let mechanism = PASSWORD_MECHANISMS
        .into_iter()
        .find(|name| properties.text("sasl.mechanism") == Some(name));
    let Properties(values) = &properties;
    let is_credential = |key: &String| key.ends_with("sasl.jaas.config") || key.contains("ssl.keystore.");
    let has_own_login =
        system_property("java.security.auth.login.config").is_some() || values.keys().any(is_credential);
    let of_each_user = match call.flags.text(ISSUER)? {
        Some(url) => Some(Entrance::SignOn(identity_provider(call, url)?)),
        None => mechanism.map(|mechanism| Entrance::Password(vec![mechanism])),
    };
    // If each user brings a login, the client is built without SASL, and that login is added later. Any other
    // console that is not open demands a secret token.
    let entrance = match (protocol, of_each_user) {
        (Some(protocol), Some(entrance)) if protocol.uses_sasl() && !has_own_login => {
            properties.set(PROTOCOL, if protocol.uses_tls() { "SSL" } else { "PLAINTEXT" });
            entrance
        }
        (_, Some(Entrance::SignOn(_))) => misuse!(
            "With --{ISSUER}, each user logs in to the brokers with their own token. So the client needs \
             {PROTOCOL}=SASL_SSL, and must have neither a JAAS entry nor a key store."
        ),
        (Some(protocol), _) if is_local && !protocol.uses_sasl() && !protocol.uses_tls() => Entrance::Open,
        _ => Entrance::Token(secret()?),
    };
    let client = call.cluster_with(&properties)?.settings().clone();
    if client.uses_controllers {
        misuse!("The console needs the address of a broker, and not that of a controller.");
    }
    let is_way_safe = protocol.is_some_and(|protocol| protocol.uses_tls())
        || client
            .bootstrap
            .iter()
            .all(|address| kavka_client::is_loopback(&address.host));
    if call.flags.has(ISSUER) && !is_way_safe && !call.flags.has("allow-insecure") {
        misuse!("The users' tokens would cross the network unencrypted. Use SASL_SSL, or --allow-insecure.");
    }
    Ok((entrance, client))
}
