//! The flags and the course of `kavka export` and `kavka apply`.

use std::collections::BTreeSet;
use std::time::Duration;

use clap::{Arg, ArgAction, Command, ValueHint};
use tokio::time::{Instant, sleep};

use crate::description::{
    Claim, Description, EVERYTHING, PasswordSource, Section, acl_name, is_internal, quota_name,
};
use crate::executor::{Passwords, execute, refused_topics};
use crate::files::values::Scope;
use crate::files::{Files, writer};
use crate::plan::{Change, Plan, Wishes, plan, report};
use crate::stakes::stakes;
use crate::survey::{Found, survey};
use kavka_cluster_client::admin::configs::ConfigChange;
use kavka_cluster_client::{Cluster, Properties};
use kavka_concepts::ConfigResource;
use kavka_config::topic_guards::spelling::{Names, check_entry};
use kavka_copying::sentences::{naming, some_of};
use kavka_io::escapes::with_escapes;
use kavka_protocol::ErrorCode;
use kavka_security::sasl::jaas;
use kavka_shell::connection::broker_flags;
use kavka_shell::files::{read_stdin, read_text};
use kavka_shell::flags::{switch, value};
use kavka_shell::java_style::joined;
use kavka_shell::units::counted;
use kavka_shell::{Call, Syntax, Tool, ToolError, ToolResult, fail, say};

const DRIFT_CODE: u8 = 2;
const VERIFY_PAUSE: Duration = Duration::from_millis(500);

pub(crate) const EXPORT: Tool = Tool {
    name: "export",
    classes: &[],
    summary: "prints the topics, ACLs, quotas, users and defaults of a cluster as YAML",
    syntax: Syntax::Plain,
    old_spellings: &[],
    has_json: false,
    flags: |command| {
        command.args(broker_flags()).args([
            value(
                "prefix",
                "PREFIX",
                "Exports only what has a name with this prefix. It may be repeated.",
            ),
            only_flag(),
        ])
    },
    main: |call| Box::pin(export(call)),
};

pub(crate) const APPLY: Tool = Tool {
    name: "apply",
    classes: &[],
    summary: "gives a cluster the topics, ACLs, quotas, users and defaults that YAML files describe",
    syntax: Syntax::Plain,
    old_spellings: &[],
    has_json: true,
    flags: apply_flags,
    main: |call| Box::pin(apply(call)),
};

fn only_flag() -> Arg {
    let only = value(
        "only",
        "SECTION",
        "Keeps to these sections, with commas between them.",
    );
    only.value_delimiter(',')
        .value_parser(Section::ALL.map(Section::key))
}

fn apply_flags(command: Command) -> Command {
    let files = Arg::new("files")
        .value_name("FILE")
        .value_hint(ValueHint::FilePath);
    command.args(broker_flags()).args([
        files
            .action(ArgAction::Append)
            .required(true)
            .help("The files, or - for stdin."),
        only_flag(),
        switch("execute", "Carries out the plan. Without it, nothing is changed."),
        switch("check", "Exits with 2 if the cluster differs from the files."),
        switch("prune", "Also removes what the files own but do not describe."),
        switch(
            "delete-records",
            "Allows changes that delete records, such as a shorter retention.",
        ),
        value(
            "confirm-topics",
            "TOPIC,...",
            "Allows deleting or growing these topics, although they hold state or are in use.",
        )
        .value_delimiter(','),
        switch("reset-passwords", "Also sets the passwords of users who exist."),
        switch(
            "accept-risky-acls",
            "Allows changes that could shut out you or the nodes, or open a resource to all.",
        ),
        value(
            "acting-user",
            "NAME",
            "Your name in ACLs, if you log in without a name and a password.",
        ),
    ])
}

