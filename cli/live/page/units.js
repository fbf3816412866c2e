// Numbers and times as people read them.

export const count = (value) => String(Math.round(value)).replace(/\B(?=(\d{3})+$)/g, ",");
export const rate = (value) => (value > 0 && value < 0.95 ? value.toFixed(1) : count(value));
export const percent = (value) => `${Number(value.toFixed(1))}%`;
export const clock = (seconds) => new Date(seconds * 1000).toTimeString().slice(0, 8);
export const day = (seconds) => new Date(seconds * 1000).toDateString();
export const sum = (values) => values.reduce((total, value) => total + value, 0);

function scaled(value, step, units) {
  const power = Math.max(units.findLastIndex((_, each) => value >= step ** each), 0);
  return `${(value / step ** power).toFixed(power ? 1 : 0)}${units[power]}`;
}

export const size = (bytes) => scaled(bytes, 1024, [" B", " kB", " MB", " GB"]);
export const microseconds = (value) => scaled(value, 1000, [" µs", " ms", " s"]);
export const short = (value) => scaled(value, 1000, ["", "k", "M"]);

// A time of today needs no date.
export const moment = (seconds) =>
  day(seconds) === day(Date.now() / 1000) ? clock(seconds) : `${day(seconds).slice(4, 10)} ${clock(seconds).slice(0, 5)}`;
