//! `quorate token`: issues login tokens without an identity provider, and rotates their key.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use exit::{Code, Exit, println};
use tokens::{KEY_SET_FILE, SigningKey, default_audience};
use units::time_between;

use crate::http_client;
use crate::node_options::NodeOptions;

/// Options of `quorate token`.
#[derive(Debug, Args)]
pub struct TokenOptions {
    /// The token's subject: a role, or a name that an identity map maps to roles.
    #[arg(required_unless_present_any = ["new_key", "prepare_key", "forget_old_keys"], value_name = "ROLE")]
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    subject: Option<String>,
    /// How long the token can be used to log in; at most 7d.
    #[arg(long, default_value = "15m", value_parser = time_between("1s", "7d"), value_name = "TIME")]
    valid: Duration,
    /// The token's audience [default: urn:quorate:GLOBAL_ID of the node].
    #[arg(long, env = "QUORATE_TOKEN_AUDIENCE", value_name = "TEXT")]
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    audience: Option<String>,
    /// Directory with the private key, token.key, and the public keys, jwks.json.
    #[arg(long, env = "QUORATE_TOKEN_DIR", default_value = "quorate-tokens", value_name = "DIR")]
    token_dir: PathBuf,
    /// Add the next key to jwks.json without signing with it, so that nodes can get it first.
    #[arg(long, conflicts_with_all = ["subject", "new_key", "forget_old_keys"])]
    prepare_key: bool,
    /// Sign with the prepared key, or else with a new one. The tokens of earlier keys stay valid.
    #[arg(long, conflicts_with = "subject")]
    new_key: bool,
    /// Remove all keys but the one that signs from jwks.json, which revokes their tokens.
    #[arg(long, conflicts_with = "subject")]
    forget_old_keys: bool,
    #[command(flatten)]
    node: NodeOptions,
}

pub async fn run(options: TokenOptions) -> Result<(), Exit> {
    let folder = &options.token_dir;
    let key_set = folder.join(KEY_SET_FILE);
    let key_set = std::path::absolute(&key_set).unwrap_or(key_set);
    let key_set = key_set.display();
    if options.prepare_key {
        let id = SigningKey::prepare(folder)?.id();
        println!("Key {id} is prepared. Copy {key_set} to every node, then run --new-key.");
        return Ok(());
    }
    if options.forget_old_keys {
        // Whoever has the old key may have the prepared one too.
        SigningKey::discard_prepared(folder)?;
    }
    let key = if options.new_key { SigningKey::create(folder) } else { SigningKey::read(folder) }?;
    if options.forget_old_keys {
        key.forget_others(folder)?;
    }
    let Some(subject) = &options.subject else {
        let id = key.id();
        println!("Tokens are signed with key {id}. Every node needs {key_set}.");
        return Ok(());
    };
    let audience = match options.audience {
        Some(audience) => audience,
        None => default_audience(&global_id(&options.node).await?),
    };
    println!("{}", key.issue(subject, &audience, options.valid));
    Ok(())
}

async fn global_id(node: &NodeOptions) -> Result<String, Exit> {
    let client = node.client().map_err(|exit| {
        Exit::new(exit.code, format!("{}; or give the token's --audience", exit.message))
    })?;
    let text = http_client::get(client, topology::PATH).await?.text().await?;
    match serde_json::from_str::<topology::Topology>(&text) {
        Ok(topology) => Ok(topology.global_id),
        Err(_) => Err(Exit::new(Code::NotReady, "the node does not know its global id yet")),
    }
}
