//! Shows a plan as text and as JSON.

use serde_json::{Value, json};

use super::{Change, Edits, Plan};
use crate::files::writer;
use kavka_io::escapes::with_escapes;
use kavka_shell::java_style::joined;

/// One line for each change, but ACLs that differ only in their operations share one. A line begins with `+`
/// if it adds something, with `-` if it removes it, and else with `~`.
pub(crate) fn lines(changes: &[Change]) -> Vec<String> {
    let (mut lines, mut added, mut removed) = (Vec::new(), Vec::new(), Vec::new());
    for change in changes {
        match change {
            Change::Defaults(edits) => {
                lines.extend(edited(edits).map(|(sign, it)| format!("{sign} default {it}")))
            }
            Change::CreateTopic(name, topic) => {
                let settings = joined(
                    writer::numbers(topic).chain(writer::settings(&topic.configs)),
                    ", ",
                );
                lines.push(format!("+ topic {name} {{{settings}}}"));
            }
            Change::Configure(name, edits) => {
                lines.extend(edited(edits).map(|(_, it)| format!("~ topic {name} {it}")))
            }
            Change::Grow(name, old, new) => lines.push(format!(
                "~ topic {name} partitions: {old} -> {new}, which moves keys and cannot be undone"
            )),
            Change::DeleteTopic(name) => lines.push(format!("- topic {name}")),
            Change::Quota(entity, edits) => {
                let entity = writer::entity(entity);
                lines.extend(edited(edits).map(|(sign, it)| format!("{sign} quota {{{entity}}} {it}")));
            }
            Change::AddAcl(acl) => added.push(acl),
            Change::RemoveAcl(acl) => removed.push(acl),
            Change::SetPassword(user, mechanism) | Change::RemovePassword(user, mechanism) => {
                let sign = if matches!(change, Change::SetPassword(..)) {
                    '+'
                } else {
                    '-'
                };
                lines.push(format!(
                    "{sign} user {} password for {}",
                    writer::quoted(user),
                    mechanism.name()
                ));
            }
        }
    }
    for (sign, acls) in [('+', added), ('-', removed)] {
        lines.extend(
            writer::acls(acls)
                .iter()
                .map(|acl| format!("{sign} acl {{{acl}}}")),
        );
    }
    lines
}

fn edited(edits: &Edits) -> impl Iterator<Item = (char, String)> {
    edits.iter().map(|(key, (old, new))| {
        let shown = |text: &Option<String>| {
            text.as_ref()
                .map_or("(not set)".to_owned(), |it| writer::value(key, it))
        };
        let sign = match (old, new) {
            (None, _) => '+',
            (_, None) => '-',
            _ => '~',
        };
        (sign, format!("{key}: {} -> {}", shown(old), shown(new)))
    })
}

pub(crate) fn steps(plan: &Plan) -> Vec<String> {
    plan.stages.values().flat_map(|changes| lines(changes)).collect()
}

pub(crate) fn text(plan: &Plan) -> String {
    let mut text = String::new();
    for (heading, lines) in [
        ("Changes, in this order:", steps(plan)),
        ("These can delete records:", plan.losses.clone()),
        (
            "The files own these but lack them, so --prune would remove them:",
            lines(&plan.unpruned),
        ),
        ("Left alone:", plan.spared.iter().cloned().collect()),
        ("Cannot be applied:", plan.obstacles.clone()),
        ("Nothing can be applied:", plan.vetoes.clone()),
    ] {
        if !lines.is_empty() {
            // A name from the cluster must not add a line.
            let lines = joined(lines.iter().map(|line| with_escapes(line, &[])), "\n  ");
            text += &format!("{heading}\n  {lines}\n");
        }
    }
    text
}

pub(crate) fn json(plan: &Plan) -> Value {
    json!({
        "has_drift": plan.has_drift(),
        "changes": steps(plan),
        "losses": plan.losses,
        "unpruned": lines(&plan.unpruned),
        "spared": plan.spared,
        "obstacles": Vec::from_iter(plan.obstacles.iter().chain(&plan.vetoes)),
    })
}
