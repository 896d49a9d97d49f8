//! `delegation-tokens` creates, renews, expires and describes delegation tokens.
//!
//! After a change, `settle_token` waits until each broker shows the token's new expiry, or no longer has it.

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, STANDARD_NO_PAD};
use bytes::Bytes;
use clap::Command;
use jiff::Timestamp;
use jiff::tz::TimeZone;
use serde_json::{Value, json};

use super::principals;
use kavka_cluster_client::Cluster;
use kavka_cluster_client::admin::tokens::IssuedToken;
use kavka_shell::connection::broker_flags;
use kavka_shell::flags::{optional_value, switch, value};
use kavka_shell::java_style::list;
use kavka_shell::table::padded;
use kavka_shell::{Call, Flags, Manner, Syntax, Tool, ToolError, ToolResult, fail, say};

pub(super) const TOOL: Tool = Tool {
    name: "delegation-tokens",
    classes: &[
        "org.apache.kafka.tools.DelegationTokenCommand",
        "kafka.admin.DelegationTokenCommand",
    ],
    summary: "creates, renews, expires and describes delegation tokens",
    syntax: Syntax::Jopt,
    old_spellings: &[],
    has_json: true,
    flags,
    main: |call| Box::pin(run(call)),
};

const OWNER: &str = "owner-principal";
const RENEWER: &str = "renewer-principal";
const LIFETIME: &str = "max-life-time-period";
const RENEW_PERIOD: &str = "renew-time-period";
const EXPIRY_PERIOD: &str = "expiry-time-period";
const HEADER: [&str; 8] = [
    "TOKENID",
    "HMAC",
    "OWNER",
    "REQUESTER",
    "RENEWERS",
    "ISSUEDATE",
    "EXPIRYDATE",
    "MAXDATE",
];
const COLUMN_WIDTHS: [usize; 8] = [15, 30, 15, 15, 25, 15, 15, 15];

fn flags(command: Command) -> Command {
    let actions = [
        switch("create", "Creates a token. Needs --max-life-time-period."),
        switch(
            "renew",
            "Renews a token, so that it expires later. Needs --hmac and --renew-time-period.",
        ),
        switch(
            "expire",
            "Expires a token. Needs --hmac and --expiry-time-period.",
        ),
        switch("describe", "Lists the tokens that you may see."),
    ];
    let options = [
        optional_value(
            OWNER,
            "TYPE:NAME",
            "The owner of a new token, or whose tokens to describe.",
        ),
        optional_value(
            RENEWER,
            "TYPE:NAME",
            "Who else may renew a new token. May be repeated.",
        ),
        value(
            LIFETIME,
            "MS",
            "How long a new token can be renewed. -1 is the cluster's limit.",
        ),
        value(
            RENEW_PERIOD,
            "MS",
            "How long the token lasts from now on. -1 is the cluster's default.",
        ),
        value(
            EXPIRY_PERIOD,
            "MS",
            "How long until the token expires. -1 expires it at once.",
        ),
        value("hmac", "BASE64", "The token's HMAC."),
    ];
    command
        .args(actions.map(|flag| flag.help_heading("Actions")))
        .args(options)
        .args(broker_flags())
}

async fn run(call: &Call) -> ToolResult {
    let flags = &call.flags;
    let action = flags.exactly_one(&["create", "renew", "expire", "describe"])?;
    // Kafka's tool requires `--command-config`. kavka's other sources of properties may stand in for it.
    let has_other_source = flags.has("command-property") || flags.has("profile");
    if call.manner == Manner::Stock && !has_other_source {
        flags.required("command-config")?;
    }
    flags.exclude("create", &["hmac", RENEW_PERIOD, EXPIRY_PERIOD])?;
    flags.exclude("renew", &[RENEWER, LIFETIME, EXPIRY_PERIOD, OWNER])?;
    flags.exclude("expire", &[LIFETIME, RENEW_PERIOD, OWNER])?;
    flags.exclude("describe", &[RENEW_PERIOD, LIFETIME, "hmac", EXPIRY_PERIOD])?;
    let cluster = call.cluster()?;
    match action {
        "create" => create(call, &cluster).await,
        "describe" => describe(call, &cluster).await,
        _ => change_expiry(call, &cluster, action).await,
    }
}

async fn create(call: &Call, cluster: &Cluster) -> ToolResult {
    let lifetime_ms = milliseconds(&call.flags, LIFETIME)?;
    let renewers = principals(&call.flags, RENEWER)?;
    let names = list(&renewers);
    narrate(
        call,
        &format!(
            "Calling create token operation with renewers :{names} , max-life-time-period :{lifetime_ms}\n"
        ),
    );
    let owners = principals(&call.flags, OWNER)?;
    let token = cluster
        .create_token(owners.first(), &renewers, lifetime_ms)
        .await?;
    cluster
        .settle_token(&token.hmac, Some(token.terms.expiration_timestamp))
        .await;
    narrate(
        call,
        &format!("Created delegation token with tokenId : {}\n", token.id),
    );
    print_tokens(call, &[token]);
    Ok(())
}

