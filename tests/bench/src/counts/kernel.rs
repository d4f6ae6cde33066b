//! Reads the resource usage of a server and its child processes from `/proc`.
//!
//! When a thread exits, Linux adds its CPU time and written bytes to the totals of its process.
//! When a child exits, Linux adds them to the parent that waits for it. Linux shows context
//! switches only for live threads, so [`count_switches`] samples them.

use std::collections::HashMap;
use std::fs;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread;
use std::time::Duration;

use crate::servers::{processor_time, times};

const SAMPLE_INTERVAL: Duration = Duration::from_millis(20);
/// The maximum number of times that [`Usage::of`] reads a server's resource usage. It reads again
/// if a child process started or exited during the read. It accepts the last attempt in any case.
const READ_ATTEMPTS: u32 = 5;

/// The process and thread ids that name the entries of a folder in `/proc`.
fn ids_in(folder: &str) -> Vec<u32> {
    let entries = fs::read_dir(folder).into_iter().flatten().flatten();
    entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok()).collect()
}

/// The ids of the server's process and of its children.
pub fn processes(server: u32) -> Vec<u32> {
    let parent = |id: u32| Some(times(&fs::read_to_string(format!("/proc/{id}/stat")).ok()?)?.1);
    let mut ids = ids_in("/proc");
    ids.retain(|&id| id == server || parent(id) == Some(server));
    ids
}

/// The id and the `status` file of each thread of the server and of its children.
pub fn thread_statuses(server: u32) -> Vec<(u32, String)> {
    let mut statuses = Vec::new();
    for process in processes(server) {
        for id in ids_in(&format!("/proc/{process}/task")) {
            // A thread may exit during the listing.
            if let Ok(status) = fs::read_to_string(format!("/proc/{process}/task/{id}/status")) {
                statuses.push((id, status));
            }
        }
    }
    statuses
}

/// The value in the line `name: value` of a `status` or `io` file.
pub fn field<'a>(text: &'a str, name: &str) -> Option<&'a str> {
    text.lines().find_map(|line| Some(line.strip_prefix(name)?.strip_prefix(':')?.trim()))
}

/// The resource usage of a server and its children, including threads and children that have
/// exited.
#[derive(Clone, Copy)]
pub struct Usage {
    pub processor_time: Duration,
    /// The bytes passed to `write` and similar calls; `None` if this user may not read the count.
    pub written_bytes: Option<u64>,
}

impl Usage {
    pub fn of(server: u32) -> Result<Usage, String> {
        let mut attempts = 0;
        loop {
            let ids = processes(server);
            if !ids.contains(&server) {
                return Err("the server has ended".to_owned());
            }
            let usage = Usage {
                processor_time: processor_time(&[server])?,
                written_bytes: ids.iter().copied().map(written_bytes).sum(),
            };
            attempts += 1;
            // A child that exits between the reads may be counted twice or not at all.
            let is_consistent = usage.written_bytes.is_some() && processes(server) == ids;
            if is_consistent || attempts == READ_ATTEMPTS {
                return Ok(usage);
            }
            thread::sleep(SAMPLE_INTERVAL);
        }
    }

    pub fn since(self, earlier: Usage) -> Usage {
        let bytes = self.written_bytes.zip(earlier.written_bytes);
        Usage {
            processor_time: self.processor_time.saturating_sub(earlier.processor_time),
            written_bytes: bytes.map(|(now, then)| now.saturating_sub(then)),
        }
    }
}

fn written_bytes(process: u32) -> Option<u64> {
    field(&fs::read_to_string(format!("/proc/{process}/io")).ok()?, "wchar")?.parse().ok()
}

/// The voluntary context switches of each live thread.
fn switches(server: u32) -> HashMap<u32, u64> {
    let of_thread = |(id, status): (u32, String)| {
        Some((id, field(&status, "voluntary_ctxt_switches")?.parse::<u64>().ok()?))
    };
    thread_statuses(server).into_iter().filter_map(of_thread).collect()
}

/// Runs `work`, and also returns the number of voluntary context switches that the server made
/// meanwhile. For a thread that exits, the last sampled count is used.
pub fn count_switches<T>(server: u32, work: impl FnOnce() -> T) -> (T, u64) {
    let first = switches(server);
    let (running, stopped) = mpsc::channel::<()>();
    let sampler = thread::spawn(move || {
        let mut last = HashMap::new();
        while stopped.recv_timeout(SAMPLE_INTERVAL) == Err(RecvTimeoutError::Timeout) {
            last.extend(switches(server));
        }
        last.extend(switches(server));
        last
    });
    let result = work();
    drop(running);
    let last = sampler.join().expect("the sampler does not panic");
    (result, increase(&first, &last))
}

fn increase(first: &HashMap<u32, u64>, last: &HashMap<u32, u64>) -> u64 {
    last.iter().map(|(id, count)| count.saturating_sub(first.get(id).copied().unwrap_or(0))).sum()
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    #[test]
    fn proc_status_parser_matches_whole_field_names() {
        let status = "nonvoluntary_ctxt_switches:\t3\nvoluntary_ctxt_switches:\t41\n";
        assert_eq!(field(status, "voluntary_ctxt_switches"), Some("41"));
        assert_eq!(field(status, "voluntary"), None);
    }

    #[test]
    fn context_switches_of_a_new_thread_are_counted_from_zero() {
        let first = HashMap::from([(1, 100), (2, 50)]);
        assert_eq!(increase(&first, &HashMap::from([(1, 110), (3, 7)])), 17);
    }

    #[test]
    fn process_write_count_includes_exited_children() {
        let before = Usage::of(std::process::id()).expect("/proc is there");
        let child = Command::new("head").args(["-c", "1000000", "/dev/zero"]).output();
        assert_eq!(child.expect("head runs").stdout.len(), 1_000_000);
        let used = Usage::of(std::process::id()).expect("/proc is there").since(before);
        assert!(used.written_bytes.is_none_or(|bytes| bytes >= 1_000_000));
    }
}
