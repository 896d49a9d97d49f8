//! `kavka admit` lets a retired node join again with its old disk.

use kavka_protocol::ErrorCode;
use kavka_shell::connection::broker_flags;
use kavka_shell::flags::value;
use kavka_shell::{Call, Syntax, Tool, ToolResult, fail, say};

pub(crate) const TOOL: Tool = Tool {
    name: "admit",
    classes: &[],
    summary: "lets a retired node join again with its old disk",
    syntax: Syntax::Plain,
    old_spellings: &[],
    has_json: false,
    flags: |command| {
        let node = value("node", "ID", "The broker or controller that was retired.");
        command.arg(node.required(true)).args(broker_flags())
    },
    main: |call| Box::pin(run(call)),
};

async fn run(call: &Call) -> ToolResult {
    let node: i32 = call.flags.number("node")?.unwrap_or_default();
    match call.cluster()?.admit_node(node).await {
        Err(error) if error.code() == ErrorCode::BrokerIdNotRegistered => {
            fail!("The active controller does not know node {node} as retired. Check the id.")
        }
        result => result?,
    }
    say!(
        call,
        "Node {node} is admitted. If it is down, you can start it now."
    );
    Ok(())
}
