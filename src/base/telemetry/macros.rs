//! The macros with which all crates log. They are tracing's, but keep the targets that filters know.
//!
//! tracing's own macros would give a line of `raft/types.rs` the target `kavka_raft::types`. These give it
//! `kavka::raft::types`.

/// Returns what takes the place of `kavka_`. Filters know some crates as parts of others.
const fn parent_of(module: &str) -> &'static [u8] {
    let module = module.as_bytes();
    if matches!(module.first_chunk(), Some(b"kavka_buckets")) {
        b"kavka::remote::store::"
    } else if matches!(module.first_chunk(), Some(b"kavka_health"))
        || matches!(module.first_chunk(), Some(b"kavka_shell"))
    {
        b"kavka::tools::"
    } else if matches!(module.first_chunk(), Some(b"kavka_http")) {
        b"kavka::io::"
    } else {
        b"kavka::"
    }
}

pub const fn library_path_length(module: &str) -> usize {
    parent_of(module).len() + module.len() - "kavka_".len()
}

/// Turns `kavka_raft::types` into `kavka::raft::types`.
pub const fn library_path<const LENGTH: usize>(module: &str) -> [u8; LENGTH] {
    let (_, rest) = module.as_bytes().split_at("kavka_".len());
    let mut path = [0; LENGTH];
    let (head, tail) = path.split_at_mut(parent_of(module).len());
    head.copy_from_slice(parent_of(module));
    tail.copy_from_slice(rest);
    path
}

#[macro_export]
macro_rules! target {
    () => {{
        const PATH: [u8; $crate::library_path_length(module_path!())] = $crate::library_path(module_path!());
        const TARGET: &str = match std::str::from_utf8(&PATH) {
            Ok(path) => path,
            Err(_) => module_path!(),
        };
        TARGET
    }};
}

#[macro_export]
macro_rules! error {
    ($($line:tt)*) => { $crate::tracing::event!(target: $crate::target!(), $crate::Level::ERROR, $($line)*) };
}

#[macro_export]
macro_rules! warn {
    ($($line:tt)*) => { $crate::tracing::event!(target: $crate::target!(), $crate::Level::WARN, $($line)*) };
}

#[macro_export]
macro_rules! info {
    ($($line:tt)*) => { $crate::tracing::event!(target: $crate::target!(), $crate::Level::INFO, $($line)*) };
}

#[macro_export]
macro_rules! debug {
    ($($line:tt)*) => { $crate::tracing::event!(target: $crate::target!(), $crate::Level::DEBUG, $($line)*) };
}

#[macro_export]
macro_rules! trace {
    ($($line:tt)*) => { $crate::tracing::event!(target: $crate::target!(), $crate::Level::TRACE, $($line)*) };
}

#[macro_export]
macro_rules! enabled {
    ($level:expr) => { $crate::tracing::enabled!(target: $crate::target!(), $level) };
}

#[cfg(test)]
mod tests {
    #[test]
    fn target_is_the_path_in_the_library() {
        assert_eq!(target!(), "kavka::telemetry::macros::tests");
    }

    #[test]
    fn crate_that_was_part_of_another_keeps_its_released_target() {
        use super::library_path;

        assert_eq!(
            library_path("kavka_buckets::s3"),
            *b"kavka::remote::store::buckets::s3"
        );
        assert_eq!(
            library_path("kavka_health::survey"),
            *b"kavka::tools::health::survey"
        );
        assert_eq!(library_path("kavka_http::server"), *b"kavka::io::http::server");
        assert_eq!(library_path("kavka_shell"), *b"kavka::tools::shell");
        assert_eq!(library_path("kavka_tools::topics"), *b"kavka::tools::topics");
    }
}
