//! `quorate blue-green create`: starts the nodes of the new (green) cluster on this host, and waits
//! until they have caught up with the old (blue) cluster.

use std::ffi::OsString;
use std::net::{SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::time::Duration;

use admin::rollout::{agent, progress};
use clap::Args;
use data_directory::PASSWORD_FILE;
use exit::{Code, Exit, from_io};
use replication::Outcome;
use rollout::agent::process::{self, Launch, Spawned};
use rollout::observation::Binary;
use rollout::options::{Options, flag_value};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;
use topology::{ClusterRole, Topology};

use crate::files::{self, Provision};
use crate::guardrails::{Direction, Limits};
use crate::local::{LocalNode, is_of_store};
use crate::survey::{self, Survey};
use crate::{Deployment, ReadOptions, Report, sibling, switch};

const POLL: Duration = Duration::from_millis(100);
const KEY_COMMAND: &str = "QUORATE_ARCHIVE_KEY_COMMAND";
const CAUGHT_UP: Limits = Limits { lag: Duration::from_secs(5), transaction_age: Duration::MAX };

#[derive(Debug, Args)]
pub struct CreateOptions {
    /// The binary for green, the new standby cluster.
    #[arg(long, value_name = "FILE")]
    pub binary: PathBuf,
    #[command(flatten)]
    pub green: GreenOptions,
}

#[derive(Clone, Debug, Args)]
pub struct GreenOptions {
    #[command(flatten)]
    pub deployment: Deployment,
    /// Number of green's nodes [default: as many as blue has].
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=64))]
    nodes: Option<u16>,
    /// Green's SQL addresses, one per node [default: free loopback ports].
    #[arg(long, value_delimiter = ',', value_name = "HOST:PORT,...")]
    sql_addr: Vec<SocketAddr>,
    /// Green's HTTP addresses, one per node [default: free loopback ports].
    #[arg(long, value_delimiter = ',', value_name = "HOST:PORT,...")]
    http_addr: Vec<SocketAddr>,
    /// Green's node addresses, one per node [default: free loopback ports].
    #[arg(long, value_delimiter = ',', value_name = "HOST:PORT,...")]
    node_addr: Vec<SocketAddr>,
    /// Directory with blue's ca.key, to issue green's certificates [default: blue's --ca-dir, or the
    /// directory of its certificates, or its parent].
    #[arg(long, value_name = "DIR")]
    ca_dir: Option<PathBuf>,
    /// How long to wait for green to catch up; it continues after a timeout.
    #[arg(long, default_value = "1h", value_parser = units::parse_duration, value_name = "TIME")]
    timeout: Duration,
    /// Check everything and print green's command lines, but start nothing.
    #[arg(long)]
    pub dry_run: bool,
    /// Further options of `quorate start` for green's nodes. They override those taken from blue.
    #[arg(last = true, value_name = "START_OPTIONS")]
    pub start_options: Vec<OsString>,
}

/// The contents of `GREEN_DIR.json`, which `quorate blue-green create` writes. If the command is
/// repeated, this record lets it reuse the same addresses, and refuse a data directory that it did
/// not create.
#[derive(Default, Serialize, Deserialize)]
struct Record {
    blue: String,
    /// The SQL, HTTP and node-to-node addresses of each green node.
    addresses: Vec<[SocketAddr; 3]>,
    #[serde(default)]
    archive: Option<archive::Location>,
}

struct GreenNode {
    id: u32,
    data_dir: PathBuf,
    addresses: [SocketAddr; 3],
    launch: Launch,
    provision: Provision,
}

