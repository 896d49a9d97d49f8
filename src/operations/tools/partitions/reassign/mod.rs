//! `reassign-partitions` moves replicas between brokers and between log directories.
//!
//! ```text
//! plan         Kafka's reassignment JSON
//! generate     --generate
//! execute      --execute and --cancel
//! progress     --list and --verify
//! placement    where replicas are now
//! throttles    sets and clears the limits on the rate of moves
//! ```

mod execute;
mod generate;
mod placement;
mod plan;
mod progress;
mod throttles;

use clap::Command;

use kavka_shell::connection::{broker_flags, controller_flag};
use kavka_shell::flags::{file, switch, value};
use kavka_shell::{Call, Flags, Syntax, Tool, ToolError, ToolResult, misuse};

pub(super) const TOOL: Tool = Tool {
    name: "reassign-partitions",
    classes: &[
        "org.apache.kafka.tools.reassign.ReassignPartitionsCommand",
        "kafka.admin.ReassignPartitionsCommand",
    ],
    summary: "moves replicas between brokers and between log directories",
    syntax: Syntax::Jopt,
    old_spellings: &[],
    has_json: true,
    flags,
    main: |call| Box::pin(run(call)),
};

const PLAN_FLAG: &str = "reassignment-json-file";

/// The flags that only some actions take, with those actions.
const ACTIONS_OF_FLAGS: [(&str, &[&str]); 11] = [
    (PLAN_FLAG, &["execute", "verify", "cancel"]),
    ("topics-to-move-json-file", &["generate"]),
    ("broker-list", &["generate"]),
    ("disable-rack-aware", &["generate"]),
    ("additional", &["execute"]),
    ("throttle", &["execute"]),
    ("replica-alter-log-dirs-throttle", &["execute"]),
    ("disallow-replication-factor-change", &["execute"]),
    ("timeout", &["execute", "cancel"]),
    ("preserve-throttles", &["verify", "cancel"]),
    ("bootstrap-controller", &["list", "cancel"]),
];

fn flags(command: Command) -> Command {
    let actions = [
        switch(
            "generate",
            "Proposes a plan that spreads some topics over some brokers.",
        ),
        switch("execute", "Starts the moves of a plan."),
        switch(
            "verify",
            "Shows the progress of a plan, and clears the throttles once nothing moves.",
        ),
        switch(
            "cancel",
            "Cancels the unfinished moves of a plan, and clears the throttles.",
        ),
        switch("list", "Lists the moves between brokers that are under way."),
    ];
    let options = [
        file(
            PLAN_FLAG,
            concat!(
                r#"The plan, as in {"partitions": [{"topic": "a", "partition": 0, "replicas": [1, 2]}]}. "#,
                r#"An entry may also have "log_dirs", with a path or "any" for each replica."#
            ),
        ),
        file(
            "topics-to-move-json-file",
            r#"The topics for --generate, as in {"topics": [{"topic": "a"}]}."#,
        ),
        value("broker-list", "ID,...", "The brokers for --generate."),
        switch("disable-rack-aware", "Makes --generate ignore racks."),
        switch(
            "additional",
            "Executes although other moves are under way, or changes their throttle.",
        ),
        value(
            "throttle",
            "BYTES",
            "Limits the moves between brokers to this rate per second and broker.",
        ),
        value(
            "replica-alter-log-dirs-throttle",
            "BYTES",
            "The same for moves between log directories.",
        ),
        switch(
            "disallow-replication-factor-change",
            "Refuses moves that change the number of replicas.",
        ),
        value(
            "timeout",
            "MS",
            "How long to wait until moves between log directories begin. Default: 10000.",
        ),
        switch(
            "preserve-throttles",
            "Keeps --verify and --cancel from clearing the throttles.",
        ),
    ];
    command
        .args(actions.map(|flag| flag.help_heading("Actions")))
        .args(options)
        .args(broker_flags())
        .arg(controller_flag())
}

async fn run(call: &Call) -> ToolResult {
    let action = action(&call.flags)?;
    let result = act(call, action).await;
    result.map_err(|error| call.out.last_problem_as_java("Error: ", error))
}

fn action(flags: &Flags) -> ToolResult<&'static str> {
    let action = flags.exactly_one(&["generate", "execute", "verify", "cancel", "list"])?;
    for (flag, actions) in ACTIONS_OF_FLAGS {
        if flags.has(flag) && !actions.contains(&action) {
            misuse!("Option \"[{flag}]\" can't be used with action \"[{action}]\"");
        }
    }
    Ok(action)
}

async fn act(call: &Call, action: &str) -> ToolResult {
    let cluster = super::cluster_as(call, "reassign-partitions-tool")?;
    match action {
        "generate" => generate::generate(call, &cluster).await,
        "list" => progress::list(call, &cluster).await,
        _ => {
            let plan = plan::Plan::read(call.flags.required(PLAN_FLAG)?, &call.out)?;
            match action {
                "execute" => execute::execute(call, &cluster, &plan).await,
                "cancel" => execute::cancel(call, &cluster, &plan).await,
                _ => progress::verify(call, &cluster, &plan).await,
            }
        }
    }
}

/// Prints a failure to stdout without the `Error: ` that `run` puts before the others, as Kafka's tool does
/// for the failures that it expects. If stdout is redirected, the message goes to stderr as well.
fn refusal(call: &Call, message: &str) -> ToolError {
    let error = call.out.last_problem("", &ToolError::Failed(message.to_owned()));
    // `last_problem` has printed to stdout, and returns `Failed` if stderr should get the message too.
    if let ToolError::Failed(cause) = error {
        call.out.note(&cause);
    }
    ToolError::Exit(1)
}

fn plural(count: usize) -> &'static str {
    if count == 1 { "" } else { "s" }
}
