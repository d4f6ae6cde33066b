// Calls to the console's routes, and the session that they need.

/** @import { Mode, Row, RunId, RunMode, RunReport, ServerMessage, Snapshot, Table } from "./types.js" */

/** @typedef {{ token: string, user: string, database: string, is_superuser: boolean }} Session */
/** @typedef {{ node?: number, database?: string }} Target */
/** @typedef {{ relation?: string, only_node?: number, only_database?: string, order?: string }} Filter */

// Unlike a cookie, session storage is private to this port and is never sent by the browser itself.
const STORAGE_KEY = "quorate.session";
const END_REASON_KEY = "quorate.end-reason";
export const EDITOR_KEY = "quorate.editor";
export const DATABASE_KEY = "quorate.database";
const SNAPSHOT_TIMEOUT_MS = 8000;

export class ApiError extends Error {
  /** @param {ServerMessage} fields */
  constructor(fields) {
    super(fields.message);
    this.fields = fields;
  }
}

/** The request may or may not have reached the node. */
export class NoAnswer extends ApiError {}

/**
 * @param {unknown} error
 * @returns {ServerMessage}
 */
export function describe(error) {
  return error instanceof ApiError ? error.fields : { message: String(error) };
}

/** @returns {Session | null} */
export function session() {
  return JSON.parse(sessionStorage.getItem(STORAGE_KEY) ?? "null");
}

/**
 * @param {string} method
 * @param {string} path
 * @param {unknown} [body]
 * @param {AbortSignal} [signal]
 */
async function call(method, path, body, signal) {
  const token = session()?.token;
  const headers = { "Content-Type": "application/json", ...(token && { Authorization: `Bearer ${token}` }) };
  let answer;
  try {
    const response = await fetch(`/console/api/${path}`, { method, headers, body: JSON.stringify(body), signal });
    answer = await response.json();
  } catch {
    throw new NoAnswer({ message: `No answer from ${location.host}.` });
  }
  if (answer?.has_session_ended && token && token === session()?.token) {
    sessionStorage.setItem(END_REASON_KEY, answer.error.message);
    // Reloading stops all polling and removes the role's data from the page.
    sessionStorage.removeItem(STORAGE_KEY);
    location.reload();
  }
  if (answer?.error) throw new ApiError(answer.error);
  return answer;
}

/** Why the server ended the last session, if it did. */
export function endReason() {
  return sessionStorage.getItem(END_REASON_KEY);
}

/** @returns {Promise<Mode>} */
export function getMode() {
  return call("GET", "mode");
}

/**
 * @param {string} user
 * @param {string} password
 * @param {string} database
 */
export async function signIn(user, password, database) {
  const answer = await call("POST", "session", { user, password, database });
  sessionStorage.removeItem(END_REASON_KEY);
  sessionStorage.setItem(STORAGE_KEY, JSON.stringify({ ...answer, user, database }));
}

export async function signOut() {
  try {
    await call("DELETE", "session");
  } finally {
    [STORAGE_KEY, EDITOR_KEY, DATABASE_KEY].forEach((key) => sessionStorage.removeItem(key));
  }
}

/**
 * @param {number} [seconds] the length of the history
 * @returns {Promise<Snapshot>}
 */
export function snapshot(seconds) {
  const path = seconds ? `cluster?seconds=${seconds}` : "cluster";
  return call("GET", path, undefined, AbortSignal.timeout(SNAPSHOT_TIMEOUT_MS));
}

/** @param {Target} target */
function resolve({ node, database }) {
  return { ...(node !== undefined && { node }), database: database ?? session()?.database ?? "" };
}

/**
 * @param {string} name
 * @param {Target} target
 * @param {Filter} [filter]
 * @returns {Promise<{ rows: Row[], omitted: number }>}
 */
export async function view(name, target, filter) {
  const parameters = Object.entries({ ...resolve(target), ...filter });
  const query = new URLSearchParams(parameters.map(([key, value]) => [key, String(value)]));
  /** @type {Table} */
  const table = await call("GET", `views/${name}?${query}`);
  const rows = table.rows.map((row) => Object.fromEntries(table.columns.map((column, at) => [column.name, row[at]])));
  return { rows, omitted: table.omitted_rows };
}

/**
 * @param {"cancel" | "terminate"} signal
 * @param {number} pid
 * @param {Target} target
 * @returns {Promise<boolean>} whether the session was found
 */
export async function signalSession(signal, pid, target) {
  /** @type {Table} */
  const table = await call("POST", "signal", { ...resolve(target), signal, pid });
  return table.rows[0]?.[0] === "t";
}

/**
 * @param {RunId} run
 * @param {string} sql
 * @param {RunMode} mode
 * @param {Target} target
 * @returns {Promise<RunReport>}
 */
export async function execute(run, sql, mode, target) {
  return (await call("POST", "sql", { ...resolve(target), run, sql, mode })).ok;
}

/**
 * The editor's last report. If `run` has not started yet, it never will.
 * @param {RunId} run
 * @returns {Promise<RunReport>}
 */
export async function settle(run) {
  return (await call("POST", "settle", run)).ok;
}

export function cancel() {
  return call("DELETE", "sql");
}

/**
 * @param {object} action
 * @returns {Promise<string>} what was done
 */
export async function controlDemo(action) {
  return (await call("POST", "demo", action)).ok.message;
}
