//! The node's memory budgets. Their defaults depend on the memory of the machine or container.

use std::ffi::c_long;
use std::path::Path;

use limits::Budget;
use membership::Role;
use membership::member::budget::CommitBudget;
use rustix::process::{Resource, getrlimit};

use crate::allocator;
use crate::cli::StartOptions;

/// The default memory limit of a node, as a percentage of the available memory. The remainder is
/// left for stacks, fragmentation, and the memory that statements allocate between two checks of
/// the limit.
const NODE_PERCENT: u64 = 60;
/// The memory that a node should have for statements in addition to its caches. If the default
/// memory limit leaves less, it is raised, but not above 80% of the available memory.
const WORKING_BYTES: u64 = 256 << 20;

/// The caches get at least this fraction of the node's memory limit.
const LEAST_CACHE_FRACTION: u64 = 4;
/// A commit is in memory several times on its way to storage, and so are the rows that it replaces.
/// So a write set gets this fraction of the memory beside the caches.
const WRITE_SET_FRACTION: u64 = 16;
const WRITE_SET_BYTES_MIN: u64 = 4 << 20;

/// A bulk change frees and allocates large buffers all the time, and the kernel has to clear every page
/// that it got back. So freed memory is kept for long, unless less than `AMPLE_BYTES` is beside the caches.
pub const LONG_PURGE_DELAY: c_long = 10_000;
pub const SHORT_PURGE_DELAY: c_long = 10;
const AMPLE_BYTES: u64 = 1 << 30;
/// Without ample memory, a larger object is mapped on its own. The allocator never unmaps its arenas, and
/// the gaps that such objects leave there would use up `ulimit -d`.
const ARENA_OBJECT_KIB: c_long = 8 << 10;
/// For the same reason, further arenas then begin at this size.
const ARENA_KIB: c_long = 64 << 10;

/// Lowers the caches and `--transaction-memory` so that they fit the node's memory limit.
pub fn fit(options: &mut StartOptions, node_bytes: u64) {
    let room = room_for_caches(node_bytes);
    if options.cache > room {
        options.cache = room;
        let (limit_mib, caches_mib) = (node_bytes >> 20, room >> 20);
        tracing::warn!(limit_mib, caches_mib, "the caches are reduced to fit the memory limit");
    }
    let working = node_bytes - options.cache;
    let write_set_bytes = (working / WRITE_SET_FRACTION).max(WRITE_SET_BYTES_MIN);
    if write_set_bytes < options.transactions.transaction_memory {
        options.transactions.transaction_memory = write_set_bytes;
        tracing::info!(write_set_bytes, "--transaction-memory is reduced to fit the memory limit");
    }
    keep_freed_memory(if working < AMPLE_BYTES { SHORT_PURGE_DELAY } else { LONG_PURGE_DELAY });
    if working < AMPLE_BYTES {
        allocator::set(allocator::ARENA_MAX_OBJECT_SIZE, ARENA_OBJECT_KIB);
        allocator::set(allocator::ARENA_RESERVE, ARENA_KIB);
        // A block that grows by remapping reserves twice its size.
        allocator::set(allocator::REMAP_THRESHOLD, 0);
    }
}

/// Sets how many milliseconds the allocator keeps freed memory.
pub fn keep_freed_memory(milliseconds: c_long) {
    allocator::set(allocator::PURGE_DELAY, milliseconds);
    allocator::set(allocator::ARENA_PURGE_MULT, 1);
    if milliseconds >= LONG_PURGE_DELAY {
        allocator::set(allocator::ARENA_PURGE_IMMEDIATE_SIZE, allocator::ANY_OBJECT_KIB);
    }
}

fn room_for_caches(node_bytes: u64) -> u64 {
    node_bytes.saturating_sub(WORKING_BYTES).max(node_bytes / LEAST_CACHE_FRACTION)
}

pub fn budget(options: &StartOptions) -> Budget {
    let node =
        options.max_memory.or_else(|| Some(default_node_bytes(available_bytes()?, options.cache)));
    let default = rollout::options::default_statement_memory(options.query_memory);
    let statement = options.max_statement_memory.unwrap_or(default);
    let limit = |bytes: u64| usize::try_from(bytes).ok().filter(|bytes| *bytes > 0);
    Budget {
        statement_bytes: limit(statement).unwrap_or(usize::MAX),
        node_bytes: node.and_then(limit).unwrap_or(usize::MAX),
    }
}

