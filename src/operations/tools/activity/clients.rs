//! `kavka clients` lists the applications or the idle topics, or closes a user's connections.

use clap::Command;
use serde_json::{Value, json};

use super::common::{ago, client, finish, print_table, timeout_flag};
use super::filter::{self, ClientFilter, FILTERS, ORDERS, principal_to_close, yes_or_no};
use kavka_cluster_client::activity::Direction::{Reads, Writes};
use kavka_cluster_client::activity::library_of;
use kavka_concepts::activity::clients::{Application, ClientsQuestion, Traffic};
use kavka_shell::connection::broker_flags;
use kavka_shell::flags::{switch, value};
use kavka_shell::units::{bytes, counted, listed};
use kavka_shell::{Call, Syntax, Tool, ToolResult, say};

pub(super) const TOOL: Tool = Tool {
    name: "clients",
    classes: &[],
    summary: "shows who writes and reads which topics, and closes a user's connections",
    syntax: Syntax::Plain,
    old_spellings: &[],
    has_json: true,
    flags,
    main: |call| Box::pin(run(call)),
};

const NAMES_SHOWN_MAX: usize = 3;

fn flags(command: Command) -> Command {
    command
        .args(FILTERS.map(|(name, placeholder, help)| value(name, placeholder, help)))
        .args([
            value(
                "sort",
                "ORDER",
                "Puts the largest first. The default is load, the sum of in and out.",
            )
            .value_parser(ORDERS),
            switch(
                "idle-topics",
                "Lists the topics that no group holds and nobody was seen to use. It takes --since.",
            ),
            switch(
                "close",
                "Closes all connections of --user, which must be an exact name.",
            ),
            timeout_flag(),
        ])
        .args(broker_flags())
        .after_help(
            "A filter that ends in * is a prefix. A rate is the mean of up to a minute. The exit \
             code is 1 if a node has not answered.",
        )
}

async fn run(call: &Call) -> ToolResult {
    // A filter that --close ignored would close more than the user has asked for.
    for (action, allowed) in [("close", "user"), ("idle-topics", "since")] {
        let names = FILTERS.iter().map(|(name, ..)| *name).chain(["sort", "close"]);
        call.flags.exclude(
            action,
            &Vec::from_iter(names.filter(|it| ![action, allowed].contains(it))),
        )?;
    }
    let filter = ClientFilter::read(
        |name| call.flags.text(name),
        jiff::Timestamp::now().as_millisecond(),
    )?;
    if call.flags.has("close") {
        close(call).await
    } else if call.flags.has("idle-topics") {
        list_idle_topics(call, filter.since_ms).await
    } else {
        list(call, &filter).await
    }
}

async fn list(call: &Call, filter: &ClientFilter) -> ToolResult {
    let cluster = client(call)?;
    let mut usage = cluster.usage(ClientsQuestion::default()).await?;
    // Without this, a mistyped topic would look like one that nobody uses.
    for flag in ["topic", "writes", "reads", "unfit"] {
        if let Some(topic) = call.flags.text(flag)?.filter(|it| !it.ends_with('*'))
            && cluster
                .metadata(Some(&[topic]))
                .await
                .is_ok_and(|it| it.topic(topic).is_err())
        {
            call.out.warn(&format!(
                "The topic {topic} does not exist, or you may not describe it."
            ));
        }
    }
    let (applications, coverage) = (&mut usage.applications, &mut usage.coverage);
    coverage.complete_since_ms = coverage.complete_since_ms.max(filter.since_ms);
    filter.apply(applications);
    if let Some(order) = call.flags.text("sort")? {
        filter::sort(applications, order);
    }
    if call.out.is_json() {
        let applications = Vec::from_iter(applications.iter().map(document));
        call.out
            .json(&json!({"applications": applications, "coverage": coverage}));
        return finish(call, coverage);
    }
    let titles = [
        "USER",
        "CLIENT-ID",
        "HOST",
        "LIBRARY",
        "LISTENER",
        "TLS",
        "CONNECTIONS",
        "IN/S",
        "OUT/S",
        "REQUESTS/S",
        "LAST-SEEN",
        "WRITES",
        "READS",
        "GROUPS",
    ];
    print_table(call, titles, applications.iter().map(|it| row(it, usage.now_ms)));
    print_unfit(call, applications, usage.now_ms);
    if applications.is_empty() {
        call.out.note("No such application was seen.");
    }
    if applications.is_empty() && call.flags.has("unfit") {
        call.out
            .note("Only a topic in a list such as kavka.schema.check.values.count is checked at all.");
    }
    call.out.note(&coverage.limits());
    finish(call, coverage)
}

