// pg-boss: eight workers, each with its own connections, empty one queue.
const assert = require("node:assert/strict");
const { setTimeout: sleep } = require("node:timers/promises");
const { PgBoss } = require("pg-boss");
const { main, range, url, waitFor } = require("./script.js");

const JOBS = 200;
const WORKERS = 8;

main("pg-boss", async () => {
  // Without a listener, an "error" event ends the process.
  const producer = await new PgBoss(url).start();
  await producer.createQueue("record");
  for (const number of range(JOBS)) assert.ok(await producer.send("record", { number }));

  const ran = [];
  const workers = await Promise.all(range(WORKERS).map(() => new PgBoss(url).start()));
  const record = async ([job]) => {
    ran.push(job.data.number);
    await sleep(20);
  };
  await Promise.all(workers.map((worker) => worker.work("record", { pollingIntervalSeconds: 0.5 }, record)));
  await waitFor(() => ran.length >= JOBS);
  await Promise.all(workers.map((worker) => worker.stop()));

  assert.deepEqual(ran.sort((a, b) => a - b), range(JOBS));
  const states = (await producer.findJobs("record")).map((job) => job.state);
  assert.deepEqual(states, Array(JOBS).fill("completed"));
  await producer.stop();
});
