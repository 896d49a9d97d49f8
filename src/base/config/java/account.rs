//! The account under which the process runs, from which Java takes `user.name` and `user.home`.
//!
//! Accounts may come from a directory service, so this module calls the C library. Invariant of that call:
//! the record's pointers lead into a buffer that outlives their use.
#![allow(unsafe_code)]

use std::ffi::{CStr, c_char};
use std::mem::MaybeUninit;

const RECORD_BYTES_MAX: usize = 16 * 1024;

pub(super) struct Account {
    pub name: String,
    pub home: String,
}

/// Returns `None` if the user id has no account, as is usual in a container.
pub(super) fn current() -> Option<Account> {
    let mut buffer: Vec<c_char> = vec![0; RECORD_BYTES_MAX];
    let (mut record, mut found) = (MaybeUninit::<libc::passwd>::uninit(), std::ptr::null_mut());
    // SAFETY: all pointers are to locals, and the buffer has the given length. Afterwards `found` is null, or
    // points to the filled record.
    let record = unsafe {
        let (start, length) = (buffer.as_mut_ptr(), buffer.len());
        libc::getpwuid_r(libc::getuid(), record.as_mut_ptr(), start, length, &mut found);
        found.as_ref()?
    };
    let text = |field: *const c_char| {
        if field.is_null() {
            return None;
        }
        // SAFETY: a field that is not null points to a text in the buffer, which ends with a zero byte.
        let field = unsafe { CStr::from_ptr(field) };
        Some(field.to_string_lossy().into_owned())
    };
    Some(Account {
        name: text(record.pw_name)?,
        home: text(record.pw_dir)?,
    })
}
