//! Adds ACLs: one for each chosen operation of one principal on one resource.

use maud::html;

use super::acls::in_words;
use super::{ACLS, form_page};
use crate::fields::Fields;
use crate::link::Link;
use crate::pages::refusal::{ExplainDenial, Need};
use crate::reply::{ConsoleResult, Problem, Reply};
use crate::view::{forms, text};
use crate::visit::Visit;
use kavka_cluster_client::admin::acls::ALL_ACLS;
use kavka_security::acl::AclOperation::Alter;
use kavka_security::acl::{AccessControlEntry, AclFilter, CLUSTER_NAME, ResourceType, codes};
use kavka_shell::acl_names::{RESOURCE_TYPES, operation_name};

/// The codes of the operations that apply to any of these types, and the code for "all".
fn operations_of(types: impl Iterator<Item = ResourceType>) -> Vec<i8> {
    let mut operations = Vec::from_iter(
        types
            .flat_map(ResourceType::operations)
            .map(|operation| *operation as i8),
    );
    operations.push(codes::ALL_OPERATIONS);
    operations.sort_unstable();
    operations.dedup();
    operations
}

pub(super) async fn form(visit: &Visit) -> ConsoleResult {
    let typed = |name| visit.form.exact(name);
    let input = |name, example| {
        html! {
            input name=(name) value=[typed(name)] placeholder=(example) spellcheck="false";
        }
    };
    let select = |name, options: &[(&str, &str)]| forms::select(name, options, typed(name));
    let labels = RESOURCE_TYPES.map(|(_, name)| (name, in_words(name)));
    let types = Vec::from_iter(labels.iter().map(|(name, label)| (*name, label.as_str())));
    let operations = operations_of(RESOURCE_TYPES.into_iter().map(|(resource_type, _)| resource_type));
    let form = forms::post(
        visit,
        &Link::to("acl-add"),
        html! {
            .row {
                (forms::field("Principal", Some("User:* stands for all."), input("principal", "User:alice")))
                (forms::field("Permission", Some("A denial always wins."),
                    select("permission", &[("allow", "allow"), ("deny", "deny")])))
                (forms::field("Host", Some("The client's IP address."), input("host", "*")))
            }
            .row {
                (forms::field("Resource", None, select("type", &types)))
                (forms::field("Name", Some("* stands for all. The cluster needs none."), input("name", "")))
                (forms::field("Pattern", None,
                    select("pattern", &[("literal", "literal"), ("prefixed", "prefixed")])))
            }
            .field role="group" aria-label="Operations" {
                span { "Operations" }
                .buttons {
                    @for name in operations.into_iter().map(operation_name) {
                        @let is_chosen = visit.form.all("operation").any(|chosen| chosen == name);
                        label.check {
                            input type="checkbox" name="operation" value=(name)
                                checked[is_chosen];
                            (in_words(name))
                        }
                    }
                }
                small {
                    "A producer needs write on its topic. A consumer needs read on its topic and on its "
                    "group."
                }
            }
            (forms::submit("Add", &Link::to(ACLS.path)))
        },
    );
    Ok(form_page(ACLS, "Add ACLs", form).into())
}

/// The code of the option that the form has in the field `name`.
fn chosen_code(form: &Fields, name: &str, options: &[(&str, i8)]) -> ConsoleResult<i8> {
    match options
        .iter()
        .find(|(option, _)| form.exact(name) == Some(*option))
    {
        Some((_, code)) => Ok(*code),
        None => Err(Problem::invalid(format!("Choose a {name}.")).at(name)),
    }
}

fn resource_name_of(form: &Fields, resource_type: ResourceType, pattern_type: i8) -> ConsoleResult<&str> {
    match (resource_type, form.text("name"), pattern_type) {
        (ResourceType::Cluster, None | Some(CLUSTER_NAME), codes::LITERAL) => Ok(CLUSTER_NAME),
        (ResourceType::Cluster, ..) => {
            Err(Problem::invalid("The cluster takes no name and no prefix.").at("name"))
        }
        (_, name, _) => name.ok_or_else(|| Problem::invalid("Name the resource.").at("name")),
    }
}

fn acls_of(form: &Fields) -> ConsoleResult<Vec<AccessControlEntry>> {
    let found = RESOURCE_TYPES
        .into_iter()
        .find(|(_, type_name)| form.exact("type") == Some(*type_name));
    let (resource_type, type_name) =
        found.ok_or_else(|| Problem::invalid("Choose a resource.").at("type"))?;
    let pattern_type = chosen_code(
        form,
        "pattern",
        &[("literal", codes::LITERAL), ("prefixed", codes::PREFIXED)],
    )?;
    let name = resource_name_of(form, resource_type, pattern_type)?;
    let principal = match form.text("principal") {
        Some(principal) if principal.contains(':') => principal.to_owned(),
        // The lists of users and quotas show a user without the type.
        Some(user) => format!("User:{user}"),
        None => return Err(Problem::invalid("Name the principal, such as User:alice.").at("principal")),
    };
    let permission_type = chosen_code(
        form,
        "permission",
        &[("allow", codes::ALLOW), ("deny", codes::DENY)],
    )?;
    let valid = operations_of([resource_type].into_iter());
    let acl = |chosen: &str| {
        let Some(operation) = valid.iter().copied().find(|code| operation_name(*code) == chosen) else {
            return Err(Problem::invalid(format!(
                "A {} has no operation \"{}\".",
                in_words(type_name),
                in_words(chosen)
            ))
            .at("operation"));
        };
        able_to_match(AccessControlEntry {
            resource_type: resource_type as i8,
            resource_name: name.into(),
            pattern_type,
            principal: principal.as_str().into(),
            host: form.text("host").unwrap_or("*").into(),
            operation,
            permission_type,
        })
    };
    let chosen = std::collections::BTreeSet::from_iter(form.all("operation"));
    if chosen.is_empty() {
        return Err(Problem::invalid("Choose at least one operation.").at("operation"));
    }
    chosen.into_iter().map(acl).collect()
}

