//! The form that produces a record: a new one, or an edited copy of an `Original` that is sent again.
//!
//! A new record needs Write on the topic and no other permission. `Typed` holds the texts in the form's
//! fields, and `Draft` holds the bytes that they are encoded to.

use std::time::Duration;

use maud::{Html, html};

use super::choice::{list_of, search_of};
use super::reading::{catalog, decoder, fetch, off_thread};
use super::row::tone_of;
use super::single::{meaning_of, read};
use super::typed::{NULL, Original, SCHEMA, Typed, TypedPart, UNCHOSEN};
use crate::link::Link;
use crate::pages::refusal::{self, Need};
use crate::pages::schemas::registry_of;
use crate::pages::topics::subject::NamedTopic;
use crate::reply::{ConsoleResult, Problem, ProblemKind, Reply};
use crate::view::{Page, Tone, forms, text, widgets};
use crate::visit::Visit;
use kavka_cluster_client::admin::offsets::IsolationLevel;
use kavka_cluster_client::producer::Headers;
use kavka_cluster_client::{ClusterError, Partition};
use kavka_concepts::TopicPartition;
use kavka_protocol::ErrorCode;
use kavka_protocol::murmur2::partition_of_key;
use kavka_security::acl::AclOperation;
use kavka_tools::records::{Draft, Encoding, Format, Part};

/// The form does not wait longer for a registry, because it only makes a suggestion.
const SUGGESTION_TIMEOUT: Duration = Duration::from_secs(4);

pub(super) async fn form(visit: &Visit) -> ConsoleResult {
    let topic = NamedTopic::of(visit, "topic").await?;
    let original = original_of(visit, &topic).await?;
    let typed = match &original {
        Some(original) => original.typed.clone(),
        None => {
            let suggested = tokio::time::timeout(SUGGESTION_TIMEOUT, suggestion(visit, topic.name)).await;
            suggested.ok().flatten().unwrap_or_else(|| {
                let mut typed = Typed::default();
                typed.parts[Part::Value as usize].format = UNCHOSEN.to_owned();
                typed
            })
        }
    };
    Ok(page(visit, &topic, &typed, original.as_ref()).into())
}

/// The address names a record if that is to be sent again.
async fn original_of(visit: &Visit, topic: &NamedTopic<'_>) -> ConsoleResult<Option<Original>> {
    if visit.query.text("offset").is_none() {
        return Ok(None);
    }
    let mut decoder = decoder(visit).await;
    read(visit, topic, move |record| Original::of(record, &mut decoder))
        .await?
        .map(Some)
}

/// Presets the form with the schemas that the registry has as `TOPIC-key` and `TOPIC-value`, because the
/// topic's consumers expect those. Returns `None` if the registry fails.
async fn suggestion(visit: &Visit, topic: &str) -> Option<Typed> {
    let mut typed = Typed::default();
    for (part, fields) in Part::BOTH.into_iter().zip(&mut typed.parts) {
        let subject = part.subject(topic);
        let versions = async {
            registry_of(visit)
                .await?
                .versions(&subject)
                .await
                .map_err(Problem::from)
        };
        match versions.await {
            Ok(_) => (fields.format, fields.schema) = (SCHEMA.to_owned(), subject),
            Err(problem) if problem.kind == ProblemKind::Unavailable => return None,
            Err(_) => {}
        }
    }
    Some(typed)
}

/// What the user must know before filling in the form.
fn notices(typed: &Typed, original: Option<&Original>) -> Html {
    html! {
        @if typed.parts[Part::Value as usize].format == UNCHOSEN {
            (widgets::notice(Tone::Warn, html! {
                "The schema registry does not answer, so it is not known whether this topic has a schema."
            }))
        }
        @if let Some(doubt) = original.and_then(|original| original.doubt) {
            (widgets::notice(tone_of(doubt), html! { (meaning_of(doubt)) " They will get the one that you send." }))
        }
        @for part in Part::BOTH {
            @if original.is_some_and(|original| original.is_hex_for_its_line_ends(part)) {
                (widgets::notice(Tone::Plain, html! {
                    "The " (part.name()) " is shown as hex, because as text its field would change its line ends."
                }))
            }
        }
    }
}

