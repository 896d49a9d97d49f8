//! The port on which kavka stands in for the Prometheus JMX agent: who gets in, and which path leads where.
//!
//! The agent's file has the rules that turn MBeans into metrics, and the settings of the port under
//! `httpServer`. As with the agent, changed rules apply from the next page on, and changed settings after a
//! restart.

use std::io;
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Instant, SystemTime};

use axum::Router;
use axum::http::{HeaderMap, StatusCode, Uri, header};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use parking_lot::Mutex;
use tokio::runtime::Handle;

use super::access::Access;
use super::exposition::Exposition;
use super::file::{self, Setting};
use super::login::Login;
use super::options::AgentVersion;
use super::rules::Rules;
use super::{AgentError, AgentOption};
use kavka_config::KafkaConfig;
use kavka_config::java::jvm_options::system_property;
use kavka_http::{HttpServer, PAGES_MAX, QuietThreads};
use kavka_metrics::text::push_metric;
use kavka_metrics::{MeterHistory, Registry};
use kavka_telemetry::{info, warn};

const HEALTH_PATH: &str = "/-/healthy";

/// A port that is bound, but not served yet.
pub(crate) struct AgentPort {
    listener: TcpListener,
    access: Access,
    pages: AgentPages,
}

impl AgentOption {
    /// Warns, and returns `None`, if the port must stay closed.
    pub(crate) fn open(&self, config: &KafkaConfig) -> Option<AgentPort> {
        let (address, file) = (format!("{}:{}", self.host, self.port), self.file.display());
        let port = self.try_open(&address, config);
        match &port {
            Ok(AgentPort { access, .. }) => info!(
                address,
                %file,
                login = access.login.is_some(),
                tls = access.tls.is_some(),
                "serving metrics in the place of the Prometheus JMX agent"
            ),
            Err(error) => warn!(address, %file, "the port of -javaagent stays closed: {error}"),
        }
        port.ok()
    }

    fn try_open(&self, address: &str, config: &KafkaConfig) -> Result<AgentPort, AgentError> {
        // A broker's port is bound but does not listen yet, so binding it a second time would not fail.
        if config.listeners.iter().any(|listener| listener.port == self.port) {
            return Err(AgentError::PortOfListener);
        }
        let changed = change_time(&self.file);
        let document = file::read(&self.file)?;
        let root = Setting::root(&document);
        Ok(AgentPort {
            access: Access::read(&root, &|name| std::env::var(name).ok(), &system_property)?,
            pages: AgentPages {
                exposition: Exposition::new(read_rules(&self.file, &root)?, self.version),
                file: self.file.clone(),
                changed,
                version: self.version,
                history: MeterHistory::new(Instant::now()),
                reloads: 0,
                failed_reloads: 0,
            },
            listener: kavka_http::bind(address).map_err(AgentError::Bind)?,
        })
    }
}

impl AgentPort {
    pub(crate) fn serve(self, registry: Arc<Registry>, runtime: &Handle) -> io::Result<HttpServer> {
        let routes = Arc::new(AgentRoutes {
            metrics_path: self.access.metrics_path,
            has_one_path: self.pages.version == AgentVersion::SinceOne,
            login: self.access.login.map(Arc::new),
            login_threads: QuietThreads::new(1),
            page_threads: QuietThreads::new(PAGES_MAX),
            pages: Mutex::new(self.pages),
            registry,
        });
        let answer = move |uri: Uri, headers: HeaderMap| routes.clone().answer(uri, headers);
        HttpServer::start(
            self.listener,
            self.access.tls,
            Router::new().fallback_service(get(answer)),
            runtime,
        )
    }
}

struct AgentRoutes {
    metrics_path: String,
    /// True if the page is only at `metrics_path`. An agent before version 1.0 has it at every path.
    has_one_path: bool,
    login: Option<Arc<Login>>,
    login_threads: QuietThreads,
    page_threads: QuietThreads,
    pages: Mutex<AgentPages>,
    registry: Arc<Registry>,
}

impl AgentRoutes {
    async fn answer(self: Arc<Self>, uri: Uri, headers: HeaderMap) -> Response {
        if !self.lets_in(&headers).await {
            let challenge = [(header::WWW_AUTHENTICATE, "Basic realm=\"/\"")];
            return (StatusCode::UNAUTHORIZED, challenge).into_response();
        }
        if uri.path().starts_with(HEALTH_PATH) {
            return "Exporter is healthy.\n".into_response();
        }
        if self.has_one_path && !uri.path().starts_with(&self.metrics_path) {
            return format!("The metrics are at {}.\n", self.metrics_path).into_response();
        }
        let routes = self.clone();
        let make = move || {
            let page = routes.pages.lock().make(&routes.registry);
            only_named(page, uri.query().unwrap_or_default())
        };
        self.page_threads.respond(&headers, make).await
    }

