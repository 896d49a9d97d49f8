//! Tries to read on a thread that must not wait for a disk.
//!
//! During an [`attempt`], a read that misses the page cache fails with `WouldBlock`, and so does opening a
//! file. The caller then repeats the work on a thread that may wait. On a file system that cannot tell what
//! is cached, reads wait as usual.

use std::cell::Cell;
use std::io;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Attempt {
    None,
    Running,
    Refused,
}

thread_local! {
    static ATTEMPT: Cell<Attempt> = const { Cell::new(Attempt::None) };
}

/// Ends the attempt, also after a panic.
struct Ending(Attempt);

impl Drop for Ending {
    fn drop(&mut self) {
        ATTEMPT.set(self.0);
    }
}

/// Returns `None` if `work` would have had to wait, even if it has ignored that error. So `work` must do
/// nothing that cannot be done twice.
#[inline]
pub fn attempt<T>(work: impl FnOnce() -> T) -> Option<T> {
    let _ending = Ending(ATTEMPT.replace(Attempt::Running));
    let result = work();
    (ATTEMPT.get() == Attempt::Running).then_some(result)
}

#[inline]
pub fn is_attempting() -> bool {
    ATTEMPT.get() != Attempt::None
}

/// Fails the present attempt, and returns the error for the call that would have waited.
pub fn refuse() -> io::Error {
    debug_assert!(is_attempting());
    ATTEMPT.set(Attempt::Refused);
    io::ErrorKind::WouldBlock.into()
}

/// Takes a lock whose holder may be waiting for the disk. `tried` is the result of trying it once.
#[inline]
pub fn lock<G>(tried: Option<G>, wait: impl FnOnce() -> G) -> io::Result<G> {
    match tried {
        Some(guard) => Ok(guard),
        None if is_attempting() => Err(refuse()),
        None => Ok(wait()),
    }
}
