//! The form for a new record, which needs Write on the topic and nothing else, or for one that is sent again.

use std::time::Duration;

use maud::{Markup, html};

use super::choice::looks_of;
use super::reading::{catalog, decoder, fetch, off_thread};
use super::row::tone_of;
use super::single::{meaning_of, read};
use super::typed::{NULL, Original, SCHEMA, Typed, TypedPart};
use crate::cluster_client::admin::offsets::IsolationLevel;
use crate::cluster_client::producer::Headers;
use crate::cluster_client::{ClusterError, Partition};
use crate::console::link::Link;
use crate::console::pages::refusal::{self, Need};
use crate::console::pages::schemas::registry_of;
use crate::console::pages::topics::subject::Subject;
use crate::console::reply::{ConsoleResult, Problem, Reply};
use crate::console::view::{Page, forms, text, widgets};
use crate::console::visit::Visit;
use crate::protocol::ErrorCode;
use crate::protocol::murmur2::partition_of_key;
use crate::security::acl::AclOperation;
use crate::tools::records::{Draft, Encoding, Format, Part};

/// The form does not wait longer for a registry, because it only makes a suggestion.
const SUGGESTION_TIMEOUT: Duration = Duration::from_secs(1);

pub(super) async fn form(visit: &Visit) -> ConsoleResult {
    let subject = Subject::of(visit, "topic").await?;
    let original = original_of(visit, &subject).await?;
    let typed = match &original {
        Some(original) => original.typed.clone(),
        None => tokio::time::timeout(SUGGESTION_TIMEOUT, suggestion(visit, subject.name))
            .await
            .unwrap_or_default(),
    };
    Ok(page(visit, &subject, &typed, original.as_ref()).into())
}

/// The address names a record if that is to be sent again.
async fn original_of(visit: &Visit, subject: &Subject<'_>) -> ConsoleResult<Option<Original>> {
    if visit.query.text("offset").is_none() {
        return Ok(None);
    }
    let mut decoder = decoder(visit).await;
    read(visit, subject, move |record| Original::of(record, &mut decoder))
        .await?
        .map(Some)
}

/// The consumers of a topic that has a subject expect its schema.
async fn suggestion(visit: &Visit, topic: &str) -> Typed {
    let mut typed = Typed::default();
    if let Ok(registry) = registry_of(visit).await {
        for (part, fields) in Part::BOTH.into_iter().zip(&mut typed.parts) {
            let subject = format!("{topic}-{}", part.name());
            if registry.versions(&subject).await.is_ok() {
                (fields.format, fields.schema) = (SCHEMA.to_owned(), subject);
            }
        }
    }
    typed
}

fn page(visit: &Visit, subject: &Subject<'_>, typed: &Typed, original: Option<&Original>) -> Page {
    let (sent, [key, value]) = (|name: &str| visit.form.exact(name), &typed.parts);
    // A browser drops the first line end of a text area.
    let area = |name: &str, text: &str, rows: usize| {
        let rows = text.lines().count().clamp(rows, 3 * rows);
        html! { textarea name=(name) rows=(rows) spellcheck="false" { "\n" (text) } }
    };
    let fields = html! {
        @if let Some(doubt) = original.and_then(|it| it.doubt) {
            (widgets::notice(tone_of(doubt), html! { (meaning_of(doubt)) " They will get the one that you send." }))
        }
        (forms::field("Key", None, html! {
            input.mono name="key" value=(key.text) autocomplete="off" spellcheck="false" autofocus[original.is_none()];
        }))
        (encoding_fields(visit, Part::Key, key))
        (forms::field("Value", Some("JSON is checked before it is sent."), area("value", &value.text, 8)))
        (encoding_fields(visit, Part::Value, value))
        (forms::field("Headers", Some("One key=value on each line. A key alone has a null value."),
            area("headers", &typed.headers, 2)))
        .row {
            @if original.is_some() {
                (forms::field("To the topic", None, html! {
                    input name="to" value=(sent("to").unwrap_or(subject.name)) required autocomplete="off" spellcheck="false";
                }))
            }
            @let hint = original.map(|_| "In the same topic, it is the original's unless you change the key.");
            (forms::field("Partition", hint, html! {
                input type="number" name="partition" min="0" value=[sent("partition")]
                    placeholder=(if original.is_some() { "Automatic" } else { "Chosen by the key" });
            }))
        }
        @if original.is_some() {
            label.check { input type="checkbox" name="same-time" checked[sent("same-time").is_some()]; "Keep the original's time" }
        }
        (forms::submit("Produce", &Link::records(subject.name)))
    };
    let title = if original.is_some() {
        "Send a record again"
    } else {
        "Produce a record"
    };
    subject.form_page(title, forms::post(visit, &visit.here, fields))
}

fn encoding_fields(visit: &Visit, part: Part, typed: &TypedPart) -> Markup {
    let formats = Format::ALL
        .into_iter()
        .filter(|(format, ..)| format.is_writable());
    let mut options = Vec::from_iter((part == Part::Key).then_some(("", "Text or null")));
    options.extend(formats.map(|(_, name, label)| (name, label)));
    options.extend(
        visit
            .console
            .schemas
            .as_ref()
            .map(|_| (SCHEMA, "JSON, encoded with a schema")),
    );
    options.push((NULL, "Null"));
    let (name, hint) = (
        part.name(),
        "A subject or an id. For Protobuf, #Name chooses a message.",
    );
    html! {
        .row.encoding {
            (forms::field(&format!("The {name} is"), None,
                forms::select(&format!("{name}-format"), &options, Some(&typed.format))))
            (forms::field(&format!("Schema of the {name}"), Some(hint), html! {
                input.schema name={ (name) "-schema" } value=(typed.schema) autocomplete="off" spellcheck="false";
            }))
        }
    }
}

