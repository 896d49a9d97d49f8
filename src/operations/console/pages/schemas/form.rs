//! The form for a new subject or version.
//!
//! The first POST only checks the schema. If it is compatible, the form is shown again, with a hidden
//! fingerprint of the subject, the schema and the latest version. The second POST saves the schema if these
//! still have that fingerprint, and otherwise checks it again.

use maud::{Html, html};

use super::{link, page_under, reasons, registry_of, texts};
use crate::link::Link;
use crate::pages::confirmation;
use crate::reply::{ConsoleResult, Problem, ProblemKind, Reply};
use crate::view::{Page, Tone, forms, text, widgets};
use crate::visit::Visit;
use kavka_registry::client::{
    CompatibilityVerdict, RegistryClient, SchemaReference, SchemaText, SubjectVersion,
};
use kavka_schema_formats::SchemaType;

const TYPES: [(&str, &str); 3] = [
    ("AVRO", "Avro"),
    ("PROTOBUF", "Protobuf"),
    ("JSON", "JSON Schema"),
];
const REASONS_MAX: usize = 100;
/// The registry is not asked to normalize the schema.
const NORMALIZES: bool = false;

/// What the fields hold.
#[derive(Default)]
struct SchemaDraft {
    kind: String,
    text: String,
    references: String,
}

impl SchemaDraft {
    fn schema(&self) -> ConsoleResult<SchemaText> {
        let kind = SchemaType::from_name(&self.kind);
        let kind = kind.ok_or_else(|| Problem::invalid("Choose the type of the schema.").at("type"))?;
        let lines = self
            .references
            .lines()
            .map(str::trim)
            .filter(|line| !line.is_empty());
        let references = lines.map(SchemaReference::parse).collect::<Result<Vec<_>, _>>();
        let references = references.map_err(|error| Problem::from(error).at("references"))?;
        let inner = SchemaText::from_envelope(kind, &self.text, &references)?;
        Ok(inner.unwrap_or_else(|| SchemaText::new(kind, &self.text, references)))
    }
}

async fn latest_of(registry: &RegistryClient, subject: &str) -> ConsoleResult<Option<SubjectVersion>> {
    match registry.version(subject, None).await {
        Ok(latest) => Ok(Some(latest)),
        Err(error) if error.is_missing_subject() => Ok(None),
        Err(error) => Err(error.into()),
    }
}

/// A new version begins as a copy of the latest.
pub(super) async fn show(visit: &Visit) -> ConsoleResult {
    let registry = registry_of(visit).await?;
    let latest = match visit.query.exact("subject") {
        Some(subject) => latest_of(&registry, subject).await?,
        None => None,
    };
    let draft = latest.map_or_else(SchemaDraft::default, |latest| SchemaDraft {
        kind: latest.schema.type_name().to_owned(),
        text: texts::readable(&latest.schema).unwrap_or_default(),
        references: texts::reference_lines(&latest.schema),
    });
    Ok(page(visit, &draft, html! {}, None).into())
}

pub(super) async fn check_or_save(visit: &Visit) -> ConsoleResult {
    let sent = |name: &str| visit.form.exact(name).unwrap_or_default().to_owned();
    let draft = SchemaDraft {
        kind: sent("type"),
        text: sent("schema"),
        references: sent("references"),
    };
    let outcome = attempt(visit, &draft).await;
    outcome.or_else(|problem| Ok(page(visit, &draft, html! {}, None).failed(problem).into()))
}

async fn attempt(visit: &Visit, draft: &SchemaDraft) -> ConsoleResult {
    let registry = registry_of(visit).await?;
    let subject = visit.query.exact("subject").or(visit.form.text("subject"));
    let subject = subject.ok_or_else(|| Problem::invalid("The subject needs a name.").at("subject"))?;
    let schema = draft.schema()?;
    let latest = latest_of(&registry, subject).await?;
    if latest.is_some() && visit.query.exact("subject").is_none() {
        let message = "This subject exists. To change its schema, open it and choose \"Add a version\".";
        return Err(Problem::invalid(message).at("subject"));
    }
    let latest_version_and_id = latest.as_ref().map(|latest| (latest.version, latest.id));
    let fingerprint = confirmation::fingerprint((subject, &schema, latest_version_and_id));
    let was_checked = confirmation::require_unchanged(&visit.form, fingerprint).is_ok();
    if was_checked {
        return save(&registry, subject, &schema, latest.map(|latest| latest.version)).await;
    }
    let verdict = registry.check(subject, &schema, NORMALIZES).await?;
    let findings = findings(&verdict, latest.as_ref(), &schema);
    if !verdict.is_compatible {
        let problem =
            Problem::invalid("The schema is not compatible with this subject, so it cannot be saved.");
        return Ok(page(visit, draft, findings, None).failed(problem).into());
    }
    Ok(page(visit, draft, findings, Some(fingerprint)).into())
}

