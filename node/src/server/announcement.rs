//! The startup banner with connection details, as text or JSON.

use std::io::IsTerminal;
use std::path::Path;
use std::time::Duration;

use data_directory::{DataDirectory, PASSWORD_FILE};
use exit::println;

use crate::cli::StartOptions;
use crate::cli::address::with_port;
use crate::http::{NodeStatus, console};
use crate::server::certificate_folder;

pub fn announce(
    options: &StartOptions,
    directory: &DataDirectory,
    status: &NodeStatus,
    password: Option<&str>,
    took: Duration,
) {
    let sql = &status.sql_addr;
    let port = sql.parse::<std::net::SocketAddr>().map_or(0, |address| address.port());
    let address = with_port(&options.sql_addr.local_host(), port);
    let authority = certificate_folder(options).join("ca.crt");
    let parameters = match status.secure {
        true => format!("?sslmode=verify-full&sslrootcert={}", authority.display()),
        false => "?sslmode=disable".to_owned(),
    };
    let url = format!("postgresql://admin@{address}/postgres{parameters}");
    let (backup, has_password_file) =
        (status.backup.status(), directory.file(PASSWORD_FILE).exists());
    if options.json || !std::io::stdout().is_terminal() {
        let event = serde_json::json!({
            "event": "ready",
            "took_ms": took.as_millis() as u64,
            "sql_addr": sql,
            "http_addr": status.http_addr,
            "console_url": console::url(status, options),
            "sql_url": (!sql.is_empty()).then_some(url),
            "secure": status.secure,
            "data_dir": status.data_dir,
            "password_file": (status.secure && has_password_file)
                .then(|| directory.file(PASSWORD_FILE)),
            "backup": { "enabled": backup.enabled, "state": backup.state, "archive": backup.archive },
            "cluster_id": status.cluster_id,
            "node_id": status.node_id,
            "pid": std::process::id(),
        });
        println!("{event}");
        return;
    }
    let kind = if directory.is_new { "new" } else { "existing" };
    println!(
        "Quorate {} is ready ({} ms, {kind} data)",
        env!("CARGO_PKG_VERSION"),
        took.as_millis()
    );
    println!();
    match sql.is_empty() {
        true => println!("role       {} (does not serve SQL)", directory.identity.role.name()),
        false => announce_sql(directory, status, &address, &url, &authority),
    }
    println!("console    {}", console::url(status, options));
    println!("status     http://{}/api/v1/status", status.http_addr);
    println!("metrics    http://{}/metrics", status.http_addr);
    match (status.secure, password) {
        (true, Some(password)) => {
            println!("password   {password}");
            println!("           shown once; kept in {}", directory.file(PASSWORD_FILE).display());
        }
        (true, None) if directory.identity.joined.is_some() => {
            println!("password   same as on the first node");
        }
        (true, None)
            if !has_password_file && data_directory::origin::FILE.exists(&directory.path) =>
        {
            println!("password   same as in the source cluster");
        }
        (true, None) => {
            println!("password   in {}", directory.file(PASSWORD_FILE).display());
        }
        (false, _) => println!("security   none: no TLS, no passwords, loopback only"),
    }
    println!("data       {}", directory.path.display());
    println!("backup     {backup}{}", if backup.enabled { "" } else { "; --archive turns it on" });
    println!("cluster    {}, node {}", status.cluster_id, status.node_id);
    println!("pid        {}", std::process::id());
    if let Some(warning) = exit::BUILD_WARNING {
        println!("warning    {warning}");
    }
    println!();
    println!("Ctrl-C stops the node; the data is kept.");
}

fn announce_sql(
    directory: &DataDirectory,
    status: &NodeStatus,
    address: &str,
    url: &str,
    authority: &Path,
) {
    let mode = match status.secure {
        true => format!("&sslmode=verify-full&sslrootcert={}", authority.display()),
        false => "&sslmode=disable".to_owned(),
    };
    println!("sql        {url}");
    println!("jdbc       jdbc:postgresql://{address}/postgres?user=admin{mode}");
    println!("psql       psql '{url}'");
    println!("shell      quorate sql --data-dir {}", directory.path.display());
}

pub fn announce_removal(directory: &DataDirectory) {
    let (node, path) = (directory.identity.node_id, directory.path.display());
    println!("node {node} has left the cluster; {path} can be removed");
}
