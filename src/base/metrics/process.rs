//! What Linux knows of this process: Prometheus's usual `process_*` metrics, and Kafka's `linux-disk-*`.
//!
//! A value that `/proc` does not show is left out.

use rustix::param::{clock_ticks_per_second, page_size};
use rustix::process::{Resource, getrlimit};

use super::Page;
use super::text::push_metric;
use kavka_io::platform::{open_descriptors, read_proc};

// The numbers that proc(5) gives to the fields of `/proc/self/stat`, counted from 1.
const FIRST_AFTER_NAME: usize = 3;
const USER_TICKS: usize = 14;
const SYSTEM_TICKS: usize = 15;
const THREADS: usize = 20;
const START_TICKS: usize = 22;
const VIRTUAL_BYTES: usize = 23;
const RESIDENT_PAGES: usize = 24;

/// `server_type` is the type of the MBeans under which Kafka shows the disk's traffic for this node's role.
pub fn collect_metrics(server_type: &str, page: &mut Page) {
    collect_process_metrics(page);
    collect_disk_traffic(server_type, page);
}

fn collect_process_metrics(page: &mut Page) {
    let stat = read_proc("self/stat").unwrap_or_default();
    // The second field is the program's name in brackets, which may hold anything.
    let fields = stat.rsplit_once(')').map_or("", |(_, fields)| fields);
    let field = |number: usize| {
        fields
            .split_whitespace()
            .nth(number - FIRST_AFTER_NAME)?
            .parse::<f64>()
            .ok()
    };
    let seconds = |number| Some(field(number)? / clock_ticks_per_second() as f64);
    let sum = |one: Option<f64>, other: Option<f64>| Some(one? + other?);
    let boot_time = number_after(&read_proc("stat").unwrap_or_default(), "btime");
    let files_max = getrlimit(Resource::Nofile).current.map(|max| max as f64);
    let resident = field(RESIDENT_PAGES).map(|pages| pages * page_size() as f64);
    for (name, help, value) in [
        (
            "cpu_seconds_total",
            "User and system time.",
            sum(seconds(USER_TICKS), seconds(SYSTEM_TICKS)),
        ),
        (
            "start_time_seconds",
            "The start, since the Unix epoch.",
            sum(boot_time, seconds(START_TICKS)),
        ),
        (
            "open_fds",
            "Open file descriptors.",
            open_descriptors().map(|count| count as f64),
        ),
        ("max_fds", "The limit on open file descriptors.", files_max),
        ("virtual_memory_bytes", "Virtual memory.", field(VIRTUAL_BYTES)),
        ("resident_memory_bytes", "Resident memory.", resident),
        ("threads", "Threads.", field(THREADS)),
    ] {
        if let Some(value) = value {
            push_metric(page.text_mut(), &format!("process_{name}"), help, value);
        }
    }
}

/// The line `read_bytes: 7` becomes the metric `linux-disk-read-bytes`, and so on.
fn collect_disk_traffic(server_type: &str, page: &mut Page) {
    let traffic = read_proc("self/io").unwrap_or_default();
    for (name, value) in traffic.lines().filter_map(|line| line.split_once(": ")) {
        if let Ok(value) = value.parse() {
            let name = format!("linux-disk-{}", name.replace('_', "-"));
            page.value(("kafka.server", server_type, &name), value);
        }
    }
}

fn number_after(text: &str, name: &str) -> Option<f64> {
    let rest = text.lines().find_map(|line| line.strip_prefix(name))?;
    rest.trim().parse().ok()
}
