// Bank transfers that are each applied exactly once: `seq 100 | node transfers.js URL...`, one URL for each node.
'use strict';

const readline = require('node:readline');
const { Transactions } = require('./transactions');

const ACCOUNTS = 100;
const WORKERS = 4;

/** @param {InstanceType<typeof Transactions>} transactions @param {number} number */
async function transfer(transactions, number) {
  const [source, target, amount] = [number % ACCOUNTS, (number * 7) % ACCOUNTS, (number % 9) + 1];
  await transactions.run(async (query) => {
    const update = 'UPDATE account SET balance = balance + $1 WHERE id = $2';
    await query(update, [-amount, source]);
    await query(update, [amount, target]);
    await query('INSERT INTO ledger VALUES ($1, $2, $3, $4)', [number, source, target, amount]);
  });
  console.log(String(number));
}

async function main() {
  const hosts = process.argv.slice(2).map((url) => ({ connectionString: url, query_timeout: 5_000 }));
  const transactions = new Transactions(hosts);
  const running = new Set();
  for await (const line of readline.createInterface({ input: process.stdin })) {
    /** @type {Promise<unknown>} */
    const task = transfer(transactions, Number(line)).then(() => running.delete(task));
    running.add(task);
    if (running.size >= WORKERS) await Promise.race(running);
  }
  await Promise.all(running);
  await transactions.end();
}

main();
