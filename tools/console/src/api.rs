//! The JSON routes that the front end calls. They are private to it and may change in any release.
//!
//! | route | does |
//! | --- | --- |
//! | `GET mode` | says whether a password is needed |
//! | `POST session`, `DELETE session` | signs in and out |
//! | `GET cluster` | returns each node's status, and the history of its samples |
//! | `GET views/NAME` | runs one of [`views`] |
//! | `POST signal` | cancels or terminates an SQL session |
//! | `POST sql`, `DELETE sql` | runs and cancels the SQL from the editor |
//! | `POST settle` | returns the [editor](crate::editor)'s last report, for a page that lacks it |
//! | `POST demo` | injects a fault |
//!
//! All but `GET mode` and `POST session` need `Authorization: Bearer TOKEN`, and first confirm that
//! the role may still sign in.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::extract::rejection::{JsonRejection, QueryRejection};
use axum::extract::{ConnectInfo, DefaultBodyLimit, FromRequestParts, Path, Query, State};
use axum::http::request::Parts;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use axum::{Json, Router};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::sync::{Mutex, oneshot};
use tokio::time::Instant;
use uuid::Uuid;

use crate::editor::{Admission, Mode, Run, RunId};
use crate::error::ApiError;
use crate::history::collector::{Collector, NodeReport, Point, ResourcePoint};
use crate::host::{Credentials, DemoAction, DemoState, Host, Security};
use crate::listener::Client;
use crate::session::{Session, Target};
use crate::sessions::{LoginQueue, Sessions};
use crate::sql::{Table, views};

pub const PREFIX: &str = "/console/api/";

const MAXIMUM_SQL_BYTES: usize = 1 << 20;
const MAXIMUM_BODY_BYTES: usize = 4 << 10;
/// A sign-in also has room for the longest token that the gateway accepts.
const MAXIMUM_SIGN_IN_BYTES: usize = MAXIMUM_BODY_BYTES + (16 << 10);
const EXPIRY_INTERVAL: Duration = Duration::from_secs(5);
/// While a response is pending, a space character is sent at this interval, so that idle timeouts
/// do not close the connection.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(10);

pub struct ApiState {
    pub host: Arc<dyn Host>,
    sessions: Sessions,
    pub logins: LoginQueue,
    collector: Mutex<Collector>,
}

type Shared = State<Arc<ApiState>>;
type Answer<T> = Result<Json<T>, ApiError>;

pub fn router(state: Arc<ApiState>) -> Router {
    let path = |name| format!("{PREFIX}{name}");
    let sql = post(execute).delete(cancel).layer(DefaultBodyLimit::max(MAXIMUM_SQL_BYTES));
    let session = post(sign_in).layer(DefaultBodyLimit::max(MAXIMUM_SIGN_IN_BYTES));
    Router::new()
        .route(&path("mode"), get(mode))
        .route(&path("session"), session.delete(sign_out))
        .route(&path("cluster"), get(cluster))
        .route(&path("views/{name}"), get(view))
        .route(&path("signal"), post(signal))
        .route(&path("sql"), sql)
        .route(&path("settle"), post(settle))
        .route(&path("demo"), post(demo))
        .layer(DefaultBodyLimit::max(MAXIMUM_BODY_BYTES))
        .with_state(state)
}

impl ApiState {
    pub fn new(host: Arc<dyn Host>) -> ApiState {
        let (sessions, logins) = (Sessions::default(), LoginQueue::default());
        ApiState { host, sessions, logins, collector: Mutex::default() }
    }

    pub async fn expire_sessions(&self) -> ! {
        loop {
            tokio::time::sleep(EXPIRY_INTERVAL).await;
            self.sessions.expire(Instant::now());
        }
    }

    pub fn credentials(
        &self,
        user: String,
        password: String,
        database: String,
        browser: SocketAddr,
    ) -> Result<Credentials, ApiError> {
        refuse_nul(&user)?;
        refuse_nul(&password)?;
        refuse_nul(&database)?;
        let password = (self.host.security() == Security::Secure).then_some(password);
        Ok(Credentials { user, password, database, browser })
    }

    fn target(&self, node: Option<u32>, database: String) -> Result<Target, ApiError> {
        refuse_nul(&database)?;
        let node = node.or_else(|| self.host.sql_nodes().first().copied());
        Ok(Target { node: node.ok_or_else(ApiError::no_sql)?, database })
    }

    /// Ends the user's console session if `result` says that the server no longer accepts its
    /// credentials.
    fn check<T>(&self, user: &SignedIn, result: Result<T, ApiError>) -> Result<T, ApiError> {
        let reason = match result {
            Err(ApiError::Login(refusal)) => refusal.message,
            Err(ApiError::SessionEnded(reason)) => reason,
            other => return other,
        };
        self.sessions.remove(user.token);
        Err(ApiError::SessionEnded(reason))
    }

