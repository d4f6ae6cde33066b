//! The temporary files of statements and transactions do not show the rows in them.

use memchr::memmem::find;
use tests::connect::{connect, rows};
use tests::server::processors;
use tests::{Options, Server};

const MARKER: &str = "Zq8vK2pXw7Lm";

/// The contents of the files below `folder` that the process has open, including unlinked ones.
fn open_files(pid: u32, folder: &std::path::Path) -> Vec<Vec<u8>> {
    let descriptors = std::fs::read_dir(format!("/proc/{pid}/fd")).expect("it runs");
    let paths = descriptors.map(|entry| entry.expect("listed").path());
    let inside = paths.filter(|path| path.read_link().is_ok_and(|file| file.starts_with(folder)));
    inside.filter_map(|path| std::fs::read(path).ok()).collect()
}

#[tokio::test]
async fn spill_files_of_sorts_and_write_sets_are_encrypted() {
    let server = Server::start(
        Options::default().with(&["--query-memory=256KiB", "--transaction-memory=1MiB"]),
    );
    let (client, pid) = (connect(&server).await, processors(&server)[0]);
    let spill = server.data_directory().canonicalize().expect("it exists").join("spill");
    let values =
        format!("(select n, repeat('{MARKER}', 80) || n as v from generate_series(1, 3000) n)");
    rows(&client, "create table t (n int primary key, v text)").await;
    for work in [
        format!("declare c cursor for select * from {values} a order by v; fetch c"),
        format!("insert into t select * from {values} a"),
    ] {
        rows(&client, &format!("begin; {work}")).await;
        let files = open_files(pid, &spill);
        assert!(files.iter().map(Vec::len).sum::<usize>() > 1 << 20, "nothing spilled: {work}");
        assert!(files.iter().all(|file| find(file, MARKER.as_bytes()).is_none()), "{work}");
        rows(&client, "commit").await;
    }
    assert_eq!(
        rows(&client, &format!("select count(*) from t join {values} a using (n, v)")).await,
        ["3000"]
    );

    // The control: the same search finds a marker in an unlinked file that is not encrypted.
    let control = tempfile::tempfile_in(&spill).expect("created");
    std::io::Write::write_all(&mut &control, MARKER.as_bytes()).expect("written");
    let files = open_files(std::process::id(), &spill);
    assert!(files.iter().any(|file| find(file, MARKER.as_bytes()).is_some()));
}
