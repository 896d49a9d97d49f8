//! The form for one config, the preview of its effect, and the change.

use maud::{Html, html};

use super::subject::{FOR_ALL, NamedConfig, SCOPE};
use super::{entries_of, link, need, source, values};
use crate::pages::refusal;
use crate::pages::topics::subject::NamedTopic;
use crate::reply::{ConsoleResult, Problem, ProblemKind, Reply};
use crate::view::{Page, Tone, forms, text, widgets};
use crate::visit::Visit;
use kavka_cluster_client::ClusterError;
use kavka_cluster_client::admin::configs::{ConfigChange, ConfigEntry};
use kavka_config::describe::ConfigSource::{self, DynamicDefaultBrokerConfig};
use kavka_config::dynamic_config::needs_listener_prefix;
use kavka_security::acl::AclOperation::AlterConfigs;
use kavka_tools::configs::mark;

const SCOPES: [(&str, &str); 2] = [("one", "This broker"), (FOR_ALL, "All brokers")];

pub(super) async fn form(visit: &Visit) -> ConsoleResult {
    let config = NamedConfig::of(visit)?;
    let topic = config.topic().await?;
    let entries = entries_of(visit, &config.resource).await?;
    let entry = config.entry_in(&entries)?;
    if needs_listener_prefix(config.key) {
        return Ok(choice_of_listener(&config, &entries).into());
    }
    Ok(form_page(&config, topic.as_ref(), entry).into())
}

/// Stands in for the form of a key that can be changed only for one listener.
fn choice_of_listener(config: &NamedConfig<'_>, entries: &[ConfigEntry]) -> Page {
    let listeners = entries.iter().find(|entry| entry.name.as_str() == "listeners");
    let listeners = listeners
        .and_then(|entry| entry.value.as_deref())
        .unwrap_or_default();
    let names = listeners
        .split(',')
        .filter_map(|listener| listener.trim().split_once("://"))
        .map(|(name, _address)| name);
    config.page(html! {
        p { "A running broker changes this config for one listener at a time. Choose the listener." }
        .buttons {
            @for name in names {
                @let key = format!("listener.name.{}.{}", name.to_lowercase(), config.key);
                a.button href=(link(config.visit, "config", &config.resource, &key)) { (text::name(name)) }
            }
            a.button href=(config.list_page) { "Cancel" }
        }
    })
}

fn form_page(config: &NamedConfig<'_>, topic: Option<&NamedTopic<'_>>, entry: &ConfigEntry) -> Page {
    let (visit, preview) = (config.visit, config.link("config-preview").without(SCOPE));
    // A deletion is offered only where the value is set under this very key.
    let is_set_for = |source: ConfigSource| {
        let mut synonyms = entry.synonyms.iter();
        synonyms.any(|synonym| synonym.source == source as i8 && synonym.name.as_str() == config.key)
    };
    let buttons = |label| {
        html! {
            .buttons {
                button.primary { (label) }
                @if is_set_for(config.own_source) { a.button href=(preview) { "Return to the default" } }
                @if config.is_of_broker() && is_set_for(DynamicDefaultBrokerConfig) {
                    a.button href=(preview.clone().with(SCOPE, FOR_ALL)) { "Remove the value of all brokers" }
                }
                a.button href=(config.list_page) { "Cancel" }
            }
        }
    };
    let typed = visit.typed("value").or(entry.value.as_deref());
    let present_scope = (entry.config_source == DynamicDefaultBrokerConfig as i8).then_some(FOR_ALL);
    config.page(html! {
        (widgets::facts(&[
            ("Now", values::shown(config.key, entry.value.as_deref(), entry.is_sensitive)),
            ("Set for", source(entry.config_source)),
        ]))
        // The preview gets the value in its URL. A secret must not stand there, so it is posted at once.
        @if entry.is_sensitive {
            (forms::post(visit, &config.link("config").without(SCOPE), html! {
                @if let Some(topic) = topic { (topic.id_field()) }
                (forms::field("New value", None, html! {
                    textarea name="value" rows="3" autocomplete="off" spellcheck="false" required {}
                }))
                (buttons("Change it"))
            }))
        } @else {
            form.stack action="./config-preview" {
                // A form with GET replaces the query of its action, so hidden fields name the config.
                @for (key, value) in preview.query() { input type="hidden" name=(key) value=(value); }
                (forms::field("New value", hint(config.key), html! {
                    input name="value" value=[typed] spellcheck="false" autofocus;
                }))
                @if config.is_of_broker() {
                    @let scope = visit.query.text(SCOPE).or(present_scope);
                    (forms::field("Set it for", None, forms::select(SCOPE, &SCOPES, scope)))
                }
                (buttons("Preview"))
            }
        }
    })
}