fn print_unfit(call: &Call, applications: &[Application], now_ms: i64) {
    let mut rows = Vec::new();
    for Application { id, topics, .. } in applications {
        for (topic, unfit) in topics
            .iter()
            .filter_map(|it| Some((&it.topic, it.unfit.as_ref()?)))
        {
            rows.push([
                id.user.clone(),
                id.client_id.clone(),
                id.host.clone(),
                topic.clone(),
                unfit.stored.to_string(),
                unfit.refused.to_string(),
                ago(unfit.last_ms, now_ms),
                unfit.reason.clone(),
            ]);
        }
    }
    if !rows.is_empty() {
        say!(call, "\nRecords that fit no schema:");
        let titles = [
            "USER",
            "CLIENT-ID",
            "HOST",
            "TOPIC",
            "STORED",
            "REFUSED",
            "LAST",
            "REASON",
        ];
        print_table(call, titles, rows.into_iter());
    }
}

fn row(application: &Application, now_ms: i64) -> [String; 14] {
    let Application {
        id,
        topics,
        requests,
        groups,
        ..
    } = application;
    let some_of = |names: Vec<&str>| match names.split_at_checked(NAMES_SHOWN_MAX) {
        Some((shown, rest @ [_, ..])) => format!("{} and {} more", listed(shown), rest.len()),
        _ => listed(&names),
    };
    [
        id.user.clone(),
        id.client_id.clone(),
        id.host.clone(),
        library_of(id),
        id.listener.clone(),
        yes_or_no(id.uses_tls).to_owned(),
        application.connections.to_string(),
        bytes(Writes.sum(topics).per_second.ceil() as u64),
        bytes(Reads.sum(topics).per_second.ceil() as u64),
        format!("{:.1}", requests.per_second),
        ago(requests.last_ms, now_ms),
        some_of(Writes.names(topics)),
        some_of(Reads.names(topics)),
        some_of(groups.iter().map(String::as_str).collect()),
    ]
}

fn document(application: &Application) -> Value {
    let id = &application.id;
    json!({
        "user": id.user, "client_id": id.client_id, "host": id.host,
        "library": id.library, "library_version": id.version, "listener": id.listener, "uses_tls": id.uses_tls,
        "is_node": application.is_node, "connections": application.connections,
        "first_seen_ms": application.first_seen_ms, "last_seen_ms": application.requests.last_ms,
        "requests": application.requests, "topics": application.topics, "groups": application.groups,
    })
}

async fn list_idle_topics(call: &Call, since_ms: i64) -> ToolResult {
    let cluster = client(call)?;
    let metadata = cluster.metadata(None).await?;
    let mut usage = cluster.usage(ClientsQuestion::default()).await?;
    cluster.add_groups_to(&mut usage).await;
    let registry_topics = cluster.registry_topics().await?;
    let (topics, coverage) = usage.idle_topics(&metadata, &registry_topics, since_ms);
    if call.out.is_json() {
        call.out.json(&json!({"topics": topics, "coverage": coverage}));
    } else {
        let last = |traffic: Option<Traffic>| {
            traffic.map_or("not seen".to_owned(), |it| ago(it.last_ms, usage.now_ms))
        };
        let rows = topics
            .iter()
            .map(|it| [last(it.written), last(it.read), it.topic.clone()]);
        print_table(call, ["LAST-WRITTEN", "LAST-READ", "TOPIC"], rows);
        call.out.note(&match topics.is_empty() {
            true => "No topic is known to be idle.".to_owned(),
            false => format!(
                "Nobody was seen to write or read these topics {}, and no group that you may describe holds them.",
                coverage.extent()
            ),
        });
    }
    if since_ms > 0 && since_ms < coverage.complete_since_ms {
        call.out
            .warn("--since reaches back before the last start of a broker, which has forgotten earlier use.");
    }
    finish(call, &coverage)
}

async fn close(call: &Call) -> ToolResult {
    let user = principal_to_close(call.flags.required("user")?)?;
    let (count, coverage) = client(call)?.close_connections_of(user.clone()).await?;
    say!(call, "Closed {} of {user}.", counted(count, "connection"));
    if count > 0 {
        call.out
            .note("Clients connect again by themselves, unless their credentials were changed or deleted.");
    }
    if call.out.is_json() {
        call.out.json(
            &json!({"user": user, "closed": count, "nodes": coverage.nodes, "missing": coverage.missing}),
        );
    }
    finish(call, &coverage)
}