    /// The session that a request names, which may no longer be valid.
    fn find(&self, parts: &Parts) -> Result<SignedIn, ApiError> {
        let find = || {
            let value = parts.headers.get(header::AUTHORIZATION)?.to_str().ok()?;
            let token = value.strip_prefix("Bearer ")?.parse().ok()?;
            let address = parts.extensions.get::<ConnectInfo<Client>>()?.address.ip();
            Some(SignedIn { token, session: self.sessions.get(token, address, Instant::now())? })
        };
        find().ok_or(ApiError::NoSession)
    }
}

/// Rejects text that contains a NUL character, because strings in PostgreSQL's protocol are
/// NUL-terminated.
fn refuse_nul(text: &str) -> Result<(), ApiError> {
    if text.contains('\0') {
        let message = "text must not contain NUL characters".to_owned();
        return Err(ApiError::Malformed(StatusCode::BAD_REQUEST, message));
    }
    Ok(())
}

struct SignedIn {
    token: Uuid,
    session: Arc<Session>,
}

impl FromRequestParts<Arc<ApiState>> for SignedIn {
    type Rejection = ApiError;

    async fn from_request_parts(
        parts: &mut Parts,
        state: &Arc<ApiState>,
    ) -> Result<Self, ApiError> {
        let user = state.find(parts)?;
        let confirmed = user.session.confirm().await;
        state.check(&user, confirmed).map(|()| user)
    }
}

async fn mode(State(state): Shared) -> Json<Value> {
    let is_secure = state.host.security() == Security::Secure;
    Json(json!({ "is_secure": is_secure, "is_demo": state.host.demo().is_some() }))
}

#[derive(Deserialize)]
struct SignInRequest {
    user: String,
    #[serde(default)]
    password: String,
    database: String,
}

async fn sign_in(
    State(state): Shared,
    ConnectInfo(client): ConnectInfo<Client>,
    request: Result<Json<SignInRequest>, JsonRejection>,
) -> Answer<Value> {
    let SignInRequest { user, password, database } = request?.0;
    let (security, browser) = (state.host.security(), client.address);
    let credentials = state.credentials(user, password, database, browser)?;
    let mut session = Session::new(state.host.clone(), credentials);
    // With `--insecure` there is no password to check. Skip the SQL login if no node serves SQL, so
    // that the status pages still work.
    if security == Security::Secure || !state.host.sql_nodes().is_empty() {
        state.logins.run(browser.ip(), session.sign_in()).await?;
    }
    let is_superuser = session.is_superuser();
    let token = state.sessions.insert(session, Instant::now());
    Ok(Json(json!({ "token": token, "is_superuser": is_superuser })))
}

/// Works also while the role cannot be confirmed.
async fn sign_out(State(state): Shared, parts: Parts) -> Answer<()> {
    state.sessions.remove(state.find(&parts)?.token);
    Ok(Json(()))
}

#[derive(Deserialize)]
struct ClusterQuery {
    /// How many seconds of metrics history to return.
    seconds: Option<u64>,
}

#[derive(Serialize)]
struct ClusterDocument<'a> {
    reports: &'a [NodeReport],
    points: Vec<Point>,
    resources: Vec<ResourcePoint>,
    sql_nodes: Vec<u32>,
    demo: Option<DemoState>,
}

async fn cluster(
    State(state): Shared,
    _: SignedIn,
    query: Result<Query<ClusterQuery>, QueryRejection>,
) -> Result<Response, ApiError> {
    let seconds = query?.seconds;
    let mut collector = state.collector.lock().await;
    collector.refresh(&*state.host).await;
    let document = ClusterDocument {
        reports: collector.reports(),
        points: seconds.map_or_else(Vec::new, |seconds| collector.points(seconds)),
        resources: seconds.map_or_else(Vec::new, |seconds| collector.resources(seconds)),
        sql_nodes: state.host.sql_nodes(),
        demo: state.host.demo().map(|demo| demo.state()),
    };
    Ok(Json(document).into_response())
}

#[derive(Deserialize)]
struct ViewQuery {
    node: Option<u32>,
    database: String,
    /// This field and the next three are the parameters of the view's query, if present.
    relation: Option<u32>,
    only_node: Option<u32>,
    only_database: Option<String>,
    order: Option<String>,
}