/// The memory of commits between the journals and storage's files. `options` must be [fitted](fit).
pub fn commit_budget(options: &StartOptions, role: Role) -> CommitBudget {
    CommitBudget::new(role, Budget::installed().node_bytes as u64, options.cache)
}

fn default_node_bytes(available: u64, caches: u64) -> u64 {
    let with_caches = caches.saturating_add(WORKING_BYTES).min(available / 10 * 8);
    (available / 100 * NODE_PERCENT).max(with_caches)
}

/// The least of the machine's RAM, the control group's limit and the process's resource limits.
pub fn available_bytes() -> Option<u64> {
    let read = |path| std::fs::read_to_string(path).unwrap_or_default();
    // Count only half of a resource limit, because thread stacks and the allocator reserve much
    // address space that they never touch.
    let rlimit = |resource| getrlimit(resource).current.map(|bytes| bytes / 2);
    let cgroup = cgroup_bytes(Path::new("/sys/fs/cgroup"), &read("/proc/self/cgroup"));
    let ram = ram_bytes(&read("/proc/meminfo"));
    [ram, cgroup, rlimit(Resource::As), rlimit(Resource::Data)].into_iter().flatten().min()
}

fn ram_bytes(meminfo: &str) -> Option<u64> {
    let total = meminfo.lines().find_map(|line| line.strip_prefix("MemTotal:"))?;
    Some(total.split_whitespace().next()?.parse::<u64>().ok()? << 10)
}

/// The lowest memory limit of the process's cgroup and its ancestors. Supports cgroup versions 1
/// and 2. `memory.high` is a limit too, because the kernel stalls a process that exceeds it.
fn cgroup_bytes(mount: &Path, membership: &str) -> Option<u64> {
    let of_hierarchy = |line: &str| {
        let (controllers, group) = line.split_once(':')?.1.split_once(":/")?;
        let files: &[&str] = match controllers {
            "" => &["memory.max", "memory.high"],
            "memory" => &["memory.limit_in_bytes"],
            _ => return None,
        };
        let limit = |group: &Path| {
            let folder = mount.join(controllers).join(group);
            let texts = files.iter().flat_map(|file| std::fs::read_to_string(folder.join(file)));
            texts.filter_map(|text| text.trim().parse::<u64>().ok()).min()
        };
        Path::new(group).ancestors().filter_map(limit).min()
    };
    membership.lines().filter_map(of_hierarchy).min()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cgroup_limit_is_the_minimum_over_ancestors() {
        let mount = tempfile::tempdir().expect("a directory");
        for (group, file, limit) in [
            ("pod", "memory.max", "2000\n"),
            ("pod/node", "memory.max", "max\n"),
            ("pod/node", "memory.high", "max\n"),
            ("pod/unit", "memory.max", "1500\n"),
            ("pod/unit", "memory.high", "1000\n"),
            ("memory", "memory.limit_in_bytes", "3000\n"),
        ] {
            std::fs::create_dir_all(mount.path().join(group)).expect("created");
            std::fs::write(mount.path().join(group).join(file), limit).expect("written");
        }
        assert_eq!(cgroup_bytes(mount.path(), "0::/pod/node\n"), Some(2000));
        assert_eq!(cgroup_bytes(mount.path(), "0::/pod/unit/node\n"), Some(1000));
        assert_eq!(cgroup_bytes(mount.path(), "3:cpu:/pod\n4:memory:/docker/1\n"), Some(3000));
        assert_eq!(cgroup_bytes(mount.path(), "0::/\n"), None);
    }

    #[test]
    fn caches_shrink_to_leave_working_memory() {
        let rooms = [768, 512, 256].map(|limit_mib| room_for_caches(limit_mib << 20) >> 20);
        assert_eq!(rooms, [512, 256, 64]);
    }

    #[test]
    fn default_memory_budget_grows_for_large_caches() {
        const GB: u64 = 1_000_000_000;
        assert_eq!(default_node_bytes(10 * GB, GB), 6 * GB);
        assert_eq!(default_node_bytes(10 * GB, 7 * GB), 7 * GB + WORKING_BYTES);
        assert_eq!(default_node_bytes(10 * GB, 20 * GB), 8 * GB);
    }
}
