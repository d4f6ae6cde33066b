// Applies transactions exactly once, through conflicts, lost connections and switchovers.
// node-postgres has no multi-host URLs, so this keeps one pool for each host.
'use strict';

const { setTimeout: sleep } = require('node:timers/promises');
const pg = require('pg');

// The setting is 'open' in this transaction, 'committed' after its commit, and empty after its rollback.
const STATE = 'quorate_client.transaction';
const BEGIN = `BEGIN; SET ${STATE} = 'committed'; SET LOCAL ${STATE} = 'open'`;
// Only the primary gives an id, so even a body that only reads never succeeds on a standby.
// The id exceeds 2^53, so it stays a string. The timeout ends a session whose COMMIT never arrives.
const BEFORE_COMMIT = `SELECT pg_current_xact_id()::text AS id, current_setting('${STATE}') AS state,
  set_config('${STATE}', '', false), set_config('idle_in_transaction_session_timeout', '5s', true)`;
const CONFLICTS = ['40001', '40P01'];
const OVERLOAD = ['53000', '53300'];
const WRONG_NODE = ['08000', '08006', '08007', '25006', '25P03', '53300', '57P01', '57P02', '57P03', '57P05'];
// A JSON Web Token has three parts. It begins with the base64 of {", or at least ends with a signature.
const TOKEN = /^(\s*eyJ[^.]*\.[^.]*\.[^.]*|[^.]*\.[^.]*\.[^.]{86,})$/;

/** @typedef {(text: string, values?: unknown[]) => Promise<pg.QueryResult>} Query */

/** The transaction may have committed. Ask `committed(transactionId)` again before repeating it. */
class OutcomeUnknownError extends Error {
  /** @param {string} transactionId @param {unknown} cause */
  constructor(transactionId, cause) {
    super(`the outcome of transaction ${transactionId} is unknown`, { cause });
    this.transactionId = transactionId;
  }
}

/** The body may have committed a part of its work, so it is not run again. */
class TransactionEndedError extends Error {
  /** @param {unknown} [cause] */
  constructor(cause) {
    super("the transaction's body ran COMMIT, ROLLBACK or RESET ALL", { cause });
  }
}

/** The connection failed, or the node cannot take writes. */
class NodeError extends Error {}

/** @param {unknown} error */
const sqlstate = (error) => (error instanceof pg.DatabaseError && error.code) || '';

/**
 * Whether a body that has failed with this error had ended its transaction. Leaves an empty transaction open.
 * @param {Query} query
 * @param {unknown} error
 */
async function hasEnded(query, error) {
  // A silent node would block the check too.
  if (error instanceof NodeError && !sqlstate(error.cause)) return false;
  try {
    const results = [await query(`ROLLBACK AND CHAIN; SHOW ${STATE}`)].flat();
    return results[1].rows[0][STATE] === 'committed';
  } catch (refusal) {
    return sqlstate(refusal) === '25P01';
  }
}

/**
 * Any server that gets a token can log in with it.
 * @param {pg.PoolConfig} host
 */
function checkTokenProtection(host) {
  // A client combines the options with the connection string and the environment.
  const { password, ssl } = /** @type {pg.ClientConfig} */ (new pg.Client(host));
  if (typeof password !== 'function' && !TOKEN.test(password ?? '')) return;
  const options = typeof ssl === 'object' ? ssl : {};
  // A connection string sets this function only to skip the host name.
  const skipsHostName = host.connectionString && options.checkServerIdentity;
  if (!ssl || options.rejectUnauthorized === false || skipsHostName) {
    throw new TypeError('a token or password callback needs verified TLS; give ssl: { ca }');
  }
}

class Transactions {
  #pools;
  #current;
  #timeoutMs;

