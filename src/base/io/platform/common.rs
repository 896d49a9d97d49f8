//! Calls into the C library that every Unix has, and that rustix lacks.
//!
//! Invariant: the only pointer refers to a local value of the type that the call fills.
#![allow(unsafe_code)]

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

/// True under `nohup`, whose user wants the node to outlive the terminal.
pub(crate) fn is_hangup_ignored() -> bool {
    // SAFETY: a zeroed `sigaction` is valid. Without a new action, the call only reports the present one.
    unsafe {
        let mut present: libc::sigaction = std::mem::zeroed();
        libc::sigaction(libc::SIGHUP, std::ptr::null(), &mut present) == 0
            && present.sa_sigaction == libc::SIG_IGN
    }
}
