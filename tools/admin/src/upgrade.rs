//! `quorate upgrade`: switches a running node's query processors to another binary.

use std::fs::File;
use std::io::{BufRead, BufReader, Read, Write};
use std::path::Path;

use exit::{Code, Exit};

use crate::api::control::{ControlRequest, MAXIMUM_LINE_BYTES, socket_path};

/// Asks the node to replace its query processors with ones that run `program`. Returns when the new
/// query processors are serving.
#[expect(clippy::print_stdout, reason = "the answer is this command's output")]
pub fn run(data_directory: &Path, program: &Path) -> Result<(), Exit> {
    let program = std::fs::canonicalize(program)
        .map_err(|error| Exit::new(Code::Usage, format!("{}: {error}", program.display())))?;
    let not_ready = |error: std::io::Error| {
        let shown = data_directory.display();
        Exit::new(Code::NotReady, format!("no node is running on {shown}: {error}"))
    };
    let directory = File::open(data_directory).map_err(not_ready)?;
    let mut stream =
        std::os::unix::net::UnixStream::connect(socket_path(&directory)).map_err(not_ready)?;
    let mut request =
        serde_json::to_string(&ControlRequest::Upgrade { program }).expect("plain data");
    request.push('\n');
    stream.write_all(request.as_bytes()).map_err(not_ready)?;
    let mut answer = String::new();
    BufReader::new(stream.take(MAXIMUM_LINE_BYTES)).read_line(&mut answer).map_err(not_ready)?;
    match serde_json::from_str::<Result<String, String>>(&answer) {
        Ok(Ok(done)) => {
            println!("{done}");
            Ok(())
        }
        Ok(Err(reason)) => {
            Err(Exit::failure(format!("{reason}; the old query processors stay in service")))
        }
        Err(_) => Err(Exit::failure("the node has stopped")),
    }
}
