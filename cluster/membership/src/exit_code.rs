//! Converts between [`NodeError`] and the program's exit codes.

use exit::{Code, Exit};

use crate::NodeError;

impl From<NodeError> for Exit {
    fn from(error: NodeError) -> Exit {
        let code = match error {
            NodeError::Failed(_) => Code::Failure,
            NodeError::DataDirectory(_) | NodeError::Removed => Code::DataDirectory,
            NodeError::DiskFull(_) => Code::DiskFull,
            NodeError::Corrupt(_) | NodeError::Mismatch(_) => Code::Corrupt,
            NodeError::Clock(_) => Code::Clock,
            NodeError::Restart(_) => Code::Restart,
        };
        Exit::new(code, error.to_string())
    }
}

impl From<Exit> for NodeError {
    fn from(Exit { code, message }: Exit) -> NodeError {
        match code {
            Code::Failure | Code::Usage | Code::NotReady | Code::PortInUse => {
                NodeError::Failed(message)
            }
            Code::DataDirectory => NodeError::DataDirectory(message),
            Code::DiskFull => NodeError::DiskFull(message),
            Code::Corrupt => NodeError::Corrupt(message),
            Code::Clock => NodeError::Clock(message),
            Code::Restart => NodeError::Restart(message),
        }
    }
}