async fn view(
    State(state): Shared,
    user: SignedIn,
    Path(name): Path<String>,
    query: Result<Query<ViewQuery>, QueryRejection>,
) -> Answer<Table> {
    let sql = views::find(&name).ok_or(ApiError::NotFound)?;
    let ViewQuery { node, database, relation, only_node, only_database, order } = query?.0;
    let numbers = relation.iter().chain(&only_node).map(u32::to_string);
    let parameters: Vec<String> = numbers.chain(only_database).chain(order).collect();
    parameters.iter().try_for_each(|text| refuse_nul(text))?;
    let table = user.session.query(&state.target(node, database)?, sql, &parameters).await;
    state.check(&user, table).map(Json)
}

#[derive(Deserialize)]
#[serde(rename_all = "snake_case")]
enum Signal {
    Cancel,
    Terminate,
}

#[derive(Deserialize)]
struct SignalRequest {
    node: Option<u32>,
    database: String,
    pid: i32,
    signal: Signal,
}

async fn signal(
    State(state): Shared,
    user: SignedIn,
    request: Result<Json<SignalRequest>, JsonRejection>,
) -> Answer<Table> {
    let SignalRequest { node, database, pid, signal } = request?.0;
    let sql = match signal {
        Signal::Cancel => views::CANCEL,
        Signal::Terminate => views::TERMINATE,
    };
    let table = user.session.query(&state.target(node, database)?, sql, &[pid.to_string()]).await;
    state.check(&user, table).map(Json)
}

#[derive(Deserialize)]
struct ExecuteRequest {
    run: RunId,
    node: Option<u32>,
    database: String,
    sql: String,
    #[serde(default)]
    mode: Mode,
}

async fn execute(
    State(state): Shared,
    user: SignedIn,
    request: Result<Json<ExecuteRequest>, JsonRejection>,
) -> Result<Response, ApiError> {
    let ExecuteRequest { run: id, node, database, sql, mode } = request?.0;
    refuse_nul(&sql)?;
    let run = Run { id, target: state.target(node, database)?, sql, mode };
    if let Admission::Repeated = user.session.editor.admit(id)? {
        return Ok(last_report(user));
    }
    let (mut sender, receiver) = oneshot::channel();
    // Run the statement in its own task. If the browser disconnects, the task keeps running, cancels
    // the statement and stores its report.
    tokio::spawn(async move {
        let report = user.session.editor.execute(&user.session.login, run, sender.closed()).await;
        let _ = sender.send(state.check(&user, report));
    });
    Ok(slow_response(receiver))
}

async fn settle(
    user: SignedIn,
    id: Result<Json<RunId>, JsonRejection>,
) -> Result<Response, ApiError> {
    user.session.editor.settle(id?.0);
    Ok(last_report(user))
}

fn last_report(user: SignedIn) -> Response {
    let (mut sender, receiver) = oneshot::channel();
    tokio::spawn(async move {
        let report = tokio::select! {
            report = user.session.editor.last_report() => report,
            () = sender.closed() => return,
        };
        let _ = sender.send(Ok(report));
    });
    slow_response(receiver)
}

async fn cancel(user: SignedIn) -> Json<()> {
    user.session.editor.cancel();
    Json(())
}

async fn demo(
    State(state): Shared,
    user: SignedIn,
    action: Result<Json<DemoAction>, JsonRejection>,
) -> Result<Response, ApiError> {
    state.host.demo().ok_or(ApiError::NotFound)?;
    if !user.session.is_superuser() {
        return Err(ApiError::Forbidden("only a superuser can control the demo"));
    }
    let (action, (sender, receiver)) = (action?.0, oneshot::channel());
    // The action runs to completion even if the browser disconnects.
    tokio::spawn(async move {
        let Some(demo) = state.host.demo() else { return };
        let done = demo.act(action).await.map(|message| json!({ "message": message }));
        let _ = sender.send(done.map_err(ApiError::Conflict));
    });
    Ok(slow_response(receiver))
}

/// Sends status 200 immediately. The body follows when it is ready: `{"ok": ...}` or `{"error":
/// ...}`.
fn slow_response<T>(receiver: oneshot::Receiver<Result<T, ApiError>>) -> Response
where
    T: Serialize + Send + 'static,
{
    #[derive(Serialize)]
    struct Success<T> {
        ok: T,
    }
    let chunks = futures::stream::unfold(Some(receiver), |receiver| async {
        let mut receiver = receiver?;
        let Ok(received) = tokio::time::timeout(KEEPALIVE_INTERVAL, &mut receiver).await else {
            return Some((Ok(b" ".to_vec()), Some(receiver)));
        };
        let body = match received {
            Ok(Ok(ok)) => serde_json::to_vec(&Success { ok }),
            Ok(Err(error)) => serde_json::to_vec(&error),
            Err(_) => serde_json::to_vec(&ApiError::Unavailable("the request failed".to_owned())),
        };
        Some((body, None))
    });
    ([(header::CONTENT_TYPE, "application/json")], Body::from_stream(chunks)).into_response()
}