async fn export(call: &Call) -> ToolResult {
    let (prefixes, only) = (call.flags.texts("prefix"), call.flags.texts("only"));
    let mut owns = Vec::from_iter(prefixes.iter().map(|it| format!("{}*", it.trim_end_matches('*'))));
    check_entries("prefix", &owns, Names::Free)?;
    owns.extend(prefixes.is_empty().then(|| EVERYTHING.to_owned()));
    let mut sections = Section::ALL.to_vec();
    sections.retain(|section| match only {
        [] => prefixes.is_empty() || *section != Section::Defaults,
        _ => only.iter().any(|key| key == section.key()),
    });
    let claims = vec![Claim {
        owns,
        except: Vec::new(),
        sections,
    }];
    let mut scope = Description {
        claims,
        ..Description::default()
    };
    let found = survey(&call.cluster()?, &scope).await?;
    // An empty section would prune the ACLs of another cluster.
    if found.lacks_authorizer {
        scope.leave_out(Section::Acls);
    }
    let (mut state, mut copies) = (found.state, found.copies);
    copies.retain(|name| scope.owns(Section::Topics, name));
    state
        .topics
        .retain(|name, _| scope.owns(Section::Topics, name) && !is_internal(name) && !copies.contains(name));
    state
        .topics
        .retain(|name, _| !found.registry_topics.contains(name));
    state.users.retain(|name, _| scope.owns(Section::Users, name));
    state
        .quotas
        .retain(|entity, _| scope.owns(Section::Quotas, quota_name(entity)));
    state.acls.retain(|acl| scope.owns(Section::Acls, &acl_name(acl)));
    let mut hidden = found.hidden_defaults;
    hidden.retain(|_| scope.has(Section::Defaults));
    state.claims = scope.claims;
    let omissions = [
        naming(
            "These topics are left out, because a mirror or a restore writes them",
            copies,
        ),
        naming(
            "These defaults are left out, because the cluster hides their values",
            hidden,
        ),
    ];
    for omission in omissions.into_iter().flatten() {
        call.out.warn(&omission);
        say!(call, "# {}", with_escapes(&omission, &[]));
    }
    call.out.print(&writer::yaml(&state));
    Ok(())
}

fn check_entries(flag: &str, entries: &[String], names: Names) -> ToolResult {
    for entry in entries {
        if let Err(mistake) = check_entry(entry, names) {
            fail!("In --{flag}, {entry:?} is refused. {mistake}.");
        }
    }
    Ok(())
}

fn read_files(call: &Call) -> ToolResult<Files> {
    let mut files = Files::default();
    for path in call.flags.texts("files") {
        let text = if path == "-" {
            read_stdin()
        } else {
            read_text(path)
        };
        files.add(path, &text?)?;
    }
    files.warnings.iter().for_each(|warning| call.out.warn(warning));
    let only = call.flags.texts("only");
    for section in Section::ALL {
        if !only.is_empty() && !only.iter().any(|key| key == section.key()) {
            files.wanted.leave_out(section);
        }
    }
    if !Section::ALL.into_iter().any(|it| files.wanted.has(it)) {
        fail!("The files have none of the sections that --only names.");
    }
    Ok(files)
}

async fn apply(call: &Call) -> ToolResult {
    call.flags.exclude("check", &["execute", "reset-passwords"])?;
    let files = read_files(call)?;
    let properties = call.client_properties()?;
    let cluster = call.cluster_with(&properties)?;
    let wishes = wishes(call, &properties)?;
    if wishes.prunes && files.wanted.claims.iter().all(|claim| claim.owns.is_empty()) {
        fail!("--prune removes only what the files own. Add a line such as `owns: [shop-*]`.");
    }
    let mut found = survey(&cluster, &files.wanted).await?;
    refuse_new_misspellings(&files, &found)?;
    refuse_configs(&cluster, &files, &found).await?;
    if !call.flags.has("check") {
        found.ask_each_broker(&cluster).await;
        let draft = plan(&files.wanted, &found, &wishes);
        found.refused_topics = refused_topics(&cluster, &draft).await;
        found.stakes = stakes(&cluster, &found, &draft).await?;
    }
    let plan = plan(&files.wanted, &found, &wishes);
    match call.out.is_json() {
        true => call.out.json(&report::json(&plan)),
        false => call.out.print(&report::text(&plan)),
    }
    if !plan.has_drift() {
        let sections = Section::ALL.into_iter().filter(|it| files.wanted.has(*it));
        say!(call, "No drift in {}.", joined(sections.map(Section::key), ", "));
        if files.wanted.users.values().any(|user| user.password.is_some()) {
            say!(
                call,
                "Passwords are not compared. --reset-passwords sets them anew."
            );
        }
        return Ok(());
    }
    if call.flags.has("check") {
        say!(call, "The cluster has drifted from the files.");
        return Err(ToolError::Exit(DRIFT_CODE));
    }
    let lacks_consent = !plan.losses.is_empty() && !call.flags.has("delete-records");
    if !plan.vetoes.is_empty() || plan.stages.is_empty() {
        say!(call, "Nothing was changed.");
    } else if !call.flags.has("execute") {
        let consent = if lacks_consent {
            " and --delete-records"
        } else {
            ""
        };
        say!(
            call,
            "Nothing was changed. Add --execute{consent} to carry out this plan."
        );
    } else if lacks_consent {
        fail!(
            "Nothing was changed, because the plan can delete records. Add --delete-records if you mean that, \
             or leave those changes out with --only."
        );
    } else {
        carry_out(&cluster, &files, &plan, wishes, &found).await?;
        say!(call, "Made {}.", counted(report::steps(&plan).len(), "change"));
    }
    match plan.obstacles.len() + plan.vetoes.len() {
        0 => Ok(()),
        count => fail!(
            "The files cannot be applied in full, for {} above.",
            counted(count, "reason")
        ),
    }
}

