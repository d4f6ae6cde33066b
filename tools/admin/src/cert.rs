//! `quorate cert`: creates, lists, revokes and rotates certificates.
//!
//! The CA directory holds `ca.crt`, `ca.key`, and a folder for each node (`node-3/`) and client
//! (`client-app/`). Only the owner can read the files. A running node reloads its certificates when
//! their files change.
//!
//! Replacing the CA takes three steps, each distributed to all nodes, so that old and new files
//! always trust each other: `rotate --authority` (trust both CAs), `rotate` (reissue certificates),
//! `rotate --forget-old` (trust only the new CA).

use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use certificates::issue::{self, Authority, DAY, Kind, Request};
use certificates::{files, renewal, revocation};
use clap::{Args, Subcommand};
use exit::{Code, Exit, from_io, println};
use transport::certificates::certified_id;
use units::time_between;

#[cfg(test)]
mod tests;

/// Options of `quorate cert`.
#[derive(Debug, Args)]
pub struct CertOptions {
    /// Directory of the CA.
    #[arg(
        long,
        global = true,
        env = "QUORATE_CERTS_DIR",
        default_value = "quorate-certs",
        value_name = "DIR"
    )]
    certs_dir: PathBuf,
    #[command(subcommand)]
    command: CertCommand,
}

#[derive(Debug, Subcommand)]
enum CertCommand {
    /// Create the cluster's certificate authority (CA).
    CreateCa {
        /// Validity in days.
        #[arg(long, default_value_t = 3650, value_parser = clap::value_parser!(u32).range(1..=36500))]
        days: u32,
    },
    /// Create a node certificate.
    CreateNode {
        /// Node id.
        #[arg(long, value_parser = clap::value_parser!(u64).range(1..))]
        node_id: u64,
        /// Host names and IP addresses that clients connect to.
        #[arg(value_name = "HOST")]
        hosts: Vec<String>,
        /// Validity in days.
        #[arg(long, default_value_t = 365, value_parser = clap::value_parser!(u32).range(1..=36500))]
        days: u32,
        /// Validity as a time, such as 12h or 30s, instead of --days.
        #[arg(long, conflicts_with = "days", value_parser = time_between("1s", "36500d"), value_name = "TIME")]
        lifetime: Option<Duration>,
    },
    /// Create a client certificate.
    CreateClient {
        /// The role that the client logs in as.
        user: String,
        /// Validity in days.
        #[arg(long, default_value_t = 365, value_parser = clap::value_parser!(u32).range(1..=36500))]
        days: u32,
    },
    /// Revoke a client certificate.
    RevokeClient {
        /// The role whose current certificate is revoked.
        #[arg(required_unless_present = "file", conflicts_with = "file")]
        user: Option<String>,
        /// Revoke the certificate in this file instead, such as one from before a rotation.
        #[arg(long, value_name = "FILE")]
        file: Option<PathBuf>,
    },
    /// Revoke a node certificate.
    RevokeNode {
        /// The node whose current certificate is revoked.
        #[arg(long, required_unless_present = "file", conflicts_with = "file")]
        node_id: Option<u64>,
        /// Revoke the certificate in this file instead, such as one from before a rotation.
        #[arg(long, value_name = "FILE")]
        file: Option<PathBuf>,
    },
    /// List certificates and their expiry dates.
    List {
        /// Print JSON.
        #[arg(long)]
        json: bool,
    },
    /// Reissue all certificates with the same names.
    Rotate {
        /// Only create a new CA; the old one stays trusted. It works without the old ca.key.
        #[arg(long)]
        authority: bool,
        /// Only stop trusting the old CA.
        #[arg(long, conflicts_with = "authority")]
        forget_old: bool,
        /// Validity in days.
        #[arg(long, default_value_t = 365, value_parser = clap::value_parser!(u32).range(1..=36500))]
        days: u32,
        /// Validity as a time, such as 12h or 30s, instead of --days.
        #[arg(long, conflicts_with = "days", value_parser = time_between("1s", "36500d"), value_name = "TIME")]
        lifetime: Option<Duration>,
    },
}