async fn change_expiry(call: &Call, cluster: &Cluster, action: &str) -> ToolResult {
    let renews = action == "renew";
    let typed = call.flags.required("hmac")?;
    let period_ms = milliseconds(&call.flags, if renews { RENEW_PERIOD } else { EXPIRY_PERIOD })?;
    narrate(
        call,
        &format!("Calling {action} token operation with hmac :{typed} , {action}-time-period :{period_ms}\n"),
    );
    let hmac = match STANDARD_NO_PAD.decode(typed.trim_end_matches('=')) {
        Ok(hmac) => Bytes::from(hmac),
        Err(error) => fail!("The value of --hmac is not Base64: {error}"),
    };
    let expiry_ms = match renews {
        true => cluster.renew_token(&hmac, period_ms).await?,
        false => cluster.expire_token(&hmac, period_ms).await?,
    };
    // `--expire` with a negative period removes the token at once.
    let remains = renews || period_ms >= 0;
    cluster.settle_token(&hmac, remains.then_some(expiry_ms)).await;
    match call.out.is_json() {
        true => call.out.json(&json!({"expiry_timestamp_ms": expiry_ms})),
        false => call.out.print(&format!(
            "Completed {action} operation. New expiry date : {}",
            date(expiry_ms)
        )),
    }
    Ok(())
}

async fn describe(call: &Call, cluster: &Cluster) -> ToolResult {
    let owners = Some(principals(&call.flags, OWNER)?).filter(|owners| !owners.is_empty());
    let whom = owners.as_ref().map_or("current user.".to_owned(), |owners| {
        format!("owners: {}", list(owners))
    });
    narrate(call, &format!("Calling describe token operation for {whom}\n"));
    let tokens = cluster.describe_tokens(owners.as_deref()).await?;
    narrate(call, &format!("Total number of tokens : {}", tokens.len()));
    print_tokens(call, &tokens);
    Ok(())
}

/// Prints a line of progress, unless the output is JSON. With JSON, `print` writes to stderr, and some of
/// these lines hold an HMAC, which must not get into logs.
fn narrate(call: &Call, text: &str) {
    if !call.out.is_json() {
        call.out.print(text);
    }
}

fn milliseconds(flags: &Flags, name: &str) -> ToolResult<i64> {
    let missing = || ToolError::Usage(format!("Missing required argument \"[{name}]\""));
    flags.milliseconds(name)?.ok_or_else(missing)
}

fn print_tokens(call: &Call, tokens: &[IssuedToken]) {
    if call.out.is_json() {
        return call
            .out
            .json(&json!({"tokens": tokens.iter().map(to_json).collect::<Vec<_>>()}));
    }
    let print_row = |cells: [&str; 8]| {
        let cells = cells
            .iter()
            .zip(COLUMN_WIDTHS)
            .map(|(cell, width)| padded(cell, width));
        say!(call, "\n{}", cells.collect::<Vec<_>>().join(" "));
    };
    print_row(HEADER);
    for IssuedToken { id, hmac, terms } in tokens {
        print_row([
            id,
            &STANDARD.encode(hmac),
            &terms.owner,
            &terms.requester,
            &list(&terms.renewers),
            &date(terms.issue_timestamp),
            &date(terms.expiration_timestamp),
            &date(terms.max_timestamp),
        ]);
    }
}

fn to_json(IssuedToken { id, hmac, terms }: &IssuedToken) -> Value {
    json!({
        "token_id": id,
        "hmac": STANDARD.encode(hmac),
        "owner": &*terms.owner,
        "requester": &*terms.requester,
        "renewers": terms.renewers.iter().map(|renewer| &**renewer).collect::<Vec<_>>(),
        "issue_timestamp_ms": terms.issue_timestamp,
        "expiry_timestamp_ms": terms.expiration_timestamp,
        "max_timestamp_ms": terms.max_timestamp,
    })
}

/// In local time. A time beyond the year 9999 stays a number.
fn date(timestamp_ms: i64) -> String {
    match Timestamp::from_millisecond(timestamp_ms) {
        Ok(time) => time
            .to_zoned_datetime(TimeZone::system())
            .strftime("%Y-%m-%dT%H:%M")
            .to_string(),
        Err(_) => timestamp_ms.to_string(),
    }
}