fn page(visit: &Visit, topic: &NamedTopic<'_>, typed: &Typed, original: Option<&Original>) -> Page {
    let sent = |name: &str| visit.form.exact(name);
    let [key, value] = &typed.parts;
    let area = |name: &str, text: &str, rows_min: usize| {
        let rows = text.lines().count().clamp(rows_min, 3 * rows_min);
        // A browser drops a line end at the start of a text area, so it gets one that is not the text's own.
        html! { textarea name=(name) rows=(rows) spellcheck="false" { "\n" (text) } }
    };
    // If the original is gone, the form is that of a new record. A correction must still follow its original.
    let is_gone = original.is_none() && visit.query.text("offset").is_some();
    let stays_in_topic = visit.form.text("to").is_none_or(|to| to == topic.name);
    let former_partition = visit
        .query
        .text("partition")
        .filter(|_| is_gone && stays_in_topic);
    let action = if is_gone {
        visit.here.clone().without("offset").without("partition")
    } else {
        visit.here.clone()
    };
    let fields = html! {
        (notices(typed, original))
        (forms::field("Key", None, html! {
            input.mono name="key" value=(key.text) autocomplete="off" spellcheck="false" autofocus[original.is_none()];
        }))
        (encoding_fields(visit, Part::Key, key))
        (forms::field("Value", Some("JSON is checked before it is sent, unless you choose Text."), area("value", &value.text, 8)))
        (encoding_fields(visit, Part::Value, value))
        (forms::field("Headers", Some("One key=value on each line. A key alone has a null value."),
            area("headers", &typed.headers, 2)))
        .row {
            @if original.is_some() || sent("to").is_some() {
                (forms::field("To the topic", None, html! {
                    input name="to" value=(sent("to").unwrap_or(topic.name)) required autocomplete="off" spellcheck="false";
                }))
            }
            @let hint = original.map(|_| "In the same topic, it is the original's unless you change the key.");
            (forms::field("Partition", hint, html! {
                input type="number" name="partition" min="0" value=[visit.form.text("partition").or(former_partition)]
                    placeholder=(if original.is_some() { "Automatic" } else { "Chosen by the key" });
            }))
        }
        @if original.is_some() {
            label.check { input type="checkbox" name="same-time" checked[sent("same-time").is_some()]; "Keep the original's time" }
        }
        (forms::submit("Produce", &list_of(topic.name, &visit.query)))
    };
    let title = if original.is_some() {
        "Send a record again"
    } else {
        "Produce a record"
    };
    topic.form_page(title, forms::post(visit, &action, fields))
}

fn encoding_fields(visit: &Visit, part: Part, typed: &TypedPart) -> Html {
    let formats = Format::ALL
        .into_iter()
        .filter(|(format, ..)| format.is_writable());
    let mut options = Vec::new();
    if typed.format == UNCHOSEN {
        options.push((UNCHOSEN, "Choose a format"));
    }
    options.push(match part {
        Part::Key => ("", "Text or null"),
        Part::Value => ("", "Text, or JSON if it begins with { or ["),
    });
    options.extend(formats.map(|(_, name, label)| (name, label)));
    if visit.console.schemas.is_some() {
        options.push((SCHEMA, "JSON, encoded with a schema"));
    }
    options.push((NULL, "Null"));
    let name = part.name();
    let hint = "A subject or an id. For Protobuf, #Name chooses a message.";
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
    let (topic, typed) = (NamedTopic::of(visit, "topic").await?, Typed::of(&visit.form));
    // The form is shown again here, because only this code knows whether a record may have been stored.
    let original = match original_of(visit, &topic).await {
        Ok(original) => original,
        Err(problem) if matches!(problem.kind, ProblemKind::Denied | ProblemKind::LoggedOut) => {
            return Err(problem);
        }
        Err(problem) => {
            let message = format!(
                "The original cannot be read any more, so nothing was sent. Press Produce again to send what the \
                 fields hold as a new record. {problem}"
            );
            return Ok(page(visit, &topic, &typed, None)
                .failed(Problem::new(problem.kind, message))
                .into());
        }
    };
    let outcome = produce(visit, &topic, &typed, original.as_ref()).await;
    outcome.or_else(|problem| {
        Ok(page(visit, &topic, &typed, original.as_ref())
            .failed(problem)
            .into())
    })
}

async fn produce(
    visit: &Visit,
    source: &NamedTopic<'_>,
    typed: &Typed,
    original: Option<&Original>,
) -> ConsoleResult {
    let other_topic = match visit.form.text("to").filter(|name| *name != source.name) {
        Some(name) => Some(NamedTopic::named(visit, name).await.map_err(|it| it.at("to"))?),
        None => None,
    };
    let topic = other_topic.as_ref().unwrap_or(source);
    let draft = draft_of(visit, source.name, topic.name, typed, original).await?;
    let original_in_topic = if other_topic.is_none() { original } else { None };
    let partition = target_partition(visit, topic, &draft, original_in_topic)?;
    let timestamp_ms = match original {
        Some(original) if visit.form.exact("same-time").is_some() => original.timestamp_ms,
        _ => visit.now_ms,
    };
    let mut headers = Headers::default();
    let record = draft.record(timestamp_ms, &mut headers);
    let offset = visit
        .cluster
        .produce_one(&partition, topic.metadata.id, &record)
        .await;
    let offset = offset.map_err(|error| failure_of(error, topic.name))?;
    let done = format!(
        "The record is in partition {} at offset {} of {}.",
        partition.partition,
        text::number(offset),
        topic.name
    );
    // A record that was sent again is shown next. But the user may lack the permission to read this topic,
    // and then gets the empty form, as after a new record.
    let next = if original.is_some() && can_read(visit, topic, partition.partition, offset).await {
        Link::to("record")
            .with("topic", topic.name)
            .with("partition", partition.partition)
            .with("offset", offset)
            .with_all(search_of(&visit.query))
    } else {
        Link::to("produce").with("topic", topic.name)
    };
    Ok(Reply::Done(next, done))
}

