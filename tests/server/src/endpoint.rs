//! A `quorate endpoint` process for a test.

use std::io::{BufRead, BufReader};
use std::net::SocketAddr;
use std::process::{Child, Command, Stdio};

use crate::server::{Server, free_address, program};

/// A running `quorate endpoint` process, which is killed when this is dropped.
pub struct Endpoint {
    process: Child,
    writer: SocketAddr,
}

impl Endpoint {
    /// Starts the endpoint and waits until it listens.
    pub fn start(seed: &Server) -> Endpoint {
        Endpoint::start_with(seed, &[])
    }

    /// As [`Endpoint::start`], with more options.
    pub fn start_with(seed: &Server, options: &[&str]) -> Endpoint {
        let (writer, mut command) = (free_address(), Command::new(program()));
        command.args(["endpoint", "--json", "--seeds", &seed.http_address().to_string()]);
        command.args(["--writer-addr", &writer.to_string()]).env_clear().stdout(Stdio::piped());
        let mut process = command.args(options).spawn().expect("the program can be started");
        let mut lines = BufReader::new(process.stdout.take().expect("piped")).lines();
        let endpoint = Endpoint { process, writer };
        assert!(lines.any(|line| line.is_ok_and(|line| line.contains("listening"))), "it exited");
        std::thread::spawn(move || lines.map_while(Result::ok).for_each(drop));
        endpoint
    }

    pub fn writer(&self) -> SocketAddr {
        self.writer
    }
}

impl Drop for Endpoint {
    fn drop(&mut self) {
        // The kill fails only if the process has already exited.
        let _ = self.process.kill().and_then(|()| self.process.wait());
    }
}
