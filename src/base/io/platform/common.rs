//! Calls into the C library that every Unix has, and that rustix lacks.
//!
//! Invariant: the only pointer refers to a local value of the type that the call fills.
#![allow(unsafe_code)]

use std::fs::File;
use std::os::fd::AsRawFd;

/// The size of the machine's memory.
pub(crate) fn memory_bytes() -> Option<u64> {
    // SAFETY: the call takes no pointer.
    let pages = unsafe { libc::sysconf(libc::_SC_PHYS_PAGES) };
    u64::try_from(pages)
        .ok()?
        .checked_mul(rustix::param::page_size() as u64)
}

/// A job in the background is stopped when it reads its terminal. After this call, the read fails instead.
pub fn refuse_reads_in_background() {
    // SAFETY: the call takes no pointer, and installs no handler.
    unsafe { libc::signal(libc::SIGTTIN, libc::SIG_IGN) };
}

/// True if Ctrl-C in the terminal of this process would reach its whole process group.
pub fn is_in_foreground() -> bool {
    // SAFETY: the calls take no pointer, and the descriptor stays open meanwhile.
    File::open("/dev/tty")
        .is_ok_and(|terminal| unsafe { libc::tcgetpgrp(terminal.as_raw_fd()) == libc::getpgrp() })
}

/// True if the process that has started this one is known to have ended. A process has the session of the one
/// that has started it, unless it leads its own. So a parent in another session has only adopted it.
pub fn is_adopted() -> bool {
    // SAFETY: the calls take no pointer. Those of rustix cannot return the 0 that stands for a process
    // outside of this namespace.
    unsafe {
        let (session, parents_session) = (libc::getsid(0), libc::getsid(libc::getppid()));
        session != libc::getpid() && parents_session >= 0 && parents_session != session
    }
}

/// True under `nohup`, whose user wants the node to outlive the terminal.
pub(crate) fn is_hangup_ignored() -> bool {
    // SAFETY: a zeroed `sigaction` is valid. Without a new action, the call only reports the present one.
    unsafe {
        let mut present: libc::sigaction = std::mem::zeroed();
        libc::sigaction(libc::SIGHUP, std::ptr::null(), &mut present) == 0
            && present.sa_sigaction == libc::SIG_IGN
    }
}