/// The partition that the form names, or else that of the original if the key is unchanged, or else the one
/// that a producer would choose. Not all clients choose the same partition for a key, and a correction must
/// follow its original.
fn target_partition(
    visit: &Visit,
    topic: &NamedTopic<'_>,
    draft: &Draft,
    original: Option<&Original>,
) -> ConsoleResult<TopicPartition> {
    let key = &draft.parts[Part::Key as usize];
    let with_same_key = original.filter(|original| original.draft.parts[Part::Key as usize] == *key);
    let typed_index = visit.form.number::<i32>("partition")?;
    let partition = match typed_index.or(with_same_key.map(|original| original.partition)) {
        Some(index) => Some(topic.partition(index).map_err(|it| it.at("partition"))?),
        None => choose(&topic.metadata.partitions, key.as_deref()),
    };
    match partition {
        Some(partition) if partition.leader.is_some() => Ok(topic.id_of(partition)),
        _ => Err(Problem::unavailable(
            "The record's partition has no leader. Nothing was sent.",
        )),
    }
}

async fn can_read(visit: &Visit, topic: &NamedTopic<'_>, index: i32, offset: i64) -> bool {
    let bytes_max = 1;
    let trial = fetch(
        visit,
        topic,
        index,
        offset,
        bytes_max,
        IsolationLevel::ReadUncommitted,
    );
    trial.await.is_ok()
}

/// Encodes the fields. A key or a value whose fields were not changed keeps the exact bytes of the original.
async fn draft_of(
    visit: &Visit,
    source: &str,
    topic: &str,
    typed: &Typed,
    original: Option<&Original>,
) -> ConsoleResult<Draft> {
    // So far the draft has only its headers. Its key and its value are null, and one for which the user has
    // chosen null stays so, because `fields.format` returns `None` for it.
    let mut draft = typed.draft(original)?;
    let mut to_encode = Vec::new();
    for (part, fields) in Part::BOTH.into_iter().zip(&typed.parts) {
        let index = part as usize;
        if let Some(original) = original
            && original.typed.parts[index] == *fields
        {
            draft.parts[index].clone_from(&original.draft.parts[index]);
        } else if let Some(format) = fields.format(part)? {
            let encoding = if fields.format == SCHEMA {
                let choice = registry_of(visit).await?.choose(&fields.schema).await;
                let mut choice =
                    choice.map_err(|it| Problem::from(it).at(&format!("{}-schema", part.name())))?;
                // The original's id means what it means in the original's topic.
                let original_id = original.and_then(|it| it.typed.parts[index].schema.split('#').next());
                if original_id == fields.schema.split('#').next() {
                    choice.subject = Some(part.subject(source));
                }
                Encoding::Schema(choice)
            } else {
                Encoding::Plain(format)
            };
            let text = match (original, &encoding) {
                (Some(original), Encoding::Plain(Format::Text | Format::Json)) => {
                    original.with_its_line_ends(part, &fields.text)
                }
                _ => fields.text.clone(),
            };
            to_encode.push((part, text, encoding));
        }
    }
    let (mut catalog, topic) = (catalog(visit).await, topic.to_owned());
    let permit = visit.turn_at_heavy_work().await?;
    off_thread(permit.into(), move || {
        for (part, text, encoding) in to_encode {
            let refusal = |error| {
                Problem::invalid(format!("The {} cannot be sent. {error}", part.name())).at(part.name())
            };
            draft
                .encode(&topic, part, &text, &encoding, &mut catalog)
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
    let may_be_stored = (code.is_retriable() && !is_refusal) || code == ErrorCode::UnknownServerError;
    match may_be_stored {
        true => Problem::new(
            ProblemKind::Unconfirmed,
            format!("The record was not acknowledged, but may be stored. Look before you try again. {error}"),
        ),
        false => refusal::problem(&error, &[Need::Topic(AclOperation::Write, topic)]),
    }
}

/// Chooses as Kafka's Java producer does.
fn choose<'a>(partitions: &'a [Partition], key: Option<&[u8]>) -> Option<&'a Partition> {
    match key {
        Some(key) => partitions.get(partition_of_key(key, partitions.len())),
        None => {
            let with_leader = partitions.iter().filter(|partition| partition.leader.is_some());
            fastrand::choice(Vec::from_iter(with_leader))
        }
    }
}
