//! Has the linker put the functions in `hot_functions.txt` side by side. It belongs to `build.rs`, and is not
//! part of the library.
//!
//! A request runs through some hundred small functions. Spread over the program, nearly each lies on a page
//! of its own, which the processor must look up after a pause and which keeps its neighbours resident.
//!
//! The order changes only addresses. A line that matches no function any more is ignored, so an outdated
//! list costs nothing but the gain. `scripts/list-hot-functions` renews it.

use std::path::Path;
use std::process::Command;
use std::{env, fs, io};

/// Each line is a pattern for the beginning of a symbol.
const HOT_FUNCTIONS: &str = include_str!("hot_functions.txt");

pub fn pass_to_linker(out: &Path) {
    if env::var("PROFILE").as_deref() != Ok("release") {
        return;
    }
    let script = out.join("function_order.ld");
    let argument = format!("-T{}", script.display());
    match fs::write(&script, linker_script()).and_then(|()| links_with(&argument, out)) {
        Ok(true) => println!("cargo:rustc-link-arg-bins={argument}"),
        _ => println!("cargo:warning=this linker cannot order functions, so kavka will be a little slower"),
    }
}

fn linker_script() -> String {
    let patterns = HOT_FUNCTIONS.lines().filter(|line| line.starts_with('_'));
    let rules: String = patterns
        .map(|pattern| format!("    *(.text.{pattern}* .text.unlikely.{pattern}*)\n"))
        .collect();
    format!("SECTIONS {{\n  .text.hot : {{\n{rules}  }}\n}}\nINSERT BEFORE .text;\n")
}

/// Tries the argument on an empty program. GNU ld and lld take such a script, but gold and mold do not.
fn links_with(argument: &str, out: &Path) -> io::Result<bool> {
    let variable = |name| env::var(name).map_err(io::Error::other);
    let source = out.join("empty.rs");
    fs::write(&source, "fn main() {}")?;
    let linked = Command::new(variable("RUSTC")?)
        .args(variable("CARGO_ENCODED_RUSTFLAGS")?.split_terminator('\x1f'))
        .args(variable("RUSTC_LINKER").map(|linker| format!("-Clinker={linker}")))
        .args([
            "--target",
            &variable("TARGET")?,
            &format!("-Clink-arg={argument}"),
        ])
        .arg("--out-dir")
        .args([out, &source])
        .output()?;
    Ok(linked.status.success())
}