pub async fn run(binary: &Path, options: &GreenOptions, read: ReadOptions) -> Result<Report, Exit> {
    let (deployment, agent) = (&options.deployment, agent());
    let (blue_dir, green_dir) = (deployment.blue_dir(), sibling(&deployment.green_dir(), ""));
    let blue = survey::running("blue", &blue_dir)?;
    let identity = agent.observe(&blue_dir).await.map_err(Exit::failure)?.identity;
    let (binary, release) = agent.inspect(binary).await.map_err(Exit::failure)?;
    if let Some(reason) = release.incompatibility(&identity) {
        return Err(Exit::failure(reason));
    }
    let topology: Topology = survey::fetch(&blue.http_addr, topology::PATH).await?;
    let own = topology.own_cluster().filter(|own| own.role == ClusterRole::Primary);
    let own = own.ok_or_else(|| Exit::failure("blue is not the primary"))?;
    let mut record = record(options, &green_dir, own)?;
    let of_blue = super::options::of_cluster(own).await.map_err(|reason| {
        Exit::new(Code::NotReady, format!("could not read blue's options: {reason}"))
    })?;
    let local = LocalNode::find(&blue_dir, &blue).await?;
    let authority = blue.secure.then(|| files::authority_folder(&local, options.ca_dir.as_deref()));
    let authority = authority.transpose()?;
    let beside = || crate::backup::archive_beside(local.backup.archive.as_ref()?);
    record.archive = record.archive.take().or_else(beside);
    let nodes = green_nodes(options, &green_dir, &record, own, &local, &of_blue, read)?;
    for node in nodes.iter().filter(|node| data_directory::running(&node.data_dir).is_some()) {
        let found = agent.observe(&node.data_dir).await.map_err(Exit::failure)?.process;
        if let Some(other) = found.filter(|process| process.binary.sha256 != binary.sha256) {
            return Err(Exit::failure(format!(
                "{} runs {}",
                node.data_dir.display(),
                other.binary
            )));
        }
    }
    if nodes.iter().any(|node| node.launch.variable(KEY_COMMAND).is_some()) {
        progress(&format!("green's nodes get blue's key command in {KEY_COMMAND}"));
    }
    let has_archive = flag_value(&nodes[0].launch.arguments, "archive").is_some();
    if local.backup.enabled && record.archive.is_none() && !has_archive {
        progress(
            "warning: there is no place for green's archive beside blue's; add -- --archive URL",
        );
    }
    if options.dry_run {
        nodes.iter().for_each(|node| progress(&node.command_line(&binary)));
        return Ok(Report::new(Outcome::DryRun, "dry run: nothing was started"));
    }
    exit::files::write_json(&sibling(&green_dir, ".json"), &record)?;
    let (begun, timeout) = (Instant::now(), options.timeout);
    let mut waiter = Waiter { begun, timeout, spawned: Vec::new(), shown: None };
    // A node can join only after the first has copied blue's rows, so each is ready before the next
    // starts. But if others have joined in an earlier `create`, the first needs them for a quorum.
    let has_formed = nodes[1..].iter().any(|other| other.data_dir.join("quorate.json").exists());
    for node in &nodes {
        if process::lock_holder(&node.data_dir).is_none() {
            node.prepare(&local, authority.as_deref())?;
            progress(&format!("starting {}", node.command_line(&binary)));
            let spawned = node.launch.spawn(&binary.path).map_err(Exit::failure)?;
            waiter.spawned.push((node.id, spawned));
        }
        if !has_formed {
            waiter.until_ready(node).await?;
        }
    }
    for node in &nodes {
        waiter.until_ready(node).await?;
    }
    let survey = catch_up(deployment, &green_dir, &mut waiter).await?;
    if blue.secure {
        nodes.iter().try_for_each(|node| node.copy_password(&blue_dir))?;
    }
    let outcome = if waiter.spawned.is_empty() { Outcome::Unchanged } else { Outcome::Done };
    Ok(Report::new(outcome, format!("green runs {binary} and has caught up")).with(&survey))
}

async fn catch_up(
    deployment: &Deployment,
    green_dir: &Path,
    waiter: &mut Waiter,
) -> Result<Survey, Exit> {
    loop {
        let attempt = async {
            let green = survey::running("green", green_dir)?;
            Ok::<_, Exit>((Survey::take(deployment, &green).await?, green))
        };
        let reason = match attempt.await {
            Ok((survey, green)) => match survey.violations(Direction::Switch, CAUGHT_UP).pop() {
                Some(violation) => violation,
                None => return switch::hold(&survey, &green).await.map(|()| survey),
            },
            Err(exit) => exit.message,
        };
        waiter.pause(reason).await?;
    }
}

