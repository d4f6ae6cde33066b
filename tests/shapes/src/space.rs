//! Waits until the files of every node follow its live data.

use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::{Duration, Instant};

use crate::bounds::{
    MIB, RECLAIM_LIMIT, RETENTION, SPACE_FACTOR, STORAGE_SLACK, TABLE_FILES_SLACK, WAL_BUDGET,
};
use crate::finding::{Finding, Kind, Outcome};
use crate::nodes::Nodes;

const PAUSE: Duration = Duration::from_secs(1);
const NEIGHBOUR: &str = "create table neighbour (id int primary key, n int, body text);
    insert into neighbour select i, 0, repeat(md5(i::text), 8) from generate_series(1, 1000) i";

/// Fails unless the bounds on disk space hold at some time before the limit. Nothing is written
/// meanwhile, except by a busy neighbour.
///
/// The limit is extended by the time for which the machine kept a thread of the nodes from running,
/// but at most doubled.
pub async fn settle(nodes: &Nodes, live_bytes: u64, has_busy_neighbour: bool) -> Outcome {
    let (begun, delays) = (Instant::now(), nodes.scheduling_delays());
    let client = nodes.connect("admin").await?;
    if has_busy_neighbour {
        client.batch_execute(NEIGHBOUR).await?;
    }
    loop {
        let Some(excess) =
            (0..nodes.servers.len()).find_map(|node| excess(nodes, node, live_bytes))
        else {
            return Ok(());
        };
        let waited = nodes.scheduling_delays().into_iter().map(|(thread, delay)| {
            delay.saturating_sub(delays.get(&thread).copied().unwrap_or_default())
        });
        let extension = waited.max().unwrap_or_default().min(RECLAIM_LIMIT);
        if begun.elapsed() > RETENTION + RECLAIM_LIMIT + extension {
            return Err(Finding::new(
                Kind::Space,
                format!("after {:.0?}, {excess}", begun.elapsed()),
            ));
        }
        if has_busy_neighbour {
            client.batch_execute("update neighbour set n = n + 1").await?;
        }
        tokio::time::sleep(PAUSE).await;
    }
}

/// Describes the first bound that a node exceeds.
fn excess(nodes: &Nodes, node: usize, live_bytes: u64) -> Option<String> {
    let directory = nodes.servers[node].data_directory();
    let storage = directory.join("storage");
    let is_table = |file: &Path| file.extension().is_none_or(|extension| extension != "jnl");
    // Only the file system knows the files that were deleted but are still open.
    let on_disk = nodes.disks.get(node).and_then(|disk| rustix::fs::statvfs(disk.path()).ok());
    let on_disk = on_disk.map(|disk| (disk.f_blocks - disk.f_bfree) * disk.f_frsize);
    let everything = on_disk.unwrap_or_else(|| allocated(&directory, &|_| true));
    let temporary = allocated(&directory.join("spill"), &|_| true);
    let bounds = [
        ("the data directory", everything, STORAGE_SLACK + WAL_BUDGET + temporary),
        ("storage", allocated(&storage, &|_| true), STORAGE_SLACK),
        ("storage without its journal", allocated(&storage, &is_table), TABLE_FILES_SLACK),
    ];
    bounds.into_iter().find_map(|(what, bytes, slack)| {
        let bound = (live_bytes as f64 * SPACE_FACTOR) as u64 + slack;
        let [bytes, live, bound] = [bytes, live_bytes, bound].map(|bytes| bytes / MIB);
        (bytes > bound).then(|| {
            format!(
                "{what} of node {} has {bytes} MiB for {live} MiB of data; at most {bound}",
                node + 1
            )
        })
    })
}

/// The space of the selected files below `path`. A file that disappears meanwhile has none.
fn allocated(path: &Path, is_selected: &dyn Fn(&Path) -> bool) -> u64 {
    match std::fs::read_dir(path) {
        Ok(entries) => entries.flatten().map(|entry| allocated(&entry.path(), is_selected)).sum(),
        Err(_) if is_selected(path) => path.metadata().map_or(0, |file| file.blocks() * 512),
        Err(_) => 0,
    }
}