pub(super) async fn send(visit: &Visit) -> ConsoleResult {
    let (subject, typed) = (Subject::of(visit, "topic").await?, Typed::of(&visit.form));
    let original = original_of(visit, &subject).await?;
    let outcome = produce(visit, &subject, &typed, original.as_ref()).await;
    outcome.or_else(|problem| {
        Ok(page(visit, &subject, &typed, original.as_ref())
            .failed(problem)
            .into())
    })
}

async fn produce(
    visit: &Visit,
    source: &Subject<'_>,
    typed: &Typed,
    original: Option<&Original>,
) -> ConsoleResult {
    let other = match visit.form.text("to").filter(|name| *name != source.name) {
        Some(name) => Some(Subject::named(visit, name).await?),
        None => None,
    };
    let (subject, draft) = (
        other.as_ref().unwrap_or(source),
        draft_of(visit, typed, original).await?,
    );
    let key = &draft.parts[Part::Key as usize];
    // Not all clients choose the same partition for a key, and a correction must follow its original.
    let followed = original.filter(|it| other.is_none() && it.draft.parts[Part::Key as usize] == *key);
    let partition = match visit
        .form
        .number("partition")?
        .or(followed.map(|it| it.partition))
    {
        Some(index) => Some(subject.partition(index)?),
        None => choose(&subject.topic.partitions, key.as_deref()),
    };
    let leaderless = || Problem::unavailable("The record's partition has no leader. Nothing was sent.");
    let partition = subject.id_of(
        partition
            .filter(|it| it.leader.is_some())
            .ok_or_else(leaderless)?,
    );
    let timed = original.filter(|_| visit.form.exact("same-time").is_some());
    let mut headers = Headers::default();
    let record = draft.record(timed.map_or(visit.now_ms, |it| it.timestamp_ms), &mut headers);
    let offset = visit
        .cluster
        .produce_one(&partition, subject.topic.id, &record)
        .await;
    let offset = offset.map_err(|error| failure_of(error, subject.name))?;
    let done = format!(
        "The record is in partition {} at offset {} of {}.",
        partition.partition,
        text::number(offset),
        subject.name
    );
    // The user may lack the permission to read this topic, and then gets a page that needs none.
    let trial = fetch(
        visit,
        subject,
        partition.partition,
        offset,
        1,
        IsolationLevel::ReadUncommitted,
    );
    let next = match original.is_some() && trial.await.is_ok() {
        true => Link::to("record")
            .with("topic", subject.name)
            .with("partition", partition.partition)
            .with("offset", offset)
            .with_all(looks_of(&visit.query)),
        false => Link::to("produce").with("topic", subject.name),
    };
    Ok(Reply::Done(next, done))
}

async fn draft_of(visit: &Visit, typed: &Typed, original: Option<&Original>) -> ConsoleResult<Draft> {
    let (mut draft, mut texts) = (typed.draft(original), Vec::new());
    for (part, fields) in Part::BOTH.into_iter().zip(&typed.parts) {
        if let Some(original) = original.filter(|it| it.typed.parts[part as usize] == *fields) {
            draft.parts[part as usize].clone_from(&original.draft.parts[part as usize]);
        } else if let Some(format) = fields.format(part)? {
            let encoding = match fields.format == SCHEMA {
                true => {
                    let (id, message) = registry_of(visit).await?.choose(&fields.schema).await?;
                    Encoding::Schema(id, message)
                }
                false => Encoding::Plain(format),
            };
            texts.push((part, fields.text.clone(), encoding));
        }
    }
    let mut catalog = catalog(visit).await;
    let turn = visit.turn_at_heavy_work().await?;
    off_thread(turn.into(), move || {
        for (part, text, encoding) in texts {
            let refusal = |error| Problem::invalid(format!("The {} cannot be sent. {error}", part.name()));
            draft
                .encode(part, &text, &encoding, &mut catalog)
                .map_err(refusal)?;
        }
        Ok(draft)
    })
    .await?
}

/// After a retriable or an unknown error the record may have been appended all the same.
fn failure_of(error: ClusterError, topic: &str) -> Problem {
    let code = error.code();
    // These two are retriable, but come before the append.
    let is_refusal = matches!(code, ErrorCode::NotEnoughReplicas | ErrorCode::CorruptMessage);
    match (code.is_retriable() && !is_refusal) || code == ErrorCode::UnknownServerError {
        true => Problem::unavailable(format!(
            "The record was not acknowledged, but may be stored. Look before you try again. {error}"
        )),
        false => refusal::problem(&error, &[Need::Topic(AclOperation::Write, topic)]),
    }
}

/// Chooses as Kafka's Java producer does.
fn choose<'a>(partitions: &'a [Partition], key: Option<&[u8]>) -> Option<&'a Partition> {
    match key {
        Some(key) => partitions.get(partition_of_key(key, partitions.len())),
        None => fastrand::choice(Vec::from_iter(partitions.iter().filter(|it| it.leader.is_some()))),
    }
}
