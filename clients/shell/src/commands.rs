//! Backslash commands.

use std::io::Write;
use std::path::Path;

use crate::line_source::charset_named;
use crate::runner::{Flow, Outcome, Runner};
use crate::{EXIT_SQL_ERROR, ShellError, describe, input};

/// The output of `\?`.
const HELP: &str = "\
General
  \\q                 quit
  \\?                 this help
  \\g                 at the prompt: run the unfinished statement
  \\r                 at the prompt: discard the unfinished statement
  \\conninfo          show the server, database, role and encryption
  \\c [DATABASE]      connect to another database, or reconnect
  \\i FILE            run the statements of a file
  \\encoding [NAME]   show or set the encoding of files
  \\restrict KEY      refuse backslash commands until \\unrestrict KEY
Display
  \\x                 turn expanded display on or off
  \\timing            turn timing of statements on or off
Objects (a PATTERN may have * and ?, and a schema: sales.ord*)
  \\d                 list tables, views and sequences
  \\d PATTERN         describe tables, views, sequences and indexes
  \\dt [PATTERN]      list tables
  \\di [PATTERN]      list indexes
  \\dv [PATTERN]      list views
  \\ds [PATTERN]      list sequences
  \\dn [PATTERN]      list schemas
  \\du [PATTERN]      list roles
  \\l [PATTERN]       list databases
";

/// The commands that `\?` lists, with their backslash.
pub(crate) fn names() -> impl Iterator<Item = &'static str> {
    HELP.split_whitespace().filter(|word| word.starts_with('\\'))
}

/// Runs a line that begins with a backslash.
pub(crate) async fn run(runner: &mut Runner, line: &str) -> Result<Flow, ShellError> {
    let line = line.trim().trim_end_matches(';').trim_end();
    let (command, argument) = line.split_once(char::is_whitespace).unwrap_or((line, ""));
    let argument = argument.trim();
    if matches!(command, "\\c" | "\\connect" | "\\conninfo") && !runner.follow_move().await? {
        return runner.after(Outcome::Failed).await;
    }
    // psql's `+` suffix is accepted, but adds no columns.
    let done = match command.trim_end_matches('+') {
        "\\unrestrict" => match runner.restrict_key.take_if(|key| key == argument) {
            Some(_) => true,
            None => reject("\\unrestrict: wrong key, or not in restricted mode")?,
        },
        _ if runner.restrict_key.is_some() => {
            reject("only \\unrestrict is allowed in restricted mode")?
        }
        "\\restrict" if argument.is_empty() => reject("\\restrict: a key is required")?,
        "\\restrict" => {
            runner.restrict_key = Some(argument.to_owned());
            true
        }
        "\\encoding" => change_encoding(runner, argument)?,
        "\\q" | "\\quit" => return Ok(runner.quit()),
        "\\?" => {
            write!(std::io::stdout(), "{HELP}")?;
            true
        }
        "\\conninfo" => {
            show_connection(runner)?;
            true
        }
        "\\x" => {
            runner.is_expanded = switch(argument, runner.is_expanded);
            let state = if runner.is_expanded { "on" } else { "off" };
            print_status(runner, &format!("Expanded display is {state}."))?;
            true
        }
        "\\timing" => {
            runner.is_timing = switch(argument, runner.is_timing);
            let state = if runner.is_timing { "on" } else { "off" };
            print_status(runner, &format!("Timing is {state}."))?;
            true
        }
        "\\c" | "\\connect" => change_database(runner, argument).await?,
        "\\i" | "\\include" => return include(runner, argument).await,
        "\\d" if argument.is_empty() => describe::list(runner, "rvmSpf", "").await?,
        "\\d" => describe::describe(runner, argument).await?,
        "\\dt" => describe::list(runner, "rp", argument).await?,
        "\\di" => describe::list(runner, "iI", argument).await?,
        "\\dv" => describe::list(runner, "v", argument).await?,
        "\\ds" => describe::list(runner, "S", argument).await?,
        "\\dn" => describe::list_schemas(runner, argument).await?,
        "\\du" | "\\dg" => describe::list_roles(runner, argument).await?,
        "\\l" | "\\list" => describe::list_databases(runner, argument).await?,
        _ => more(runner, command, argument).await?,
    };
    if done {
        Ok(Flow::Continue)
    } else if runner.session.is_lost() {
        runner.after(Outcome::Lost).await
    } else {
        runner.after(Outcome::Failed).await
    }
}