fn usage(message: impl Into<String>) -> Exit {
    Exit::new(Code::Usage, message)
}

pub fn run(options: CertOptions) -> Result<(), Exit> {
    let directory = options.certs_dir;
    match options.command {
        CertCommand::CreateCa { days } => create_ca(&directory, days),
        CertCommand::CreateNode { node_id, hosts, days, lifetime } => {
            let node_id = certified_id(node_id);
            let request = node_request(node_id, hosts, lifetime.unwrap_or(DAY * days))?;
            create(&directory, &format!("node-{node_id}"), &request)
        }
        CertCommand::CreateClient { user, days } => {
            let is_plain = |c: char| c.is_ascii_alphanumeric() || c == '_' || c == '-';
            if user.is_empty() || user.len() > 63 || !user.chars().all(is_plain) {
                let message =
                    format!("invalid client name \"{user}\": use letters, digits, - and _");
                return Err(usage(message));
            }
            let folder = format!("client-{user}");
            let names = vec![format!("client-{user}.quorate.internal")];
            create(
                &directory,
                &folder,
                &Request { kind: Kind::Client, subject: user, names, lifetime: DAY * days },
            )
        }
        CertCommand::RevokeClient { user, file } => {
            let folder = directory.join(format!("client-{}", user.unwrap_or_default()));
            let file = file.unwrap_or_else(|| folder.join(Kind::Client.certificate_file()));
            revoke(&directory, &file, Kind::Client)
        }
        CertCommand::RevokeNode { node_id, file } => {
            let folder = directory.join(format!("node-{}", node_id.map_or(0, certified_id)));
            if file.is_none() && !folder.exists() {
                let hint = "name the certificate with --file; with --ca-dir it is certs/node.crt in the node's data directory";
                return Err(usage(format!("{} not found; {hint}", folder.display())));
            }
            let file = file.unwrap_or_else(|| folder.join(Kind::Node.certificate_file()));
            revoke(&directory, &file, Kind::Node)
        }
        CertCommand::List { json } => list(&directory, json),
        CertCommand::Rotate { authority, forget_old, days, lifetime } => {
            rotate(&directory, authority, forget_old, lifetime.unwrap_or(DAY * days))
        }
    }
}

fn revoke(directory: &Path, file: &Path, kind: Kind) -> Result<(), Exit> {
    revocation::revoke(directory, file, kind)?;
    print_line("certificate revoked; copy ca.crl to a node of the primary");
    Ok(())
}

/// Whether `host` has the form `node-N.quorate.internal`. Such names are reserved, because a
/// certificate with one could impersonate node N. The names that `quorate endpoint` serves are in
/// the same DNS zone, but are not reserved.
fn is_node_name(host: &str) -> bool {
    let host = host.trim_end_matches('.').to_ascii_lowercase();
    let id = host.strip_prefix("node-").and_then(|rest| rest.strip_suffix(".quorate.internal"));
    id.is_some_and(|id| id.bytes().all(|byte| byte.is_ascii_digit()))
}

fn node_request(node: u64, hosts: Vec<String>, lifetime: Duration) -> Result<Request, Exit> {
    let mut names = vec![
        transport::node_name(node),
        "localhost".to_owned(),
        "127.0.0.1".to_owned(),
        "::1".to_owned(),
    ];
    for host in hosts {
        let is_name = |host: &str| {
            let is_plain = |c: char| c.is_ascii_alphanumeric() || c == '-' || c == '.';
            !host.is_empty() && host.len() <= 253 && host.chars().all(is_plain)
        };
        if is_node_name(&host) || !(host.parse::<IpAddr>().is_ok() || is_name(&host)) {
            return Err(usage(format!("invalid host name or address \"{host}\"")));
        }
        if !names.contains(&host) {
            names.push(host);
        }
    }
    Ok(Request { kind: Kind::Node, subject: format!("node {node}"), names, lifetime })
}

