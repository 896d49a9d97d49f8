//! The form for a new record. It needs Write on the topic, and nothing else.

use maud::html;

use super::payload::{check_json, parse_hex};
use crate::cluster_client::Partition;
use crate::cluster_client::producer::{Headers, NewRecord};
use crate::console::fields::Fields;
use crate::console::link::Link;
use crate::console::pages::topics::subject::Subject;
use crate::console::reply::{ConsoleResult, Problem, Reply};
use crate::console::view::{Page, forms, text};
use crate::console::visit::Visit;
use crate::protocol::ErrorCode;
use crate::protocol::murmur2::partition_of_key;

/// The value and the label of each option. With the first, an empty field stands for a null key.
const KEY_FORMATS: [(&str, &str); 5] = [
    ("", "Text or null"),
    ("text", "Text"),
    ("json", "JSON"),
    ("hex", "Hex"),
    ("null", "Null"),
];
const VALUE_FORMATS: [(&str, &str); 4] = [
    ("text", "Text"),
    ("json", "JSON"),
    ("hex", "Hex"),
    ("null", "Null"),
];

pub(super) async fn form(visit: &Visit) -> ConsoleResult {
    Ok(page(visit, &Subject::of(visit, "topic").await?).into())
}

fn page(visit: &Visit, subject: &Subject<'_>) -> Page {
    let sent = |name: &str| visit.form.exact(name);
    // A browser drops the first line end of a text area.
    let area = |name: &str, rows: u8| {
        let typed = sent(name).unwrap_or_default();
        html! { textarea name=(name) rows=(rows) spellcheck="false" { "\n" (typed) } }
    };
    let select = |label, name: &str, options: &[(&str, &str)]| {
        forms::field(label, None, forms::select(name, options, sent(name)))
    };
    let fields = html! {
        (forms::field("Key", None, html! {
            input.mono name="key" value=[sent("key")] autocomplete="off" spellcheck="false" autofocus;
        }))
        (forms::field("Value", Some("JSON is checked, and sent as you have typed it."), area("value", 8)))
        (forms::field("Headers", Some("One key=value on each line. A key alone has a null value."),
            area("headers", 2)))
        .row {
            (select("The key is", "key-format", &KEY_FORMATS))
            (select("The value is", "value-format", &VALUE_FORMATS))
            (forms::field("Partition", None, html! {
                input type="number" name="partition" min="0"
                    max=(subject.topic.partitions.len().saturating_sub(1))
                    value=[sent("partition")] placeholder="Chosen by the key";
            }))
        }
        (forms::submit("Produce", &Link::records(subject.name)))
    };
    let action = Link::to("produce").with("topic", subject.name);
    subject.form_page("Produce a record", forms::post(visit, &action, fields))
}

pub(super) async fn send(visit: &Visit) -> ConsoleResult {
    let subject = Subject::of(visit, "topic").await?;
    produce(visit, &subject)
        .await
        .or_else(|problem| Ok(page(visit, &subject).failed(problem).into()))
}

async fn produce(visit: &Visit, subject: &Subject<'_>) -> ConsoleResult {
    let (key, value) = (bytes_of(&visit.form, "key")?, bytes_of(&visit.form, "value")?);
    let partition = match visit.form.number("partition")? {
        Some(index) => Some(subject.partition(index)?),
        None => choose(&subject.topic.partitions, key.as_deref()),
    };
    let leaderless = || Problem::unavailable("The record's partition has no leader. Nothing was sent.");
    let partition = subject.id_of(
        partition
            .filter(|it| it.leader.is_some())
            .ok_or_else(leaderless)?,
    );
    let record = NewRecord {
        timestamp_ms: visit.now_ms,
        key: key.as_deref(),
        value: value.as_deref(),
        headers: &headers_of(visit.form.exact("headers").unwrap_or_default()),
    };
    let offset = visit
        .cluster
        .produce_one(&partition, subject.topic.id, &record)
        .await
        .map_err(|error| {
            let code = error.code();
            // After a retriable or an unknown error the record may have been appended all the same. The
            // exceptions are these two, which are retriable but come before the append.
            let is_refusal = matches!(code, ErrorCode::NotEnoughReplicas | ErrorCode::CorruptMessage);
            match (code.is_retriable() && !is_refusal) || code == ErrorCode::UnknownServerError {
                true => Problem::unavailable(format!(
                    "The record was not acknowledged, but may be stored. Look before you try again. {error}"
                )),
                false => error.into(),
            }
        })?;
    let done = format!(
        "The record is in partition {} at offset {}.",
        partition.partition,
        text::number(offset)
    );
    // Its user may lack the permission to read, so the answer is a page that needs none.
    Ok(Reply::Done(Link::to("produce").with("topic", subject.name), done))
}