fn record(
    options: &GreenOptions,
    green_dir: &Path,
    blue: &topology::Cluster,
) -> Result<Record, Exit> {
    let known: Option<Record> = exit::files::read_json(&sibling(green_dir, ".json"))?;
    let Record { addresses: known, archive, .. } =
        known.filter(|known| known.blue == blue.id).unwrap_or_default();
    // A new green cannot continue the archive of a deleted one.
    let archive = archive.filter(|_| green_dir.join("quorate.json").exists());
    let given = [&options.sql_addr, &options.http_addr, &options.node_addr];
    let counts = given.iter().map(|list| list.len()).chain([known.len(), blue.nodes.len()]);
    let count = options
        .nodes
        .map(usize::from)
        .into_iter()
        .chain(counts)
        .find(|count| *count > 0)
        .unwrap_or(1);
    if given.iter().any(|list| ![0, count].contains(&list.len())) {
        return Err(Exit::new(
            Code::Usage,
            format!("green has {count} nodes; give as many addresses"),
        ));
    }
    for path in (known.len()..count).map(|index| node_dir(green_dir, index)) {
        if std::fs::read_dir(&path).map_or(path.exists(), |mut entries| entries.next().is_some()) {
            return Err(Exit::failure(format!(
                "{} is not empty; choose another --green-dir",
                path.display()
            )));
        }
    }
    let is_local = |node: &topology::Node| {
        node.node_addr.parse().is_ok_and(|own: SocketAddr| own.ip().is_loopback())
    };
    // Free ports are found by binding listeners. The listeners stay open in `held` until all ports
    // are chosen, so that no port is chosen twice.
    let (mut addresses, mut held) = (Vec::new(), Vec::new());
    for index in 0..count {
        let mut address = |kind: usize| {
            if let Some(address) = given[kind].get(index).or(known.get(index).map(|own| &own[kind]))
            {
                return Ok(*address);
            }
            if !blue.nodes.iter().all(is_local) {
                let message =
                    "blue is not on loopback; pass --sql-addr, --http-addr and --node-addr";
                return Err(Exit::new(Code::Usage, message));
            }
            let bound =
                TcpListener::bind("127.0.0.1:0").and_then(|one| Ok((one.local_addr()?, one)));
            let (address, listener) =
                bound.map_err(|error| Exit::failure(format!("no free port: {error}")))?;
            held.push(listener);
            Ok(address)
        };
        addresses.push([address(0)?, address(1)?, address(2)?]);
    }
    Ok(Record { blue: blue.id.clone(), addresses, archive })
}

fn node_dir(green_dir: &Path, index: usize) -> PathBuf {
    if index == 0 { green_dir.to_owned() } else { sibling(green_dir, &format!("-{}", index + 1)) }
}

fn green_nodes(
    options: &GreenOptions,
    green_dir: &Path,
    record: &Record,
    blue: &topology::Cluster,
    local: &LocalNode,
    of_blue: &[Options],
    read: ReadOptions,
) -> Result<Vec<GreenNode>, Exit> {
    let sources = blue.nodes.iter().filter(|node| node.sql_addr.is_some());
    let sources: Vec<&str> = sources.map(|node| node.node_addr.as_str()).collect();
    let directory =
        std::env::current_dir().map_err(|error| from_io(Path::new("."), "find", &error))?;
    let explicit = Launch {
        arguments: options.start_options.clone(),
        environment: admin::rollout::environment_for_new_nodes(),
        directory,
        log: PathBuf::new(),
    };
    // Find the options that the user has set explicitly for the new (green) cluster. Do not copy
    // these options from the old (blue) cluster: copied options are passed as flags, and would
    // override green's configuration file.
    let of_green = read(&explicit).map_err(|reason| Exit::new(Code::Usage, reason))?;
    let is_given = |name: &str| {
        let mut flags = options.start_options.iter();
        flags.any(|one| one.to_string_lossy().split('=').next() == Some(name))
            || of_green.get(name.trim_start_matches('-')).is_some_and(|one| one.is_set)
    };
    let node = |(index, addresses): (usize, &[SocketAddr; 3])| -> Result<GreenNode, Exit> {
        let data_dir = node_dir(green_dir, index);
        let mut arguments: Vec<OsString> =
            vec!["start".into(), "--data-dir".into(), (&data_dir).into()];
        let peer = of_blue.iter().cycle().nth(index).unwrap_or(&local.options);
        let has_own_certificates = is_given("--certs-dir") || is_given("--ca-dir");
        let provision = Provision::new(local, peer, &data_dir, has_own_certificates)?;
        let has_own_key = is_given("--archive-key-file") || is_given("--archive-key-command");
        let mut add = |name: &str, value: OsString| {
            arguments.extend([name.into(), value].into_iter().filter(|_| !is_given(name)));
        };
        for (name, address) in ["--sql-addr", "--http-addr", "--node-addr"].iter().zip(addresses) {
            add(name, address.to_string().into());
        }
        match index {
            0 => add("--standby-of", sources.join(",").into()),
            _ => add("--join", record.addresses[0][2].to_string().into()),
        }
        add("--finalize-after", "never".into());
        if let Some(peer) =
            blue.nodes.get(index).filter(|peer| !peer.region.is_empty() && !peer.zone.is_empty())
        {
            add("--locality", format!("region={},zone={}", peer.region, peer.zone).into());
        }
        record.archive.iter().for_each(|archive| add("--archive", archive.to_string().into()));
        for (name, value) in &provision.options {
            if !(has_own_key && *name == "--archive-key-file") {
                add(name, value.clone());
            }
        }
        for (name, option) in &rollout::options::in_current_form(peer) {
            if let Some(value) = option.value.as_ref().filter(|_| option.is_set)
                && of_green.contains_key(name)
                && rollout::options::is_copied(name)
                && !provision
                    .options
                    .iter()
                    .any(|(own, text)| own[2..] == **name && *text == **value)
            {
                add(&format!("--{name}"), value.into());
            }
        }
        arguments.extend(
            (!local.sources.is_secure && !is_given("--insecure")).then(|| "--insecure".into()),
        );
        arguments.extend(options.start_options.iter().cloned());
        let mut launch = Launch { arguments, log: sibling(&data_dir, ".log"), ..explicit.clone() };
        let key_command = provision.key_command.clone().filter(|_| !has_own_key);
        launch.environment.extend(key_command.map(|command| (KEY_COMMAND.into(), command.into())));
        if !launch.environment.iter().any(|(name, _)| is_of_store(name)) {
            launch.environment.extend(local.store_environment.iter().cloned());
        }
        Ok(GreenNode { id: index as u32 + 1, data_dir, addresses: *addresses, launch, provision })
    };
    record.addresses.iter().enumerate().map(node).collect()
}

