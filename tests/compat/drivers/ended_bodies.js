// Runs each argument after the URL as a transaction's body, and prints the outcome.
'use strict';

const { Transactions, TransactionEndedError } = require('../../../clients/recipes/node-postgres/transactions');

async function main() {
  const [connectionString, ...bodies] = process.argv.slice(2);
  const transactions = new Transactions([{ connectionString, max: 1 }], 5_000);
  for (const sql of bodies) {
    try {
      await transactions.run((query) => query(sql));
      console.log('committed');
    } catch (error) {
      console.log(error instanceof TransactionEndedError ? 'ended' : 'failed');
    }
  }
  await transactions.end();
}

main();
