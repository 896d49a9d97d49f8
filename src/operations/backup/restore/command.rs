//! The command line of `kavka restore`.

use std::collections::BTreeMap;

use clap::Command;

use super::{Restoration, RestoredAcls};
use crate::command::{cluster_flags, connect, loss_flag, on_loss, open, selection, store_flags, time_of};
use kavka_copying::command_line::await_signal;
use kavka_shell::flags::{switch, value};
use kavka_shell::{Call, Syntax, Tool, ToolError, ToolResult};

pub(crate) const TOOL: Tool = Tool {
    name: "restore",
    classes: &[],
    summary: "brings topics back from a backup, at their original offsets, with committed offsets",
    syntax: Syntax::Plain,
    old_spellings: &[],
    has_json: false,
    flags,
    main: |call| Box::pin(run(call)),
};

const EXAMPLE: &str = "Examples:
  kavka restore --from s3://bucket/prod --topics orders
  kavka restore --from s3://bucket/prod --topics orders --at 2026-01-31T09:00Z --rename orders=old --no-groups
docs/reference/backup/backup.md says what a restore promises.";

fn flags(command: Command) -> Command {
    let own = [
        value(
            "at",
            "TIME",
            "Restores the last checkpoint up to this time. The default is the newest checkpoint, or the \
             last one that has a deleted topic.",
        ),
        switch("dry-run", "Only prints what it would do."),
        value("rename", "OLD=NEW", "Gives a topic another name."),
        value(
            "replication-factor",
            "COUNT",
            "The default is the topic's own, or the number of brokers if that is lower.",
        ),
        value("config", "KEY=VALUE", "A config of all restored topics."),
        switch("no-groups", "Restores no committed offsets."),
        switch(
            "acls",
            "Restores all ACLs, although they may have been revoked since. The default is only the DENYs.",
        ),
        switch(
            "no-acls",
            "Restores no ACLs, although the topics may then be more open than they were.",
        )
        .conflicts_with("acls"),
        switch(
            "apply-retention",
            "Puts retention back even where it deletes restored records.",
        ),
        switch(
            "partial-copy",
            "If the backup was copying a topic again, restores the unfinished new copy and not the previous \
             one.",
        ),
        switch(
            "skip-damaged",
            "Leaves a gap for each damaged or missing object, and reports it.",
        ),
        loss_flag(),
    ];
    command
        .after_help(EXAMPLE)
        .args(store_flags("from"))
        .args(own)
        .args(cluster_flags())
}

fn pairs(call: &Call, flag: &str) -> ToolResult<BTreeMap<String, String>> {
    let pair = |text: &String| match text.split_once('=') {
        Some((key, value)) => Ok((key.trim().to_owned(), value.trim().to_owned())),
        None => Err(ToolError::Usage(format!(
            "--{flag} needs an equals sign between its two parts."
        ))),
    };
    call.flags.texts(flag).iter().map(pair).collect()
}

async fn run(call: &Call) -> ToolResult {
    let (flags, at_ms, selection, backup) =
        (&call.flags, time_of(call)?, selection(call)?, open(call, false)?);
    let (destination, registry) = connect(call).await?;
    let restoration = Restoration {
        destination,
        registry,
        at_ms,
        selection,
        renames: pairs(call, "rename")?,
        replication_factor: flags.number("replication-factor")?,
        configs: pairs(call, "config")?,
        has_groups: !flags.has("no-groups"),
        acls: match (flags.has("acls"), flags.has("no-acls")) {
            (true, _) => RestoredAcls::All,
            (_, true) => RestoredAcls::None,
            _ => RestoredAcls::Denials,
        },
        applies_retention: flags.has("apply-retention"),
        skips_damaged: flags.has("skip-damaged"),
        takes_partial_copies: flags.has("partial-copy"),
        on_loss: on_loss(call),
        is_dry_run: flags.has("dry-run"),
    };
    tokio::select! {
        restored = backup.restore(&restoration) => Ok(restored.map(drop)?),
        Ok(()) = await_signal() => Err(ToolError::Failed("The restore is not finished. It continues when it \
                                                          is run again.".to_owned())),
    }
}