/// Chooses as Kafka's Java producer does.
fn choose<'a>(partitions: &'a [Partition], key: Option<&[u8]>) -> Option<&'a Partition> {
    match key {
        Some(key) => partitions.get(partition_of_key(key, partitions.len())),
        None => fastrand::choice(Vec::from_iter(partitions.iter().filter(|it| it.leader.is_some()))),
    }
}

/// A browser sends each line end as CRLF.
fn bytes_of(form: &Fields, name: &str) -> ConsoleResult<Option<Vec<u8>>> {
    let typed = form.exact(name).unwrap_or_default().replace("\r\n", "\n");
    let invalid = |what: &str| Problem::invalid(format!("The {name} {what}."));
    match form.text(&format!("{name}-format")) {
        None if name == "key" && typed.is_empty() => Ok(None),
        None | Some("text") => Ok(Some(typed.into_bytes())),
        Some("json") => match check_json(&typed) {
            Ok(()) => Ok(Some(typed.into_bytes())),
            Err(error) => Err(invalid(&format!("is not JSON: {error}"))),
        },
        Some("hex") => parse_hex(&typed)
            .map(Some)
            .ok_or_else(|| invalid("does not consist of pairs of hex digits")),
        Some("null") if typed.is_empty() => Ok(None),
        Some("null") => Err(invalid("is to be null, so its field must be empty")),
        Some(_) => Err(invalid("has an unknown format")),
    }
}

fn headers_of(lines: &str) -> Headers {
    let mut headers = Headers::default();
    for line in lines.lines().filter(|line| !line.trim().is_empty()) {
        let (key, value) = line
            .split_once('=')
            .map_or((line, None), |(key, value)| (key, Some(value)));
        headers.push(key.as_bytes(), value.map(str::as_bytes));
    }
    headers
}

#[cfg(test)]
mod produce_test {
    use super::*;

    #[test]
    fn fields_become_the_bytes_that_were_typed() {
        let read = |form: &str, name| bytes_of(&Fields::parse(form.as_bytes()), name);
        assert_eq!(
            read("value=[1.10,%0D%0A+2]&value-format=json", "value"),
            Ok(Some(b"[1.10,\n 2]".to_vec()))
        );
        assert_eq!(
            read("value=00+fF&value-format=hex", "value"),
            Ok(Some(vec![0, 255]))
        );
        assert_eq!(
            [read("key=", "key"), read("value-format=null", "value")],
            [Ok(None), Ok(None)]
        );
        assert_eq!(
            [read("key-format=text", "key"), read("", "value")],
            [Ok(Some(vec![])), Ok(Some(vec![]))]
        );
        for format in ["json", "hex", "null", "other"] {
            assert!(read(&format!("value=x&value-format={format}"), "value").is_err());
        }
    }

    #[test]
    fn headers_may_repeat_and_be_null_or_empty() {
        let headers = &headers_of("a=b=c\r\n\r\na\r\na=");
        let raw = NewRecord {
            timestamp_ms: 0,
            key: None,
            value: None,
            headers,
        }
        .raw();
        let expected: [(&[u8], Option<&[u8]>); 3] = [(b"a", Some(b"b=c")), (b"a", None), (b"a", Some(b""))];
        assert_eq!(Vec::from_iter(raw.headers()), expected);
    }
}
