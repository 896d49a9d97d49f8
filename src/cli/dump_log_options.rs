//! The flags of `kavka dump-log` and `kafka-dump-log.sh`, and what they ask for. Pure.

use std::path::PathBuf;

use clap::{Arg, ArgAction};

use super::CliError;
use super::basic_command::file_argument;
use super::dump_log_decoders::{FieldDecoder, RecordDecoder};
use kavka_shell::Flags;
use kavka_shell::flags::{file, optional_value, switch, value};

#[derive(Debug)]
pub(super) struct DumpOptions {
    pub files: Vec<PathBuf>,
    pub print_data_log: bool,
    pub deep_iteration: bool,
    pub index_sanity_check: bool,
    pub verify_index_only: bool,
    pub skip_record_metadata: bool,
    pub decoder: RecordDecoder,
    pub max_bytes: u64,
    pub max_message_size: usize,
}

/// A flag that decodes the records of an internal topic.
pub(super) struct DecoderFlag {
    pub(super) flag: &'static str,
    help: &'static str,
    decoder: RecordDecoder,
}

/// In the order in which Kafka's tool prefers them.
pub(super) static DECODERS: [DecoderFlag; 5] = [
    DecoderFlag {
        flag: "offsets-decoder",
        help: "Decodes __consumer_offsets.",
        decoder: RecordDecoder::Offsets,
    },
    DecoderFlag {
        flag: "transaction-log-decoder",
        help: "Decodes __transaction_state.",
        decoder: RecordDecoder::TransactionLog,
    },
    DecoderFlag {
        flag: "cluster-metadata-decoder",
        help: "Decodes the metadata log.",
        decoder: RecordDecoder::ClusterMetadata,
    },
    DecoderFlag {
        flag: "remote-log-metadata-decoder",
        help: "Decodes __remote_log_metadata.",
        decoder: RecordDecoder::RemoteLogMetadata,
    },
    DecoderFlag {
        flag: "share-group-state-decoder",
        help: "Decodes __share_group_state.",
        decoder: RecordDecoder::ShareGroupState,
    },
];

pub(super) fn flags() -> Vec<Arg> {
    let classes = "StringDecoder, IntegerDecoder or LongDecoder of org.apache.kafka.tools.api.";
    let mut flags = vec![
        file("files", "The files to print.").value_name("FILE,..."),
        switch("deep-iteration", "Prints each record, not only each batch."),
        switch("print-data-log", "Also prints keys and values."),
        switch(
            "skip-record-metadata",
            "Leaves out each record's offset, time and sizes.",
        ),
        value("max-bytes", "N", "Reads at most N bytes of each segment."),
        value(
            "max-message-size",
            "N",
            "The largest batch that an index entry may point to.",
        ),
        switch(
            "index-sanity-check",
            "Only checks the size and the last entry of an index.",
        ),
        switch(
            "verify-index-only",
            "Compares an index with its segment without printing it.",
        ),
        optional_value("key-decoder-class", "CLASS", classes),
        optional_value("value-decoder-class", "CLASS", classes),
    ];
    flags.extend(DECODERS.iter().map(|decoder| switch(decoder.flag, decoder.help)));
    flags
}

/// `kavka dump-log` also takes files without a flag, so that a shell can expand `*.log`.
pub(super) fn plain_files() -> Arg {
    file_argument("A file to print.").action(ArgAction::Append)
}

pub(super) fn listed_files(list: &str) -> Vec<PathBuf> {
    list.split(',').map(|name| PathBuf::from(name.trim())).collect()
}

impl DumpOptions {
    /// For `kavka dump-log`. The files keep the order of the command line, and the last decoder on it counts.
    pub(super) fn of_basic_command(flags: &Flags) -> Result<Self, CliError> {
        let files = files_in_order(flags)?;
        let used = DECODERS.iter().filter(|decoder| flags.has(decoder.flag));
        let decoder = used.max_by_key(|decoder| flags.positions(decoder.flag).last());
        Self::of(flags, files, decoder)
    }

    /// The part that both commands share. `kafka-dump-log.sh` chooses its files and its decoder by other
    /// rules.
    pub(super) fn of(
        flags: &Flags,
        files: Vec<PathBuf>,
        decoder: Option<&DecoderFlag>,
    ) -> Result<Self, CliError> {
        let max_bytes = number(flags, "max-bytes", i32::MAX as u64)?;
        let max_message_size = number(flags, "max-message-size", 5 * 1024 * 1024)? as usize;
        let key = field_decoder(flags, "key-decoder-class")?;
        let value = field_decoder(flags, "value-decoder-class")?;
        let decoder = match decoder {
            Some(chosen) => chosen.decoder,
            None if key.is_none() && value.is_none() => RecordDecoder::Text,
            None => RecordDecoder::Fields(key.unwrap_or_default(), value.unwrap_or_default()),
        };
        let print_data_log = flags.has("print-data-log") || decoder != RecordDecoder::Text;
        Ok(Self {
            files,
            print_data_log,
            deep_iteration: flags.has("deep-iteration") || print_data_log,
            index_sanity_check: flags.has("index-sanity-check"),
            verify_index_only: flags.has("verify-index-only"),
            skip_record_metadata: flags.has("skip-record-metadata"),
            decoder,
            max_bytes,
            max_message_size,
        })
    }
}

/// Merges the lists of `--files` with the files that stand alone, by their positions on the command line.
fn files_in_order(flags: &Flags) -> Result<Vec<PathBuf>, CliError> {
    let lists = flags.texts("files").iter().map(|list| listed_files(list));
    let singles = flags.words("file").iter().map(|file| vec![PathBuf::from(file)]);
    let mut by_position: Vec<_> = flags.positions("files").iter().zip(lists).collect();
    by_position.extend(flags.positions("file").iter().zip(singles));
    if by_position.is_empty() {
        refuse!("Missing required argument \"[files]\"");
    }
    by_position.sort_by_key(|(position, _)| **position);
    Ok(by_position.into_iter().flat_map(|(_, files)| files).collect())
}

/// Returns `None` without the flag. The flag without a class means Kafka's default, StringDecoder.
fn field_decoder(flags: &Flags, name: &str) -> Result<Option<FieldDecoder>, CliError> {
    let Some(class) = flags.texts(name).last() else {
        return Ok(flags.has(name).then_some(FieldDecoder::String));
    };
    let Some(decoder) = FieldDecoder::of_class(class) else {
        refuse!(
            "kavka cannot run the Java class {class}. It has StringDecoder, IntegerDecoder and LongDecoder."
        );
    };
    Ok(Some(decoder))
}

fn number(flags: &Flags, name: &str, default: u64) -> Result<u64, CliError> {
    let Some(text) = flags.texts(name).last() else {
        return Ok(default);
    };
    text.parse()
        .map_err(|_| CliError::new(format!("Cannot parse argument '{text}' as a number")))
}
