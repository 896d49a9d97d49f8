//! Lets go of the pages of the program that only its start needed.
//!
//! The kernel maps 64 KiB of the program around each page that is touched, so a start makes half of it
//! resident, with the code of features that the node does not use. The pages stay in the page cache, from
//! which the system may now drop them first. What is needed again is mapped again.
//!
//! Invariant: a range is given up only if it maps the program's own file, is read-only, and has no changed
//! page. The file cannot change while it runs, so the same bytes come back.
#![allow(unsafe_code)]

use std::ops::Range;

/// Does nothing if `/proc` is missing.
pub(super) fn release() {
    let Ok(mappings) = std::fs::read_to_string("/proc/self/smaps") else {
        return;
    };
    let own_code = release as fn() as usize;
    for range in unchanged_ranges(&mappings, own_code) {
        // SAFETY: see the module's invariant.
        unsafe { libc::madvise(range.start as *mut libc::c_void, range.len(), libc::MADV_DONTNEED) };
    }
}

struct Mapping<'a> {
    addresses: Range<usize>,
    device_and_inode: [&'a str; 2],
    is_read_only_file: bool,
    /// This is `None` until a line about the mapping has told.
    has_written_pages: Option<bool>,
}

impl<'a> Mapping<'a> {
    /// Parses the line that begins a mapping, such as `1000-2000 r-xp 0 fe:00 7 /bin/kavka`.
    fn parse(words: &[&'a str]) -> Option<Self> {
        let [addresses, access, _file_offset, device, inode, ..] = words[..] else {
            return None;
        };
        let (start, end) = addresses.split_once('-')?;
        let address = |hex: &str| usize::from_str_radix(hex, 16).ok();
        Some(Self {
            addresses: address(start)?..address(end)?,
            device_and_inode: [device, inode],
            is_read_only_file: matches!(access, "r--p" | "r-xp") && inode != "0",
            has_written_pages: None,
        })
    }

    fn is_unchanged(&self) -> bool {
        self.is_read_only_file && self.has_written_pages == Some(false)
    }
}

/// Each mapping has a line with its addresses, and then lines of sizes such as `Swap: 4 kB`. A page that was
/// written to, as for a debugger's breakpoint, is counted under `Anonymous` or `Swap`.
fn parse_mappings(smaps: &str) -> Vec<Mapping<'_>> {
    let mut mappings: Vec<Mapping<'_>> = Vec::new();
    for line in smaps.lines() {
        let words = Vec::from_iter(line.split_whitespace());
        if let Some(mapping) = Mapping::parse(&words) {
            mappings.push(mapping);
        } else if let ["Anonymous:" | "Swap:", size, _unit] = words[..]
            && let Some(mapping) = mappings.last_mut()
        {
            let was_written = mapping.has_written_pages == Some(true);
            mapping.has_written_pages = Some(was_written || size != "0");
        }
    }
    mappings
}

/// The unchanged ranges of the program's file, which is the file that is mapped at `code_address`.
///
/// Ranges after that code are left out. They hold data that the loader has relocated, and an emulator does
/// not report those pages as written.
fn unchanged_ranges(smaps: &str, code_address: usize) -> Vec<Range<usize>> {
    let mut mappings = parse_mappings(smaps);
    let Some(code) = mappings
        .iter()
        .find(|mapping| mapping.addresses.contains(&code_address))
    else {
        return Vec::new();
    };
    let program = code.device_and_inode;
    mappings.retain(|mapping| {
        mapping.is_unchanged()
            && mapping.device_and_inode == program
            && mapping.addresses.start <= code_address
    });
    mappings.into_iter().map(|mapping| mapping.addresses).collect()
}

#[cfg(test)]
mod program_pages_test {
    use super::*;

    #[test]
    fn only_unchanged_parts_of_the_program_are_given_up() {
        let mappings = [
            ("1000-2000 r--p 0 fe:00 7 /a program", 0, 0),
            ("2000-3000 r--p 0 fe:00 7 /a program", 4, 0),
            ("3000-4000 r--p 0 fe:00 7 /a program", 0, 4),
            ("4000-5000 rw-p 0 fe:00 7 /a program", 0, 0),
            ("5000-6000 r-xp 0 fe:00 8 /a library", 0, 0),
            ("6000-7000 r-xp 0 fe:00 7 /a program", 0, 0),
            ("7000-8000 r--p 0 fe:00 7 /a program", 0, 0),
            ("8000-9000 r-xp 0 00:00 0", 0, 0),
        ];
        let smaps =
            mappings.map(|(head, own, swap)| format!("{head}\nAnonymous: {own} kB\nSwap: {swap} kB\n"));
        assert_eq!(
            unchanged_ranges(&smaps.concat(), 0x6800),
            [0x1000..0x2000, 0x6000..0x7000]
        );
        assert!(unchanged_ranges(&smaps.concat(), 0x8800).is_empty());
    }

    #[test]
    fn program_runs_on_with_its_constants_and_relocations() {
        static WORDS: [&str; 2] = ["still", "there"];
        release();
        assert_eq!(std::hint::black_box(&WORDS).join(" "), "still there");
    }
}