impl GreenNode {
    fn command_line(&self, binary: &Binary) -> String {
        let words = std::iter::once(binary.path.as_os_str())
            .chain(self.launch.arguments.iter().map(OsString::as_os_str));
        let quote = |word: &std::ffi::OsStr| match word.to_string_lossy() {
            word if word
                .chars()
                .all(|one| one.is_ascii_alphanumeric() || "-_./:,=".contains(one)) =>
            {
                word.into_owned()
            }
            word => format!("'{}'", word.replace('\'', "'\\''")),
        };
        words.map(quote).collect::<Vec<_>>().join(" ")
    }

    /// Gives this node blue's files, and a certificate unless it issues its own. `authority` is `None`
    /// with `--insecure`.
    fn prepare(&self, blue: &LocalNode, authority: Option<&Path>) -> Result<(), Exit> {
        self.provision.write()?;
        let given = |option| flag_value(&self.launch.arguments, option);
        let Some(authority) = authority.filter(|_| given("ca-dir").is_none()) else {
            return Ok(());
        };
        let mut hosts = vec![self.addresses[0].ip().to_string()];
        for list in ["advertise-host", "cert-hosts"].into_iter().filter_map(given) {
            hosts.extend(list.split(',').map(str::to_owned));
        }
        files::issue(blue, authority, &self.data_dir, self.id, hosts)
    }

    /// Copies the admin password file from the old (blue) cluster to this new (green) node, so that
    /// `quorate sql --data-dir` can log in there. Call this only after the node's first start,
    /// because a node refuses a new data directory that already contains the file.
    fn copy_password(&self, blue_dir: &Path) -> Result<(), Exit> {
        let (from, to) = (blue_dir.join(PASSWORD_FILE), self.data_dir.join(PASSWORD_FILE));
        if !from.exists() || to.exists() {
            return Ok(());
        }
        let password = std::fs::read(&from).map_err(|error| from_io(&from, "read", &error))?;
        exit::files::write_private(&to, &password)
    }

    async fn is_ready(&self) -> bool {
        let Some(running) = data_directory::running(&self.data_dir) else { return false };
        admin::status::fetch(&running.http_addr).await.is_ok_and(|status| status.state == "ready")
    }
}

/// Paces the polling of the new (green) cluster while it starts. A pause fails once the timeout has
/// expired, or if a node that this command started has exited.
struct Waiter {
    begun: Instant,
    timeout: Duration,
    spawned: Vec<(u32, Spawned)>,
    shown: Option<(String, Instant)>,
}

impl Waiter {
    async fn until_ready(&mut self, node: &GreenNode) -> Result<(), Exit> {
        while !node.is_ready().await {
            self.pause(format!("node {} of green is copying rows", node.id)).await?;
        }
        Ok(())
    }

    async fn pause(&mut self, reason: String) -> Result<(), Exit> {
        if let Some((id, log)) = self.spawned.iter().find_map(|(id, one)| Some((id, one.exit()?))) {
            return Err(Exit::failure(format!("node {id} of green exited: {log}")));
        }
        if self.begun.elapsed() > self.timeout {
            let message =
                format!("{reason}; green keeps running, so repeat the command to keep waiting");
            return Err(Exit::new(Code::NotReady, message));
        }
        // Limit how often `reason` is printed. It may include the replication lag, and then it
        // changes with every poll.
        if self.shown.as_ref().is_none_or(|(last, at)| *last != reason && at.elapsed() > POLL * 10)
        {
            progress(&format!("waiting: {reason}"));
            self.shown = Some((reason, Instant::now()));
        }
        tokio::time::sleep(POLL).await;
        Ok(())
    }
}