    async fn lets_in(&self, headers: &HeaderMap) -> bool {
        let Some(login) = self.login.clone() else {
            return true;
        };
        let offered = headers
            .get(header::AUTHORIZATION)
            .and_then(|value| value.to_str().ok());
        let Some(credentials) = offered.and_then(Login::credentials_in) else {
            return false;
        };
        // Once a login has succeeded, a comparison with its credentials decides. Until then the check may be
        // slow, so it gets a thread of low priority.
        if let Some(is_right) = login.check_quickly(&credentials) {
            return is_right;
        }
        let check = move || {
            kavka_metrics::lower_priority();
            login.check(&credentials)
        };
        // `run` returns `None` if no thread can be started, or if the check panics.
        self.login_threads.run(check).await == Some(true)
    }
}

/// Keeps the metrics that the query names, or all if it names none. For example, `name[]=up` keeps the lines
/// that begin with `# HELP up`, `# TYPE up` and `up`. The brackets and any colons may be percent-encoded.
pub(super) fn only_named(page: String, query: &str) -> String {
    let query = query.replace("%5B%5D", "[]").replace("%3A", ":");
    let names = Vec::from_iter(query.split('&').filter_map(|part| part.strip_prefix("name[]=")));
    if names.is_empty() {
        return page;
    }
    let is_named = |line: &&str| {
        let rest = line
            .strip_prefix("# HELP ")
            .or(line.strip_prefix("# TYPE "))
            .unwrap_or(line);
        rest.split([' ', '{'])
            .next()
            .is_some_and(|name| names.contains(&name))
    };
    page.split_inclusive('\n').filter(is_named).collect()
}

struct AgentPages {
    file: PathBuf,
    /// When the file was modified, as of the last time that it was read.
    changed: Option<SystemTime>,
    version: AgentVersion,
    exposition: Exposition,
    /// The rates of the meters, which each page takes over from the one before.
    history: MeterHistory,
    reloads: u32,
    failed_reloads: u32,
}

impl AgentPages {
    fn make(&mut self, registry: &Registry) -> String {
        self.follow_file();
        let began = Instant::now();
        // The history moves into `beans` and comes back below. An empty one stands in meanwhile.
        let history = std::mem::replace(&mut self.history, MeterHistory::new(began));
        let (mut text, beans) = registry.beans(history, began);
        self.exposition.write(&beans, &mut text);
        self.history = beans.into_history();
        for (name, help, value) in [
            (
                "scrape_duration_seconds",
                "The time that this page took.",
                began.elapsed().as_secs_f64(),
            ),
            (
                "config_reload_success_total",
                "Changes of the file that were read.",
                self.reloads.into(),
            ),
            (
                "config_reload_failure_total",
                "Changes of the file that were refused.",
                self.failed_reloads.into(),
            ),
        ] {
            push_metric(&mut text, &format!("jmx_{name}"), help, value);
        }
        text
    }

    /// Reads the rules again if the file has changed.
    fn follow_file(&mut self) {
        let changed = change_time(&self.file);
        if changed == self.changed {
            return;
        }
        self.changed = changed;
        match file::read(&self.file).and_then(|document| read_rules(&self.file, &Setting::root(&document))) {
            Ok(rules) => {
                self.exposition = Exposition::new(rules, self.version);
                self.reloads = self.reloads.saturating_add(1);
            }
            Err(error) => {
                warn!(file = %self.file.display(), "the port of -javaagent keeps its rules: {error}");
                self.failed_reloads = self.failed_reloads.saturating_add(1);
            }
        }
    }
}

fn change_time(file: &Path) -> Option<SystemTime> {
    std::fs::metadata(file)
        .and_then(|metadata| metadata.modified())
        .ok()
}

fn read_rules(file: &Path, root: &Setting<'_>) -> Result<Rules, AgentError> {
    let rules = Rules::read(root)?;
    for warning in &rules.warnings {
        warn!(file = %file.display(), "in the file of -javaagent, {warning}");
    }
    Ok(rules)
}
