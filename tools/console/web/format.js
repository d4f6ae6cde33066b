// Numbers, sizes and times as text. A missing value is a dash.

/** @typedef {number | string | null | undefined} Value */

export const MISSING = "–";

const WHOLE = new Intl.NumberFormat("en-US", { maximumFractionDigits: 0 });
const THREE_DIGITS = new Intl.NumberFormat("en-US", { maximumSignificantDigits: 3 });

/**
 * @param {(value: number) => string} format
 * @returns {(value: Value) => string}
 */
function optional(format) {
  return (value) => (value === null || value === undefined ? MISSING : format(Number(value)));
}

export const number = optional((value) => (Math.abs(value) >= 100 ? WHOLE : THREE_DIGITS).format(value));

export const milliseconds = optional((ms) => {
  if (Math.abs(ms) >= 60_000) return seconds(ms / 1000);
  return Math.abs(ms) >= 1000 ? `${number(ms / 1000)} s` : `${number(Math.round(ms * 100) / 100 || 0)} ms`;
});

/** @type {(value: Value) => string} */
export const seconds = optional((value) => {
  if (value < 60) return milliseconds(Math.max(value, 0) * 1000);
  const [large, small] = value < 3600 ? [MINUTE, SECOND] : value < 86_400 ? [HOUR, MINUTE] : [DAY, HOUR];
  const rest = Math.floor((value % large.seconds) / small.seconds);
  return `${Math.floor(value / large.seconds)} ${large.name}${rest ? ` ${rest} ${small.name}` : ""}`;
});

const SECOND = { name: "s", seconds: 1 };
const MINUTE = { name: "min", seconds: 60 };
const HOUR = { name: "h", seconds: 3600 };
const DAY = { name: "d", seconds: 86_400 };

export const bytes = optional((value) => {
  const units = ["B", "KiB", "MiB", "GiB", "TiB", "PiB"];
  const power = Math.min(Math.floor(Math.log2(Math.max(value, 1)) / 10), units.length - 1);
  return `${number(value / 1024 ** power)} ${units[power]}`;
});

/** Seconds since the Unix epoch, as the local time of day. */
export const timeOfDay = optional((value) => new Date(value * 1000).toLocaleTimeString("en-GB"));

/** Seconds since the Unix epoch, in UTC. */
export const timestamp = optional((value) => `${new Date(value * 1000).toISOString().slice(0, 19).replace("T", " ")} UTC`);

/**
 * @param {number} count
 * @param {string} noun
 */
export function plural(count, noun) {
  return `${number(count)} ${noun}${count === 1 ? "" : "s"}`;
}
