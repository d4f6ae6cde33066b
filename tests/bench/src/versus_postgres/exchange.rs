//! A server that returns one fixed row, to measure the cost of the message exchange alone.
//!
//! Receiving a request and sending its response takes CPU time in the kernel that no database can
//! avoid. To separate that from the database's own work, the same pgbench script runs against this
//! server, which reads only the message types. It uses one thread per connection, which is the
//! cheapest design.

use std::io::{ErrorKind, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::process::Command;
use std::thread;

use clap::Args;
use launch::process::{Server, free_port};
use rustix::process::Signal;

use crate::servers::{Binaries, Target};

/// The size of the read buffer; pgbench's requests are far smaller.
const BUFFER: usize = 64 << 10;

#[derive(Args)]
pub struct Options {
    #[arg(long)]
    port: u16,
}

/// A RowDescription message with the single `int4` column `abalance`.
const DESCRIPTION: &[u8] =
    b"T\0\0\0\x21\0\x01abalance\0\0\0\0\0\0\0\0\0\0\x17\0\x04\xff\xff\xff\xff\0\0";
const ROW_AND_END: &[u8] = b"D\0\0\0\x0b\0\x01\0\0\0\x010C\0\0\0\x0dSELECT 1\0";
const READY: &[u8] = b"Z\0\0\0\x05I";
const PARSED: &[u8] = b"1\0\0\0\x04";
const BOUND: &[u8] = b"2\0\0\0\x04";
/// AuthenticationOk, the parameters that libpq requires, and ReadyForQuery.
const WELCOME: &[u8] = b"R\0\0\0\x08\0\0\0\0S\0\0\0\x18server_version\x0016.0\0\
    S\0\0\0\x19client_encoding\0UTF8\0S\0\0\0\x23standard_conforming_strings\0on\0Z\0\0\0\x05I";

/// Runs the exchange server, which answers every query with one fixed row, until the process is
/// killed.
pub fn serve(options: &Options) -> Result<(), String> {
    let listener = TcpListener::bind(("127.0.0.1", options.port))
        .map_err(|error| format!("port {}: {error}", options.port))?;
    for connection in listener.incoming() {
        let connection = connection.map_err(|error| format!("a connection: {error}"))?;
        // A disconnect ends the thread with an error, which is ignored.
        thread::spawn(move || answer_all(connection));
    }
    Ok(())
}

fn answer_all(mut connection: TcpStream) -> std::io::Result<()> {
    connection.set_nodelay(true)?;
    let mut input = vec![0; BUFFER];
    let (mut filled, mut output, mut started) = (0, Vec::new(), false);
    loop {
        let received = connection.read(&mut input[filled..])?;
        if received == 0 {
            return Err(ErrorKind::UnexpectedEof.into());
        }
        filled += received;
        let mut done = 0;
        while let Some(length) = message(&input[done..filled], started) {
            match started {
                true => answer(&input[done..done + length], &mut output),
                false => output.extend_from_slice(WELCOME),
            }
            started = true;
            done += length;
        }
        input.copy_within(done..filled, 0);
        filled -= done;
        connection.write_all(&output)?;
        output.clear();
    }
}

/// The length of the first message, if it is complete. The startup message has no type byte.
fn message(input: &[u8], started: bool) -> Option<usize> {
    let kind = usize::from(started);
    let length = input.get(kind..kind + 4)?.try_into().map(u32::from_be_bytes).ok()?;
    let length = kind + usize::try_from(length).ok()?;
    (input.len() >= length).then_some(length)
}

fn answer(message: &[u8], output: &mut Vec<u8>) {
    match message[0] {
        b'P' => output.extend_from_slice(PARSED),
        b'B' => output.extend_from_slice(BOUND),
        b'D' => output.extend_from_slice(DESCRIPTION),
        b'E' => output.extend_from_slice(ROW_AND_END),
        b'S' => output.extend_from_slice(READY),
        b'Q' => {
            for _ in message.windows(6).filter(|word| word == b"SELECT") {
                output.extend_from_slice(DESCRIPTION);
                output.extend_from_slice(ROW_AND_END);
            }
            output.extend_from_slice(READY);
        }
        _ => {}
    }
}

/// The exchange server, a baseline that answers every query with one fixed row. It runs in a child
/// process, so that its CPU time can be measured.
pub struct ExchangeServer {
    target: Target,
    _server: Server,
}

impl ExchangeServer {
    pub fn start(binaries: &Binaries, folder: &Path) -> Result<ExchangeServer, String> {
        let port = free_port();
        let program = std::env::current_exe().map_err(|error| format!("this program: {error}"))?;
        let mut command = Command::new(program);
        command.args(["exchange", "--port", &port.to_string()]);
        let log = folder.join("exchange.log");
        let mut server = Server::spawn(&mut command, &log, Signal::TERM)?;
        let target = Target::of(&mut server, "exchange", port, binaries)?;
        Ok(ExchangeServer { target, _server: server })
    }

    pub fn target(&self) -> &Target {
        &self.target
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn baseline_server_messages_have_correct_length_fields() {
        for bytes in [DESCRIPTION, ROW_AND_END, READY, PARSED, BOUND, WELCOME] {
            let mut rest = bytes;
            while !rest.is_empty() {
                rest = &rest[message(rest, true).expect("whole messages")..];
            }
        }
    }

    #[test]
    fn benchmark_stub_server_returns_one_row_for_each_select() {
        let mut output = Vec::new();
        answer(b"Q\0\0\0\0SELECT 1; SELECT 2;\0", &mut output);
        assert_eq!(output.len(), 2 * (DESCRIPTION.len() + ROW_AND_END.len()) + READY.len());
    }
}