/// Refuses an ACL that would look like a working one in the list, but allow or deny nothing.
fn able_to_match(acl: AccessControlEntry) -> ConsoleResult<AccessControlEntry> {
    // A group or a user may really have such a name, and Apache Kafka's plug-ins know further principals.
    let refuse = |reason: &str, field: &str| {
        let is_impossible =
            field == "host" || (field == "name" && acl.resource_type == ResourceType::Topic as i8);
        let way_out = (!is_impossible).then_some(" If you mean exactly that, add it with kafka-acls.sh.");
        Problem::invalid(format!("{reason}{}", way_out.unwrap_or_default())).at(field)
    };
    // A mistake does not name its field, so the fields are checked with wildcards in the later ones.
    for (field, principal, host) in [
        ("name", "User:*", "*"),
        ("principal", &*acl.principal, "*"),
        ("host", &*acl.principal, &*acl.host),
    ] {
        let probe = AccessControlEntry {
            principal: principal.into(),
            host: host.into(),
            ..acl.clone()
        };
        if let Some(mistake) = probe.mistakes().next() {
            return Err(refuse(&mistake, field));
        }
    }
    Ok(acl)
}

/// Says what was added, and warns of what looks like a list. The ACLs of one form differ only in their
/// operations, so only the first is checked.
fn reply(acls: &[AccessControlEntry], existing: usize) -> Reply {
    let list = Link::to(ACLS.path);
    let mut notice = format!("Added {}.", text::counted(acls.len() - existing, "ACL"));
    if existing > 0 {
        notice += &format!(" {} existed already.", text::counted(existing, "ACL"));
    }
    if acls
        .first()
        .is_some_and(|acl| acl.principal.contains(", ") || acl.resource_name.contains(','))
    {
        notice += " Warning: A text with commas is one name, not a list, and must match with all its blanks.";
    } else if existing < acls.len() {
        return Reply::Done(list, notice);
    }
    Reply::DoneWithWarning(list, notice)
}

pub(super) async fn add(visit: &Visit) -> ConsoleResult {
    let acls = acls_of(&visit.form)?;
    let of_principal = AclFilter {
        principal: acls.first().map(|acl| &*acl.principal),
        ..ALL_ACLS
    };
    let before = visit.cluster.describe_acls(of_principal).await;
    let before = before.explain_denial(&[Need::Cluster(Alter)])?;
    visit
        .cluster
        .create_acls(&acls)
        .await
        .explain_denial(&[Need::Cluster(Alter)])?;
    // This waits briefly for all nodes to apply the change, so that the next page shows it.
    visit.cluster.settle().await;
    let existing = acls.iter().filter(|acl| before.contains(acl)).count();
    Ok(reply(&acls, existing))
}

#[cfg(test)]
mod acl_form_test {
    use super::*;

    #[test]
    fn a_form_gives_only_what_it_names() {
        let read = |form: &str| {
            let form = format!("{form}&principal=User:a&pattern=literal&permission=deny");
            acls_of(&Fields::parse(form.as_bytes()))
        };
        let acls = read("type=TOPIC&name=t&operation=READ&operation=WRITE").unwrap();
        assert_eq!(
            Vec::from_iter(acls.iter().map(|acl| operation_name(acl.operation))),
            ["READ", "WRITE"]
        );
        assert_eq!((&*acls[0].host, acls[0].permission_type), ("*", codes::DENY));
        assert_eq!(
            &*read("type=CLUSTER&operation=ALL").unwrap()[0].resource_name,
            CLUSTER_NAME
        );
        assert!(matches!(reply(&acls, 0), Reply::Done(_, notice) if notice == "Added 2 ACLs."));
        let listed = reply(
            &read("type=GROUP&name=g,h&operation=READ&operation=DELETE").unwrap(),
            0,
        );
        assert!(
            matches!(listed, Reply::DoneWithWarning(_, notice) if notice.matches("Warning").count() == 1)
        );
        for form in [
            "type=TOPIC&name=t",
            "type=TOPIC&name=t*&operation=READ",
            "type=TOPIC&operation=READ",
            "type=GROUP&name=g&operation=WRITE",
            "type=CLUSTER&name=t&operation=ALL",
        ] {
            assert!(read(form).is_err(), "{form}");
        }
    }
}
