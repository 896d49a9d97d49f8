//! `kavka console-share-consumer`: prints the records that a share group hands out.

use clap::Command;

use super::client;
use super::console::{self, Console};
use kavka_cluster_client::consumer::{Acknowledgement, ConsumerSettings, ShareConsumer};
use kavka_shell::connection::broker_flags;
use kavka_shell::flags::{switch, value};
use kavka_shell::profiles::GROUP_ID;
use kavka_shell::{Call, Syntax, Tool, ToolResult, misuse};

const NAME: &str = "console-share-consumer";

pub(super) const TOOL: Tool = Tool {
    name: NAME,
    classes: &["org.apache.kafka.tools.consumer.ConsoleShareConsumer"],
    summary: "prints the records of a topic as a member of a share group",
    syntax: Syntax::Jopt,
    old_spellings: &[
        ("consumer-property", "command-property"),
        ("consumer-config", "command-config"),
        ("property", "formatter-property"),
    ],
    has_json: true,
    flags,
    main: |call| Box::pin(run(call)),
};

fn flags(command: Command) -> Command {
    let own = [
        client::topic_flag(),
        value(
            "group",
            "GROUP",
            "The share group. The default is console-share-consumer.",
        ),
        switch(
            "release",
            "Releases each printed record for another delivery, instead of accepting it.",
        ),
        switch("reject", "Rejects each printed record, instead of accepting it."),
        switch(
            "reject-message-on-error",
            "Rejects a record that cannot be formatted, and continues.",
        ),
    ];
    command.args(own).args(console::flags()).args(broker_flags())
}

async fn run(call: &Call) -> ToolResult {
    let topic = client::topic(call)?;
    let acknowledgement = match (call.flags.has("reject"), call.flags.has("release")) {
        (true, true) => misuse!("At most one of --reject and --release may be specified."),
        (true, false) => Acknowledgement::Reject,
        (false, true) => Acknowledgement::Release,
        (false, false) => Acknowledgement::Accept,
    };
    let mut properties = call.client_properties_using(&[GROUP_ID])?;
    let group = console::group_id(call, &properties)?;
    properties.set("group.id", group.as_deref().unwrap_or(NAME));
    properties.set_if_absent("client.id", NAME);
    let console = Console::new(call, &properties, call.flags.has("reject-message-on-error"))?;
    let settings = ConsumerSettings::for_share_group(&properties)?;
    let cluster = client::cluster(call, &properties)?;
    let consumer = ShareConsumer::new(
        cluster.clone(),
        settings,
        topic,
        acknowledgement,
        console.max_records,
    )?;
    console.run(&cluster, &consumer).await
}
