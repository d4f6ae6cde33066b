// What the JavaScript scripts share. Each gets a database URL, and exits with 0 if the application did its job.
const { readFileSync } = require("node:fs");
const { setTimeout: sleep } = require("node:timers/promises");

exports.url = process.argv[2];

exports.range = (count) => [...Array(count).keys()];

exports.waitFor = async (condition) => {
  while (!(await condition())) await sleep(100);
};

exports.main = (name, body) => {
  const { version } = JSON.parse(readFileSync(`${process.env.NODE_PATH}/${name}/package.json`));
  console.log(`version\t${version}`);
  // A rejection ends the process with 1.
  body();
};