fn hint(key: &str) -> Option<&'static str> {
    match key {
        "share.auto.offset.reset" => Some(
            "Write latest, earliest, or a time back such as by_duration:PT1H. It applies only to the \
             partitions that the group has not begun to read.",
        ),
        "share.isolation.level" => Some("Write read_uncommitted or read_committed."),
        _ => values::advice(key),
    }
}

/// Shows the value now and afterwards. If the URL has no new value, the config is to return to its default.
pub(super) async fn preview(visit: &Visit) -> ConsoleResult {
    let config = NamedConfig::of(visit)?;
    let topic = config.topic().await?;
    let entries = entries_of(visit, &config.resource).await?;
    let entry = config.entry_in(&entries)?;
    let change = match validated_change(&config).await {
        Ok(change) => change,
        Err(problem) if problem.kind == ProblemKind::LoggedOut => return Err(problem),
        Err(problem) => return Ok(form_page(&config, topic.as_ref(), entry).failed(problem).into()),
    };
    let ((after, new), field) = match &change {
        // The user has just typed this value, so there is nothing to hide.
        ConfigChange::Set(key, new) => (
            (values::shown(key, Some(new), false), Some(new.clone())),
            ("value", new.as_str()),
        ),
        _ => (config.default_value(entry).await, ("default", "true")),
    };
    // Other brokers may have another value than this one, unless it is that of all brokers.
    let is_known = !config.is_for_all_brokers() || entry.config_source == DynamicDefaultBrokerConfig as i8;
    let now = entry.value.as_deref().filter(|_| is_known);
    let is_safe = new.is_some_and(|new| loses_nothing(config.key, now, &new));
    let mut facts = vec![("Now", config.value_now(entry).await), ("Afterwards", after)];
    if config.is_of_broker() {
        facts.push(("Holds for", affected_brokers(&config).await));
    }
    let unmarking = mark::warning(&visit.cluster, &config.resource, std::slice::from_ref(&change)).await;
    // The way back leads to the form, which keeps what was typed.
    let back = config.link("config").with_all(visit.query.pair("value"));
    let fields = html! {
        @if let Some(topic) = &topic { (topic.id_field()) }
        input type="hidden" name=(field.0) value=(field.1);
        (widgets::facts(&facts))
        @if let Some(sentences) = &unmarking { (widgets::notice(Tone::Bad, html! { (sentences) })) }
        @match warning(config.key).filter(|_| !is_safe) {
            Some(warning) => { (widgets::notice(Tone::Warn, html! { (warning) })) (forms::confirm("Change it", &back)) },
            None => (forms::submit("Change it", &back)),
        }
    };
    Ok(config
        .page(forms::post(visit, &config.link("config"), fields))
        .into())
}

async fn validated_change(config: &NamedConfig<'_>) -> ConsoleResult<ConfigChange> {
    let key = config.key.to_owned();
    let change = match config.visit.query.exact("value") {
        Some(typed) => ConfigChange::Set(key, values::read(config.key, typed).map_err(|it| it.at("value"))?),
        None => ConfigChange::Delete(key),
    };
    let verdict = config
        .visit
        .cluster
        .validate_config(&config.target(), change.clone())
        .await;
    verdict
        .map(|()| change)
        .map_err(|error| refusal_of(config, &error))
}

/// Takes the name of a Java class out of a broker's reason, and adds the next step where it lacks one.
fn refusal_of(config: &NamedConfig<'_>, error: &ClusterError) -> Problem {
    let problem = refusal::problem(error, &[need(AlterConfigs, &config.resource)]);
    if problem.kind != ProblemKind::Invalid {
        return problem;
    }
    let wrapped = problem
        .message
        .split_once("ConfigException: ")
        .map(|(_, reason)| reason);
    let reason = wrapped.unwrap_or(&problem.message);
    let reason = reason.trim_end_matches(" for configuration Invalid dynamic configuration");
    if reason.contains("cannot be altered while ELR") {
        Problem::invalid("All brokers must have the same value of this config, so set it for all.").at(SCOPE)
    } else if reason.contains("broker id must be specified") {
        Problem::invalid("This config can be set only for one broker at a time.").at(SCOPE)
    } else {
        Problem::invalid(reason).at("value")
    }
}

