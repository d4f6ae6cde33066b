//! Measures the CPU time and memory of the node and its query processors, for the console's charts.

use std::time::Duration;

use web_console::history::Usage;

use crate::http::NodeStatus;

/// The unit of CPU times in `/proc` (`USER_HZ`), which does not depend on the kernel's own tick
/// rate.
const TICK: Duration = Duration::from_millis(10);

/// The CPU time and memory of the node and its query processor processes. `None` on a system
/// without `/proc`.
pub fn measure(status: &NodeStatus) -> Option<Usage> {
    let own = std::process::id();
    let (mut cpu, mut memory_bytes) = of_process(own)?;
    let processors = status.processors.get().map_or_else(Vec::new, |all| all.entries());
    let children = processors.iter().filter(|one| one.pid != own);
    for (child_cpu, child_bytes) in children.filter_map(|one| of_process(one.pid)) {
        cpu += child_cpu;
        memory_bytes += child_bytes;
    }
    let disk = status.disk_status();
    let disk_used_bytes = disk.size_bytes.saturating_sub(disk.free_bytes);
    Some(Usage { cpu, memory_bytes, disk_used_bytes, disk_size_bytes: disk.size_bytes })
}

/// Returns a process's CPU time and its resident memory in bytes. The CPU time includes that of its
/// child processes that have ended.
fn of_process(pid: u32) -> Option<(Duration, u64)> {
    let read = |file| std::fs::read_to_string(format!("/proc/{pid}/{file}")).ok();
    let (stat, status) = (read("stat")?, read("status")?);
    // The command name may contain spaces, so start splitting after it, at field 3. Fields 14 to 17
    // are utime, stime, cutime and cstime.
    let times = stat.rsplit_once(") ")?.1.split(' ').skip(11).take(4);
    let ticks: u64 = times.map(|field| field.parse::<u64>().ok()).sum::<Option<u64>>()?;
    let resident = status.lines().find_map(|line| line.strip_prefix("VmRSS:"))?;
    let kibibytes: u64 = resident.split_whitespace().next()?.parse().ok()?;
    Some((TICK.mul_f64(ticks as f64), kibibytes << 10))
}
