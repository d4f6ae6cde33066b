//! The startup handshake and the session state that the server reports. No I/O.

use std::collections::HashMap;

use postgres_protocol::authentication::md5_hash;
use postgres_protocol::authentication::sasl::{ChannelBinding, SCRAM_SHA_256, ScramSha256};
use postgres_protocol::message::frontend as codec;

use crate::frontend::{self, encode};
use crate::{CancelKey, Diagnostic, Error, Frame, Message, TransactionStatus};

const AUTHENTICATION_OK: u32 = 0;
const CLEARTEXT_PASSWORD: u32 = 3;
const MD5_PASSWORD: u32 = 5;
const SASL: u32 = 10;
const SASL_CONTINUE: u32 = 11;
const SASL_FINAL: u32 = 12;

/// The parameters of a login. Every session also starts with `client_encoding = UTF8`.
#[derive(Clone, Copy, Default)]
pub struct Login<'a> {
    pub user: &'a str,
    pub database: &'a str,
    pub password: Option<&'a [u8]>,
    /// Further startup parameters.
    pub parameters: &'a [(&'a str, &'a str)],
}

/// The latest values that the server has reported.
#[derive(Default)]
pub struct SessionState {
    cancel_key: CancelKey,
    parameters: HashMap<String, String>,
    transaction: TransactionStatus,
    used_password: bool,
}

impl SessionState {
    pub fn cancel_key(&self) -> &CancelKey {
        &self.cancel_key
    }

    pub fn parameter(&self, name: &str) -> Option<&str> {
        self.parameters.get(name).map(String::as_str)
    }

    pub fn transaction(&self) -> TransactionStatus {
        self.transaction
    }

    /// Whether the server asked for a password at login.
    pub fn used_password(&self) -> bool {
        self.used_password
    }

    /// Decodes a frame and records any state that it reports.
    pub(crate) fn decode(&mut self, frame: Frame) -> Result<Message, Error> {
        let message = Message::decode(frame)?;
        match &message {
            Message::Authentication { request, .. } => {
                self.used_password |= *request != AUTHENTICATION_OK;
            }
            Message::BackendKeyData(key) => self.cancel_key = key.clone(),
            Message::ParameterStatus { name, value } => {
                self.parameters.insert(name.clone(), value.clone());
            }
            Message::ReadyForQuery(status) => self.transaction = *status,
            _ => {}
        }
        Ok(message)
    }
}

/// The message that the handshake expects next.
enum Expected {
    Method,
    Challenge(ScramSha256),
    ServerProof(ScramSha256),
    Ok,
    Ready,
}

pub(crate) enum Step {
    Send(Vec<u8>),
    Receive,
    /// The session is ready for queries. Holds the notices that the server sent during login.
    Done(Vec<Diagnostic>),
}

/// The client's side of the exchange from StartupMessage to the first ReadyForQuery.
pub(crate) struct Handshake {
    user: String,
    password: Option<Vec<u8>>,
    expected: Expected,
    notices: Vec<Diagnostic>,
}

impl Handshake {
    /// Starts the login. Returns the handshake's state and the StartupMessage to send.
    pub(crate) fn start(login: &Login<'_>) -> Result<(Handshake, Vec<u8>), Error> {
        let fixed =
            [("user", login.user), ("database", login.database), ("client_encoding", "UTF8")];
        let startup =
            frontend::startup(frontend::PROTOCOL_3_0, &[&fixed, login.parameters].concat())?;
        let handshake = Handshake {
            user: login.user.to_owned(),
            password: login.password.map(<[u8]>::to_vec),
            expected: Expected::Method,
            notices: Vec::new(),
        };
        Ok((handshake, startup))
    }

    /// Whether the next step derives the SCRAM key, which takes milliseconds of CPU time.
    pub(crate) fn is_next_step_slow(&self) -> bool {
        matches!(self.expected, Expected::Challenge(_))
    }