async fn affected_brokers(config: &NamedConfig<'_>) -> Html {
    if !config.is_for_all_brokers() {
        return html! { "broker " (config.resource.name) " only" };
    }
    let spared = config.brokers_with_own_value().await;
    html! {
        "all brokers that have no value of their own"
        @if !spared.is_empty() { ". These keep their own value: " (widgets::brokers(&spared, |_| false)) }
    }
}

/// True if the change of a config that has a [`warning`] surely does no harm. `now` is `None` if unknown.
fn loses_nothing(key: &str, now: Option<&str>, new: &str) -> bool {
    // A negative retention means no limit.
    let limit = |text: &str| {
        text.parse::<i64>()
            .ok()
            .map(|it| u64::try_from(it).unwrap_or(u64::MAX))
    };
    match key {
        "remote.storage.enable" => new.eq_ignore_ascii_case("true"),
        "remote.log.delete.on.disable" | "unclean.leader.election.enable" => {
            new.eq_ignore_ascii_case("false")
        }
        "errors.deadletterqueue.topic.name" => !new.is_empty(),
        "min.insync.replicas" => false,
        _ if key.ends_with("cleanup.policy") => new
            .split(',')
            .all(|policy| now.unwrap_or_default().contains(policy.trim())),
        _ => limit(new).is_some_and(|new| new >= now.and_then(limit).unwrap_or(u64::MAX)),
    }
}

fn warning(key: &str) -> Option<&'static str> {
    // A segment leaves the brokers' disks only once tiered storage has it, so no record is lost.
    if key.contains("local.retention.") {
        return None;
    }
    if key.ends_with("delete.retention.ms") {
        return Some(
            "Compaction removes the tombstones that are older than this. A consumer that has not read one by \
             then never learns that its key was deleted.",
        );
    }
    if key.contains("retention.") {
        return Some(
            "Where cleanup.policy has delete, what lies beyond the new limit is deleted at the next check, also \
             from tiered storage, and does not come back.",
        );
    }
    if key.ends_with("cleanup.policy") {
        return Some(
            "With compact, only the last record of each key is kept. With delete, all records beyond the \
             retention are deleted, also from tiered storage. What is deleted does not come back.",
        );
    }
    match key {
        "remote.storage.enable" | "remote.log.delete.on.disable" => Some(
            "Switching tiering off, which needs remote.log.delete.on.disable=true, deletes all records that only \
             tiered storage has. With remote.log.copy.disable=true instead, copying stops and they stay.",
        ),
        "unclean.leader.election.enable" => Some(
            "With true, a replica that lacks acknowledged records may come to lead, and those are then lost. If \
             that happens in __remote_log_metadata, other topics, the tiered ones, lose records too.",
        ),
        "min.insync.replicas" => Some(
            "A lower value acknowledges records that have fewer copies. A higher one refuses producers with \
             acks=all while fewer replicas are in sync.",
        ),
        "errors.deadletterqueue.topic.name" => {
            Some("Without a topic, the dead letters that wait to be written are given up.")
        }
        "share.delivery.count.limit" => Some(
            "With a lower limit, records that were delivered that often are given up when they are released.",
        ),
        _ => None,
    }
}

pub(super) async fn change(visit: &Visit) -> ConsoleResult {
    let config = NamedConfig::of(visit)?;
    if let Some(topic) = config.topic().await? {
        topic.check_id_field(visit)?;
    }
    let key = config.key.to_owned();
    let (change, done) = match visit.form.exact("default") {
        Some(_) => (ConfigChange::Delete(key), "has returned to its default"),
        None => {
            // A browser sends the line ends of a text area as `\r\n`.
            let value = visit.form.required("value")?.replace("\r\n", "\n");
            (ConfigChange::Set(key, value), "was changed")
        }
    };
    let outcome = visit
        .cluster
        .alter_configs_of(&config.target(), vec![change])
        .await;
    outcome.map_err(|error| refusal_of(&config, &error))?;
    // This waits briefly for all nodes to apply the change, so that the next page shows it.
    visit.cluster.settle().await;
    let scope = if config.is_for_all_brokers() {
        " for all brokers"
    } else {
        ""
    };
    Ok(Reply::Done(
        config.list_page,
        format!("{} {done}{scope}.", config.key),
    ))
}