fn refuse_new_misspellings(files: &Files, found: &Found) -> ToolResult {
    let (wanted, state) = (&files.wanted, &found.state);
    let acls = files.misspelled_acls.iter();
    let acls = acls.filter(|(it, _)| wanted.acls.contains(it) && !state.acls.contains(it));
    let quotas = files.misspelled_quotas.iter();
    let quotas = quotas.filter(|(it, _)| wanted.quotas.contains_key(it) && !state.quotas.contains_key(it));
    match acls.map(|it| &it.1).chain(quotas.map(|it| &it.1)).next() {
        Some(message) => fail!("{message}"),
        None => Ok(()),
    }
}

/// Refuses the configs of which only the cluster can tell that they are mistakes.
async fn refuse_configs(cluster: &Cluster, files: &Files, found: &Found) -> ToolResult {
    let mut doubts = files.doubts.iter();
    if let Some(doubt) = doubts.find(|it| !found.vouches_for(it.scope, &it.key, &it.value)) {
        fail!("{}", doubt.message);
    }
    // A broker calls each key read-only that it does not know, or that has the prefix of a listener.
    let is_new = |key: &str| {
        files.wanted.defaults.contains_key(key)
            && !found.state.defaults.contains_key(key)
            && Scope::Cluster
                .definition(key)
                .is_some_and(|it| it.name == key && !it.is_internal)
    };
    let has_new = files.wanted.defaults.keys().any(|key| is_new(key));
    if let Some(broker) = cluster.last_listed_nodes().first().filter(|_| has_new)
        && let Ok(entries) = cluster.configs_of(&ConfigResource::broker(broker.id)).await
        && let Some(entry) = entries.iter().find(|it| it.read_only && is_new(it.name.as_str()))
    {
        let key = entry.name.as_str();
        fail!(
            "{}: Only a node's own file can set {key}.",
            files.place_of(&format!("default {key}"))
        );
    }
    // kavka's own keys do not depend on each other, so each can be validated by itself.
    for (key, value) in files
        .wanted
        .defaults
        .iter()
        .filter(|(key, _)| key.starts_with("kavka."))
    {
        let (defaults, change) = (
            ConfigResource::broker_default(),
            ConfigChange::Set(key.clone(), value.clone()),
        );
        if found.state.defaults.get(key) != Some(value)
            && let Err(error) = cluster.validate_config(&defaults, change).await
            && [ErrorCode::InvalidConfig, ErrorCode::InvalidRequest].contains(&error.code())
        {
            fail!("{}: {error}", files.place_of(&format!("default {key}")));
        }
    }
    Ok(())
}