    pub(crate) fn step(&mut self, message: Message) -> Result<Step, Error> {
        let is_authenticated = matches!(self.expected, Expected::Ready);
        match message {
            Message::Error(error) => Err(Error::Fatal(Box::new(error))),
            Message::Notice(notice) => {
                self.notices.push(notice);
                Ok(Step::Receive)
            }
            Message::Authentication { request, data } => self.authenticate(request, &data),
            Message::BackendKeyData(_) | Message::ParameterStatus { .. } if is_authenticated => {
                Ok(Step::Receive)
            }
            Message::ReadyForQuery(_) if is_authenticated => {
                Ok(Step::Done(std::mem::take(&mut self.notices)))
            }
            _ => Err(Error::UNEXPECTED_MESSAGE),
        }
    }

    fn authenticate(&mut self, request: u32, data: &[u8]) -> Result<Step, Error> {
        match (std::mem::replace(&mut self.expected, Expected::Ok), request) {
            (Expected::Method, SASL) => {
                if !data.split(|byte| *byte == 0).any(|name| name == SCRAM_SHA_256.as_bytes()) {
                    return Err(Error::Protocol("unsupported SASL mechanism"));
                }
                let scram = ScramSha256::new(self.password()?, ChannelBinding::unsupported());
                let reply = encode(|out| {
                    codec::sasl_initial_response(SCRAM_SHA_256, scram.message(), out)
                })?;
                self.expected = Expected::Challenge(scram);
                Ok(Step::Send(reply))
            }
            (Expected::Method | Expected::Ok, AUTHENTICATION_OK) => {
                self.expected = Expected::Ready;
                Ok(Step::Receive)
            }
            (Expected::Method, CLEARTEXT_PASSWORD) => password_reply(self.password()?),
            (Expected::Method, MD5_PASSWORD) => {
                let salt = data.try_into().map_err(|_| Error::UNEXPECTED_MESSAGE)?;
                password_reply(md5_hash(self.user.as_bytes(), self.password()?, salt).as_bytes())
            }
            (Expected::Method, _) => Err(Error::Protocol("unsupported authentication method")),
            (Expected::Challenge(mut scram), SASL_CONTINUE) => {
                scram.update(data)?;
                let reply = encode(|out| codec::sasl_response(scram.message(), out))?;
                self.expected = Expected::ServerProof(scram);
                Ok(Step::Send(reply))
            }
            (Expected::ServerProof(mut scram), SASL_FINAL) => {
                scram.finish(data)?;
                Ok(Step::Receive)
            }
            _ => Err(Error::UNEXPECTED_MESSAGE),
        }
    }

    fn password(&self) -> Result<&[u8], Error> {
        self.password.as_deref().ok_or(Error::PasswordRequired)
    }
}

fn password_reply(password: &[u8]) -> Result<Step, Error> {
    Ok(Step::Send(encode(|out| codec::password_message(password, out))?))
}

#[cfg(test)]
mod tests {

    use super::*;

    const READY: Message = Message::ReadyForQuery(TransactionStatus::Idle);

    fn handshake(password: Option<&[u8]>) -> Handshake {
        let login = Login { user: "u", password, ..Login::default() };
        Handshake::start(&login).expect("valid parameters").0
    }

    fn request(request: u32, data: &[u8]) -> Message {
        Message::Authentication { request, data: data.to_vec() }
    }

    #[test]
    fn handshake_is_done_only_after_authentication_ok() {
        assert!(handshake(None).step(READY).is_err());
        let mut trusted = handshake(None);
        assert!(matches!(trusted.step(request(AUTHENTICATION_OK, b"")), Ok(Step::Receive)));
        assert!(matches!(trusted.step(READY), Ok(Step::Done(_))));
    }

    #[test]
    fn handshake_reports_a_missing_password() {
        let step = handshake(None).step(request(SASL, b"SCRAM-SHA-256\0\0"));
        assert!(matches!(step, Err(Error::PasswordRequired)));
    }

    #[test]
    fn scram_cannot_end_without_the_server_proof() {
        let mut handshake = handshake(Some(b"p"));
        assert!(matches!(handshake.step(request(SASL, b"SCRAM-SHA-256\0\0")), Ok(Step::Send(_))));
        assert!(handshake.step(request(AUTHENTICATION_OK, b"")).is_err());
    }
}