fn print_line(line: &str) {
    println!("{line}");
}

fn create_ca(directory: &Path, days: u32) -> Result<(), Exit> {
    for file in ["ca.crt", "ca.key"] {
        if directory.join(file).exists() {
            let shown = directory.join(file);
            let hint = "use `quorate cert rotate --authority` to replace the CA";
            return Err(usage(format!("{} exists; {hint}", shown.display())));
        }
    }
    files::create_directory(directory)?;
    Authority::create(days)?.write(directory, "")?;
    print_line(&format!(
        "created a CA in {}; keep ca.key secret: only a node that is started with --ca-dir needs it",
        directory.display()
    ));
    Ok(())
}

fn create(directory: &Path, folder: &str, request: &Request) -> Result<(), Exit> {
    let target = directory.join(folder);
    if target.join(request.kind.certificate_file()).exists() {
        let hint = "use `quorate cert rotate` to renew it";
        return Err(usage(format!("{} exists; {hint}", target.display())));
    }
    let authority = Authority::read(directory)?;
    files::create_directory(&target)?;
    authority.issue(&target, request)?;
    if request.kind == Kind::Node {
        revocation::copy_list(directory, &target)?;
    }
    print_line(&format!("created a certificate for {} in {}", request.subject, target.display()));
    Ok(())
}

fn list(directory: &Path, json: bool) -> Result<(), Exit> {
    let found = files::all(directory)?;
    if json {
        let rows: Vec<_> = found.iter().map(files::CertificateInfo::to_json).collect();
        print_line(&serde_json::to_string_pretty(&rows).expect("plain data"));
        return Ok(());
    }
    for certificate in &found {
        print_line(&certificate.to_string());
    }
    Ok(())
}

/// The CAs that stay trusted beside a new one. That is usually only the signing CA, because an earlier
/// rotation has replaced any older one. If its key is lost, that rotation may be unfinished, so all stay.
fn predecessors(directory: &Path) -> Result<String, Exit> {
    let [certificates, key] = Kind::Authority.files(directory);
    if key.exists() || !certificates.exists() {
        return Ok(Authority::read(directory)?.newest_pem());
    }
    std::fs::read_to_string(&certificates).map_err(|error| from_io(&certificates, "read", &error))
}

fn rotate(
    directory: &Path,
    authority: bool,
    forget_old: bool,
    lifetime: Duration,
) -> Result<(), Exit> {
    // Read all files before writing any, so that a damaged file leaves the directory unchanged.
    let found = files::all(directory)?;
    let issued: Vec<_> = found.iter().filter(|found| found.kind != Kind::Authority).collect();
    if authority || forget_old {
        let (newest, older) = match authority {
            true => (Authority::create(issue::AUTHORITY_DAYS)?, predecessors(directory)?),
            false => (Authority::read(directory)?, String::new()),
        };
        newest.write(directory, &older)?;
        for certificate in issued {
            newest.write_trusted(certificate.file.parent().unwrap_or(directory), &older)?;
        }
        let what = if authority {
            "the new and the old CA are both trusted"
        } else {
            "only the new CA is trusted"
        };
        print_line(&format!("{what}; copy ca.crt (with --ca-dir also ca.key) to every node"));
        return Ok(());
    }
    let signer = Authority::read(directory)?;
    for certificate in issued {
        let request = Request {
            kind: certificate.kind,
            subject: certificate.subject.clone(),
            names: certificate.names.clone(),
            lifetime,
        };
        let folder = certificate.file.parent().unwrap_or(directory);
        signer.issue(folder, &request)?;
        print_line(&format!("certificate for {} renewed in {}", request.subject, folder.display()));
    }
    renewal::request_rotation(directory)?;
    print_line("nodes with --ca-dir renew their own certificates when they get ca.rotated");
    Ok(())
}
