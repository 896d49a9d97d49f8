//! `kavka links FOLDER` makes a link to this program for each of Kafka's scripts that it has.

use std::fs;
use std::io;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};

use clap::{Arg, ValueHint};

use crate::commands::script_names;
use kavka_shell::flags::switch;
use kavka_shell::{Call, Syntax, Tool, ToolError, ToolResult, fail, say};

pub(super) const TOOL: Tool = Tool {
    name: "links",
    classes: &[],
    summary: "makes links such as kafka-topics.sh and kafka-topics in a directory",
    syntax: Syntax::Plain,
    old_spellings: &[],
    has_json: false,
    flags: |command| {
        let folder = Arg::new("folder").value_name("DIR").required(true);
        command.args([
            folder
                .help("It is created if it is missing.")
                .value_hint(ValueHint::DirPath),
            switch("force", "Also replaces files that are not links to kavka."),
        ])
    },
    main: |call| Box::pin(async { run(call) }),
};

fn run(call: &Call) -> ToolResult {
    let folder = Path::new(call.flags.required("folder")?);
    let failed = |path: &Path, error| ToolError::Failed(format!("Cannot make {}: {error}", path.display()));
    fs::create_dir_all(folder).map_err(|error| failed(folder, error))?;
    let program = std::env::current_exe()?;
    let links: Vec<PathBuf> = script_names()
        .flat_map(|name| [format!("kafka-{name}.sh"), format!("kafka-{name}")])
        .map(|name| folder.join(name))
        .collect();
    let leads_to_program = |link: &Path| link.canonicalize().is_ok_and(|target| target == program);
    let missing: Vec<&PathBuf> = links.iter().filter(|link| !leads_to_program(link)).collect();
    let foreign: Vec<_> = missing.iter().filter(|link| is_foreign(link)).collect();
    if !call.flags.has("force")
        && let Some(first) = foreign.first()
    {
        fail!(
            "{} exists and is not a link to kavka, so nothing was changed. --force replaces all such files ({}).",
            first.display(),
            foreign.len()
        );
    }
    // If the program lies within the folder, the links are relative, so that the folder can be moved or
    // copied.
    let target = match program.strip_prefix(folder.canonicalize()?) {
        Ok(relative) => relative,
        Err(_) => &program,
    };
    for link in missing {
        replace(link, target).map_err(|error| failed(link, error))?;
    }
    say!(
        call,
        "{} links in {} lead to {}",
        links.len(),
        folder.display(),
        program.display()
    );
    Ok(())
}

/// True if something is at `path` that is no link to kavka. A link to another copy of kavka is not foreign,
/// even if that copy is gone.
fn is_foreign(path: &Path) -> bool {
    let exists = path.symlink_metadata().is_ok();
    let leads_to_kavka = fs::read_link(path).is_ok_and(|target| target.ends_with("kavka"));
    exists && !leads_to_kavka
}

/// The link is made under another name and then renamed, so that a script that runs meanwhile finds either
/// the old file or the new link.
fn replace(link: &Path, target: &Path) -> io::Result<()> {
    let new = link.with_file_name(format!(".kavka-link-{:x}", kavka_io::random()));
    symlink(target, &new)?;
    let renamed = fs::rename(&new, link);
    if renamed.is_err() {
        let _ = fs::remove_file(&new);
    }
    renamed
}