/// A registry also answers with success if one of the versions up to `latest` has this schema, and adds none.
async fn save(
    registry: &RegistryClient,
    subject: &str,
    schema: &SchemaText,
    latest: Option<u32>,
) -> ConsoleResult {
    let outcome = registry.register(subject, schema, NORMALIZES).await;
    let id = outcome.map_err(|error| match Problem::from(error) {
        problem if problem.kind == ProblemKind::Unavailable => Problem::unconfirmed(&problem.message),
        problem => problem,
    })?;
    let next = link("schema", subject);
    match registry.version(subject, None).await {
        Ok(now) if latest == Some(now.version) => {
            let warning = format!(
                "No version was added, because the subject has this schema already, with the id {id}. Version {} \
                 stays the latest. To go back to an older version, delete the later ones.",
                now.version
            );
            Ok(Reply::DoneWithWarning(next, warning))
        }
        _ => Ok(Reply::Done(
            next,
            format!("The subject {subject} has this schema with the id {id}."),
        )),
    }
}

/// Shows the result of the check, and how the schema differs from the latest version.
fn findings(verdict: &CompatibilityVerdict, latest: Option<&SubjectVersion>, schema: &SchemaText) -> Html {
    let is_safe = verdict.warnings.is_empty();
    let (tone, news) = match latest {
        _ if !is_safe => (
            Tone::Warn,
            "The registry accepts this schema, but it is not truly safe: a consumer may fail on some records, or \
             misread them.",
        ),
        Some(_) => (Tone::Good, "The schema is compatible."),
        None => (Tone::Good, "The subject is new."),
    };
    let reasons = verdict.reasons.iter().chain(&verdict.warnings).take(REASONS_MAX);
    let sentences = reasons.filter_map(|reason| reasons::sentence(reason));
    html! {
        @if verdict.is_compatible {
            (widgets::notice(tone, html! {
                strong { (news) }
                " Nothing is saved yet. If you change the form, it is checked again first."
            }))
        }
        @if !verdict.is_compatible || !is_safe {
            (widgets::card("Reasons", html! {
                .padded { ul { @for sentence in sentences { li { (text::name(&sentence)) } } } }
            }))
        }
        @if let Some(latest) = latest {
            (widgets::card(format!("Difference from version {}", latest.version), html! {
                .padded { (texts::difference(&latest.schema, schema)) }
            }))
        }
    }
}

/// `checked` is the fingerprint of a draft that may be saved.
fn page(visit: &Visit, draft: &SchemaDraft, findings: Html, checked: Option<u64>) -> Page {
    let subject = visit.query.exact("subject");
    let (action, back) = match subject {
        Some(subject) => (link("schema-register", subject), link("schema", subject)),
        None => (Link::to("schema-register"), Link::to("schemas")),
    };
    let label = if checked.is_some() {
        "Save the schema"
    } else {
        "Check the schema"
    };
    let fields = html! {
        @if let Some(fingerprint) = checked { (confirmation::seen(fingerprint)) }
        .row {
            @if subject.is_none() {
                (forms::field("Subject", Some("Serializers use TOPIC-value and TOPIC-key."), html! {
                    input name="subject" value=[visit.form.exact("subject")] autocomplete="off"
                        spellcheck="false" required;
                }))
            }
            (forms::field("Type", None, forms::select("type", &TYPES, Some(draft.kind.as_str()))))
        }
        // A browser drops a line end at the start of a text area, so each gets an extra one.
        (forms::field("Schema", None, html! {
            textarea name="schema" rows="18" spellcheck="false" required { "\n" (draft.text) }
        }))
        (forms::field("References", Some("One NAME=SUBJECT:VERSION on each line."), html! {
            textarea name="references" rows="2" spellcheck="false" { "\n" (draft.references) }
        }))
        (forms::submit(label, &back))
    };
    let body = html! { (findings) .card { .padded { (forms::post(visit, &action, fields)) } } };
    match subject {
        Some(subject) => page_under(subject, "Add a version", body),
        None => Page::new("Add a subject", body).under(back, "Schemas"),
    }
}