  /**
   * @param {pg.PoolConfig[]} hosts One for each node of every cluster. Their `query_timeout` must exceed the
   *   slowest statement; it is how long a silent node blocks a transaction.
   */
  constructor(hosts, timeoutMs = 60_000) {
    hosts.forEach(checkTokenProtection);
    const defaults = { connectionTimeoutMillis: 5_000, query_timeout: 30_000, keepAlive: true };
    // Without listeners, the loss of a connection between two queries would end the process.
    this.#pools = hosts.map((host) =>
      new pg.Pool({ ...defaults, ...host })
        .on('error', () => {})
        .on('connect', (client) => client.on('error', () => {})),
    );
    this.#current = Math.floor(Math.random() * hosts.length);
    this.#timeoutMs = timeoutMs;
  }

  /**
   * The body may run several times, so it must have no effects outside the database.
   * After any error but OutcomeUnknownError and TransactionEndedError, nothing was committed.
   * @template T
   * @param {(query: Query) => Promise<T>} body
   * @returns {Promise<T>}
   */
  async run(body) {
    const deadline = performance.now() + this.#timeoutMs;
    for (let attempt = 1; ; attempt++) {
      /** @type {{ result: T, id: string } | undefined} */
      let prepared;
      try {
        return await this.#onCurrentHost(async (query) => {
          await query(BEGIN);
          try {
            const result = await body(query);
            const [{ id, state }] = (await query(BEFORE_COMMIT)).rows;
            if (state !== 'open') throw new TransactionEndedError();
            prepared = { result, id };
          } catch (error) {
            throw (await hasEnded(query, error)) ? new TransactionEndedError(error) : error;
          }
          await query('COMMIT');
          return prepared.result;
        });
      } catch (error) {
        const isConflict = CONFLICTS.includes(sqlstate(error));
        if (prepared && !isConflict && (await this.committed(prepared.id))) return prepared.result;
        const isOverload = OVERLOAD.includes(sqlstate(error instanceof NodeError ? error.cause : error));
        if (!(isConflict || isOverload || error instanceof NodeError) || performance.now() > deadline) throw error;
        await sleep(Math.random() * (isOverload ? Math.min(2_000, 25 * 2 ** attempt) : Math.min(250, 2 ** attempt)));
      }
    }
  }

  /**
   * Whether the transaction with this pg_current_xact_id() committed. Either answer is final.
   * @param {string} id
   */
  async committed(id) {
    const deadline = performance.now() + this.#timeoutMs;
    let cause;
    while (performance.now() < deadline) {
      try {
        const status = await this.#onCurrentHost(async (query) => {
          const sql = 'SELECT pg_xact_status($1::xid8) AS status, pg_is_in_recovery() AS is_standby';
          const [row] = (await query(sql, [id])).rows;
          if (row.is_standby) throw new NodeError('the node is not part of the primary');
          return row.status;
        });
        if (status === null) break;
        if (status !== 'in progress') return status === 'committed';
      } catch (error) {
        cause = error;
      }
      await sleep(100);
    }
    throw new OutcomeUnknownError(id, cause);
  }

  async end() {
    await Promise.all(this.#pools.map((pool) => pool.end()));
  }

  /**
   * Moves on to the next host if this one fails.
   * @template T
   * @param {(query: Query) => Promise<T>} work
   */
  async #onCurrentHost(work) {
    const index = this.#current;
    /** @param {Error} error @returns {never} */
    const classify = (error) => {
      const isStatementError = error instanceof TypeError || (sqlstate(error) && !WRONG_NODE.includes(sqlstate(error)));
      throw isStatementError ? error : new NodeError(error.message, { cause: error });
    };
    /** @type {pg.PoolClient | undefined} */
    let client;
    let isBroken = false;
    try {
      const connected = (client = await this.#pools[index].connect().catch(classify));
      return await work((text, values) => connected.query(text, values).catch(classify));
    } catch (error) {
      isBroken = error instanceof NodeError;
      if (!isBroken) await client?.query('ROLLBACK').catch(() => (isBroken = true));
      if (isBroken && this.#current === index) this.#current = (index + 1) % this.#pools.length;
      // The setting may stay 'committed' in this session.
      isBroken ||= error instanceof TransactionEndedError;
      throw error;
    } finally {
      client?.release(isBroken);
    }
  }
}

module.exports = { Transactions, OutcomeUnknownError, TransactionEndedError };
