// Numbers, times and bytes as people read them.

const short = (value) => (value >= 100 ? Math.round(value) : Number(value.toPrecision(3)));

export const number = (value) => value.toLocaleString('en');

export const count = (value, noun) => `${number(value)} ${noun}${value === 1 ? '' : 's'}`;

export const percent = (part, whole) => `${(100 * part) / (whole || 1)}%`;

export const sum = (items, valueOf) => items.reduce((total, item) => total + valueOf(item), 0);

/** Orders names with their numbers by value: n2 before n10. */
export const byName = new Intl.Collator('en', { numeric: true }).compare;

export function size(bytes) {
  const units = ['B', 'KiB', 'MiB', 'GiB', 'TiB', 'PiB'];
  const power = Math.min(Math.floor(Math.log2(bytes || 1) / 10), units.length - 1);
  return `${short(bytes / 1024 ** power)} ${units[power]}`;
}

export function duration(us) {
  if (us < 1e3) return `${Math.max(Math.round(us), 0)} µs`;
  if (us < 1e6) return `${short(us / 1e3)} ms`;
  if (us < 120e6) return `${short(us / 1e6)} s`;
  if (us < 7200e6) return `${short(us / 60e6)} min`;
  return us < 48 * 3600e6 ? `${short(us / 3600e6)} h` : `${short(us / 86400e6)} days`;
}

/** A moment in the reader's time zone; with the date unless it is today. */
export function moment(us) {
  const date = new Date(us / 1000);
  const isToday = date.toDateString() === new Date().toDateString();
  return isToday ? date.toLocaleTimeString() : date.toLocaleString();
}

/** Bytes as text if they are that, else in hexadecimal. If they are `cut`, a character may be too. */
export function readable(bytes, cut) {
  try {
    const text = new TextDecoder('utf-8', { fatal: true }).decode(bytes, { stream: cut });
    return text.includes('\0') ? hexadecimal(bytes) : text;
  } catch {
    return hexadecimal(bytes);
  }
}

function hexadecimal(bytes) {
  const digits = (value, length) => value.toString(16).padStart(length, '0');
  const lines = [];
  for (let at = 0; at < bytes.length; at += 16) {
    const row = [...bytes.subarray(at, at + 16)].map((byte) => digits(byte, 2));
    lines.push(`${digits(at, 6)}  ${row.join(' ')}`);
  }
  return lines.join('\n');
}
