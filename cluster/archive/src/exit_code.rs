//! The program's exit code for each archive [`Error`].

use exit::{Code, Exit};
use storage::EngineError;

use crate::Error;

impl From<Error> for Exit {
    fn from(error: Error) -> Exit {
        let code = match error {
            Error::Invalid(_) | Error::NoArchive(_) => Code::Usage,
            Error::Unavailable(_) | Error::NotReady(_) | Error::Fenced | Error::Trimmed => {
                Code::NotReady
            }
            Error::Incompatible(_) => Code::DataDirectory,
            Error::Missing(_)
            | Error::Damaged { .. }
            | Error::Unrestorable { .. }
            | Error::Inconsistent(_)
            | Error::Storage(EngineError::Corrupt(_) | EngineError::BadBlock { .. }) => {
                Code::Corrupt
            }
            Error::Storage(EngineError::Full { .. }) => Code::DiskFull,
            Error::Storage(_) => Code::Failure,
        };
        Exit::new(code, error.to_string())
    }
}