/// Runs a backslash command that the shell itself does not define, by passing it to the program
/// that embeds the shell. Reports an invalid command if that program does not define it either.
async fn more(runner: &mut Runner, command: &str, argument: &str) -> Result<bool, ShellError> {
    let answer = match runner.more.clone() {
        Some(more) => more.0.run(command, argument).await,
        None => None,
    };
    match answer {
        Some(Ok(text)) => {
            write!(std::io::stdout(), "{text}")?;
            return Ok(true);
        }
        Some(Err(problem)) => print_error(&problem)?,
        None => print_error(&format!("invalid command {command}\nTry \\? for help."))?,
    }
    Ok(false)
}

/// The new value of an on/off setting. Without a valid argument, the setting is toggled.
fn switch(argument: &str, current: bool) -> bool {
    match argument.to_ascii_lowercase().as_str() {
        "on" | "true" | "1" => true,
        "off" | "false" | "0" => false,
        _ => !current,
    }
}

fn print_status(runner: &Runner, message: &str) -> Result<(), ShellError> {
    if runner.prints_status() {
        writeln!(std::io::stdout(), "{message}")?;
    }
    Ok(())
}

fn print_error(message: &str) -> Result<(), ShellError> {
    writeln!(std::io::stderr(), "{message}")?;
    Ok(())
}

fn reject(message: &str) -> Result<bool, ShellError> {
    print_error(message).map(|()| false)
}

fn change_encoding(runner: &mut Runner, name: &str) -> Result<bool, ShellError> {
    match charset_named(name) {
        _ if name.is_empty() => writeln!(std::io::stdout(), "{}", runner.input_charset.name())?,
        Ok(charset) => runner.input_charset = charset,
        Err(problem) => return reject(&problem),
    }
    Ok(true)
}

fn show_connection(runner: &Runner) -> Result<(), ShellError> {
    let session = &runner.session;
    let mut output = std::io::stdout();
    writeln!(
        output,
        "You are connected to database \"{}\" as user \"{}\" at {} (server {}).",
        session.database(),
        session.user(),
        session.address(),
        session.server_version()
    )?;
    match session.tls() {
        Some(tls) => writeln!(output, "TLS connection (protocol: {tls})")?,
        None => writeln!(output, "The connection is not encrypted.")?,
    }
    Ok(())
}

async fn change_database(runner: &mut Runner, argument: &str) -> Result<bool, ShellError> {
    let name = argument.trim_matches('"');
    let database = (!name.is_empty() && name != "-").then_some(name);
    match runner.reconnect(database).await {
        Ok(()) => {
            let session = &runner.session;
            let message = format!(
                "You are now connected to database \"{}\" as user \"{}\".",
                session.database(),
                session.user()
            );
            print_status(runner, &message)?;
            Ok(true)
        }
        Err(error) => {
            print_error(&error.to_string())?;
            if runner.is_interactive {
                print_error("Previous connection kept")?;
            }
            Ok(false)
        }
    }
}

async fn include(runner: &mut Runner, argument: &str) -> Result<Flow, ShellError> {
    let name = argument.trim_matches('\'');
    if name.is_empty() {
        print_error("\\i: missing required argument")?;
        return runner.after(Outcome::Failed).await;
    }
    match Box::pin(input::run_file(runner, Path::new(name))).await {
        Ok(Flow::Stop(EXIT_SQL_ERROR)) if runner.is_interactive && runner.include_depth == 0 => {
            Ok(Flow::Continue)
        }
        Err(ShellError::Input { name, source }) => {
            print_error(&format!("{name}: {source}"))?;
            runner.after(Outcome::Failed).await
        }
        other => other,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shell_on_off_setting_follows_its_argument_or_toggles() {
        assert!(switch("on", false) && switch("ON", true) && switch("", false));
        assert!(!switch("off", true) && !switch("", true));
    }
}
