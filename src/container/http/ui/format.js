// Formatting of numbers for display.

const WHOLE = new Intl.NumberFormat('en', { maximumFractionDigits: 0 });
const SHORT = new Intl.NumberFormat('en', { maximumSignificantDigits: 3, notation: 'compact' });
const TIME = new Intl.DateTimeFormat('en', { dateStyle: 'medium', timeStyle: 'medium', hourCycle: 'h23' });
const NOTABLE_AGE_MS = 10_000;

/** @param {number} value */
export function count(value) {
  return (value < 1e6 ? WHOLE : SHORT).format(value);
}

/** @param {number} value */
export function exact(value) {
  return WHOLE.format(value);
}

/** @param {number} epochMillis */
export function time(epochMillis) {
  // A producer can put any number into a message.
  return Number.isNaN(new Date(epochMillis).getTime()) ? String(epochMillis) : TIME.format(epochMillis);
}

/** @param {number} perSecond */
export function rate(perSecond) {
  if (perSecond === 0 || perSecond >= 9.95) return count(perSecond);
  return perSecond < 0.1 ? '< 0.1' : perSecond.toFixed(1);
}

/** @param {number} value */
export function bytes(value) {
  const units = ['B', 'KiB', 'MiB', 'GiB', 'TiB', 'PiB'];
  const power = Math.min(Math.floor(Math.log2(Math.max(value, 1)) / 10), units.length - 1);
  const scaled = value / 1024 ** power;
  return `${scaled.toFixed(power > 0 && scaled < 100 ? 1 : 0)} ${units[power]}`;
}

/** @param {number} millis */
export function duration(millis) {
  const seconds = Math.floor(millis / 1000);
  if (seconds < 1) return '< 1 s';
  if (seconds < 120) return `${seconds} s`;
  if (seconds < 2 * 3600) return `${Math.floor(seconds / 60)} min`;
  if (seconds < 2 * 86_400) return `${Math.floor(seconds / 3600)} h`;
  return `${Math.floor(seconds / 86_400)} days`;
}

/**
 * Says how old data is, unless it is recent enough to pass as current.
 *
 * @param {string} verb
 * @param {number} millis
 */
export function notableAge(verb, millis) {
  return millis > NOTABLE_AGE_MS && `${verb} ${duration(millis)} ago`;
}

/** @param {number} millis */
export function wait(millis) {
  if (millis < 9.95) return `${millis.toFixed(1)} ms`;
  return millis < 999.5 ? `${millis.toFixed(0)} ms` : `${(millis / 1000).toFixed(1)} s`;
}

/**
 * Formats a configured duration in the largest unit that needs no rounding.
 *
 * @param {number} millis
 */
export function exactDuration(millis) {
  if (millis > 0 && millis % 86_400_000 === 0) return plural(millis / 86_400_000, 'day');
  if (millis % 3_600_000 === 0) return `${exact(millis / 3_600_000)} h`;
  return millis % 60_000 === 0 ? `${exact(millis / 60_000)} min` : `${millis / 1000} s`;
}

/** @param {number} ratio */
export function percent(ratio) {
  return `${Math.round(ratio * 100)} %`;
}

/**
 * @param {number} value
 * @param {string} noun A noun whose plural ends in "s".
 */
export function plural(value, noun) {
  return `${count(value)} ${noun}${value === 1 ? '' : 's'}`;
}
