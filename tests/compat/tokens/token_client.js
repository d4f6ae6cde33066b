// node-postgres with the token in TOKEN_FILE: `node token_client.js PORT CA_FILE`. It answers each line of input:
// `login` with the result of a new connection, and a number with itself, once the recipe's pool has committed it.
'use strict';

const assert = require('node:assert');
const fs = require('node:fs');
const readline = require('node:readline');
const pg = require('pg');
const { Transactions } = require('../../../clients/recipes/node-postgres/transactions');

const host = {
  host: '127.0.0.1',
  port: Number(process.argv[2]),
  user: 'app',
  database: 'postgres',
  ssl: { ca: fs.readFileSync(process.argv[3]) },
  password: () => fs.promises.readFile(process.env.TOKEN_FILE, 'utf8'),
};

async function logIn() {
  const client = new pg.Client(host);
  try {
    await client.connect();
    return (await client.query('SELECT system_user AS name')).rows[0].name;
  } catch (error) {
    return `${error.severity}: ${error.message}`;
  } finally {
    await client.end();
  }
}

function checkRefusals() {
  const url = 'postgresql://app:eyJh.b.c@127.0.0.1/postgres';
  for (const unverified of [
    { ...host, ssl: false },
    { ...host, ssl: { rejectUnauthorized: false } },
    { connectionString: `${url}?sslmode=no-verify` },
    { connectionString: `${url}?uselibpqcompat=true&sslmode=verify-ca&sslrootcert=${process.argv[3]}` },
  ]) {
    assert.throws(() => new Transactions([unverified]), /needs verified TLS/);
  }
}

async function main() {
  checkRefusals();
  const transactions = new Transactions([host]);
  for await (const line of readline.createInterface({ input: process.stdin })) {
    if (line !== 'login') await transactions.run((query) => query('INSERT INTO ledger VALUES ($1)', [line]));
    console.log(line === 'login' ? await logIn() : line);
  }
  await transactions.end();
}

main();
