// Graphile Worker: four instances migrate at once, and then empty one queue with two workers each.
const assert = require("node:assert/strict");
const { setTimeout: sleep } = require("node:timers/promises");
const { makeWorkerUtils, run, runMigrations } = require("graphile-worker");
const { main, range, url, waitFor } = require("./script.js");

const JOBS = 200;
const INSTANCES = 4;

main("graphile-worker", async () => {
  const options = { connectionString: url };
  await Promise.all(range(INSTANCES).map(() => runMigrations({ ...options })));
  const producer = await makeWorkerUtils(options);
  for (const number of range(JOBS)) await producer.addJob("record", { number });

  const ran = [];
  const record = async ({ number }) => {
    ran.push(number);
    await sleep(20);
  };
  const runners = await Promise.all(range(INSTANCES).map(() => run({ ...options, concurrency: 2, taskList: { record } })));
  const remaining = () => producer.withPgClient((client) => client.query("select from graphile_worker.jobs"));
  await waitFor(async () => ran.length >= JOBS && (await remaining()).rowCount === 0);
  await Promise.all(runners.map((runner) => runner.stop()));

  assert.deepEqual(ran.sort((a, b) => a - b), range(JOBS));
  await producer.release();
});