fn wishes(call: &Call, properties: &Properties) -> ToolResult<Wishes> {
    let named_user = call
        .flags
        .text("acting-user")?
        .map(|name| name.trim_start_matches("User:").to_owned());
    let confirmed_topics = call.flags.texts("confirm-topics").to_vec();
    check_entries("confirm-topics", &confirmed_topics, Names::Topics)?;
    Ok(Wishes {
        confirmed_topics,
        prunes: call.flags.has("prune"),
        resets_passwords: call.flags.has("reset-passwords"),
        accepts_risky_acls: call.flags.has("accept-risky-acls"),
        acting_user: named_user.or_else(|| user_of(properties)),
    })
}

/// Succeeds only when the cluster shows all the changes.
async fn carry_out(
    cluster: &Cluster,
    files: &Files,
    steps: &Plan,
    mut wishes: Wishes,
    before: &Found,
) -> ToolResult {
    let failures = execute(cluster, steps, &passwords(files, steps)?).await;
    if !failures.is_empty() {
        fail!(
            "These changes failed, so the later stages were not tried:\n  {}\nOthers may have been made. Mend \
             that, and run this again.",
            failures.join("\n  ")
        );
    }
    wishes.resets_passwords = false;
    let (began, taken) = (Instant::now(), BTreeSet::from_iter(report::steps(steps)));
    loop {
        let mut found = survey(cluster, &files.wanted).await?;
        found.refused_topics.clone_from(&before.refused_topics);
        found.stakes.clone_from(&before.stakes);
        let rest = plan(&files.wanted, &found, &wishes);
        let mut left = report::steps(&rest);
        // A client may have created a topic meanwhile, with other numbers.
        left.extend(
            rest.obstacles
                .into_iter()
                .filter(|it| !steps.obstacles.contains(it)),
        );
        if left.is_empty() {
            return Ok(());
        }
        // Waiting helps only with a step of ours that the broker does not show yet.
        if !left.iter().any(|it| taken.contains(it)) || began.elapsed() > cluster.settings().call_timeout {
            fail!(
                "The cluster took the changes, but still differs: {}. Run this again.",
                some_of(left).trim_end_matches('.')
            );
        }
        sleep(VERIFY_PAUSE).await;
    }
}

/// Reads only the passwords that the plan sets. An error does not name the variable or the file, because
/// somebody may have written the password in that place.
fn passwords(files: &Files, plan: &Plan) -> ToolResult<Passwords> {
    let mut passwords = Passwords::new();
    for change in plan.stages.values().flatten() {
        let Change::SetPassword(name, _) = change else {
            continue;
        };
        let Some(user) = files.wanted.users.get(name) else {
            continue;
        };
        let text = match &user.password {
            Some(PasswordSource::Variable(variable)) => {
                let text = std::env::var(variable);
                text.map_err(|_| "its variable is not set".to_owned())
            }
            Some(PasswordSource::File(path)) => kavka_config::text::read(path).map_err(|error| {
                format!("its file, whose path begins at the YAML file, cannot be read: {error}")
            }),
            None => continue,
        };
        let cause = match text.as_ref().map(|it| it.trim_end_matches(['\r', '\n'])) {
            Ok(password) if !password.is_empty() && !password.contains('\n') => {
                passwords.insert(name.clone(), (password.to_owned(), user.iterations));
                continue;
            }
            Ok(_) => "it must be one line that is not empty",
            Err(cause) => cause.as_str(),
        };
        fail!(
            "{}: The password of {name} is missing: {cause}. Nothing was changed.",
            files.place_of(&format!("user {name}"))
        );
    }
    Ok(passwords)
}

/// Only a broker knows which user a certificate, a ticket or a token stands for.
fn user_of(properties: &Properties) -> Option<String> {
    let protocol = properties
        .text("security.protocol")
        .unwrap_or("PLAINTEXT")
        .to_uppercase();
    if protocol == "PLAINTEXT" {
        return Some("ANONYMOUS".to_owned());
    }
    let mechanism = properties
        .text("sasl.mechanism")
        .filter(|_| protocol.starts_with("SASL"))?;
    let mut options = jaas::parse_line(properties.text("sasl.jaas.config")?)
        .ok()?
        .options;
    let has_password =
        (mechanism == "PLAIN" || mechanism.starts_with("SCRAM")) && !options.contains_key("tokenauth");
    options.remove("username").filter(|_| has_password)
}
