//! Has the release that `QUORATE_BIN` names write a golden data directory, and records its answers. See `golden/README.md`.

use std::process::Command;

use tests::{Options, Server, golden};

#[tokio::main]
async fn main() {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [archive, scripts, flags @ ..] = &arguments[..] else {
        panic!("usage: golden_directory ARCHIVE SCRIPT[,SCRIPT] [FLAGS OF THE NODE]");
    };
    let file = golden::path(&format!("{archive}.tar.gz"));
    assert!(!file.exists(), "{} exists, and an archive is never rewritten", file.display());
    let mut server = Server::start(Options { more: flags.to_vec(), ..Options::default() });
    for script in scripts.split(',') {
        let mut failures = golden::run(&server, script).await;
        failures.retain(|(_, result)| result.is_err());
        assert!(failures.is_empty(), "{failures:#?}");
    }
    server.kill();
    let mut tar = Command::new("tar");
    tar.args(["--sparse", "--exclude=running.json", "-czf"]).arg(file);
    assert!(
        tar.arg("-C").arg(server.data_directory()).arg(".").status().expect("tar runs").success()
    );
    let server = golden::open(archive, Options::default());
    for script in scripts.split(',').map(|script| format!("{script}-use")) {
        if golden::path(&format!("{script}.sql")).exists() {
            let transcript = golden::transcript(&server, &script).await;
            std::fs::write(golden::path(&format!("{script}.out")), transcript).expect("written");
        }
    }
}
