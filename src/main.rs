//! Arguments to exit code; nothing else.

fn main() -> std::process::ExitCode {
    let mut arguments = std::env::args_os();
    let program = arguments.next().unwrap_or_default();
    kavka::cli::run_as(program.as_ref(), arguments)
}
