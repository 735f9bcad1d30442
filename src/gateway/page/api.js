// Requests to the node that served the page. The token is kept until the tab is closed.

/** How long a node may take to answer a question, and to take an upload or an input. */
const ASK_MS = 15_000;
const SEND_MS = 600_000;
/** The timeout of an upload, which includes the compilation. */
export const UPLOAD_MS = 1_950_000;

export const token = {
  get: () => sessionStorage.getItem('token'),
  set: (text) => sessionStorage.setItem('token', text),
  forget: () => sessionStorage.removeItem('token'),
};

/** A tag for templates of paths: each value is one segment, whatever it holds. */
export function path(parts, ...values) {
  return String.raw({ raw: parts }, ...values.map(encodeURIComponent));
}

/** The path of a function that is named as `user/name`. */
export function functionPath(key) {
  const [user, name] = key.split('/');
  return path`functions/${user}/${name}`;
}

/** A query string without the empty fields; a list repeats its name. */
export function query(fields) {
  const pairs = Object.entries(fields).flatMap(([name, value]) =>
    [value || []].flat().map((one) => [name, one]),
  );
  return pairs.length ? `?${new URLSearchParams(pairs)}` : '';
}

/** Sends a request below `/v1/`. Throws the node's error, with its `status`. */
export async function request(target, { method = 'GET', body, signal } = {}) {
  const headers = token.get() ? { authorization: `Bearer ${token.get()}` } : {};
  signal ??= AbortSignal.timeout(body ? SEND_MS : ASK_MS);
  const options = { method, headers, body, signal, cache: 'no-store' };
  const response = await fetch(`v1/${target}`, options).catch((cause) => {
    throw new Error(`The node at ${location.host} is not responding.`, { cause });
  });
  if (response.ok) return response;
  const answer = await response.json().catch(() => null);
  const error = new Error(answer?.error?.detail ?? `The node responded with status ${response.status}.`);
  throw Object.assign(error, { status: response.status });
}

export async function json(target, options) {
  return (await request(target, options)).json();
}

/** The queued and running calls by id. Reads pages until it has all of `ids`, or there are no more. */
export async function liveCalls(ids) {
  const calls = new Map();
  for (let after = ''; after !== undefined && !ids.every((id) => calls.has(id)); ) {
    const page = await json(`calls${query({ after })}`);
    for (const call of page.calls) calls.set(call.call, call);
    after = page.next;
  }
  return calls;
}

/** For `catch`: what does not exist is null. */
export function unlessMissing(error) {
  if (error.status === 404) return null;
  throw error;
}

/** The first bytes of an answer; the rest is not fetched. */
export async function firstBytes(target, most) {
  const reader = (await request(target)).body.getReader();
  const bytes = new Uint8Array(most);
  let length = 0;
  while (length < most) {
    const { done, value } = await reader.read();
    if (done) break;
    const part = value.subarray(0, most - length);
    bytes.set(part, length);
    length += part.length;
  }
  await reader.cancel();
  return bytes.subarray(0, length);
}

/** Saves an answer as a file. A plain link would not carry the token. */
export async function download(target, name) {
  const response = await request(target, { signal: AbortSignal.timeout(SEND_MS) });
  const link = document.createElement('a');
  link.href = URL.createObjectURL(await response.blob());
  link.download = name;
  link.click();
  setTimeout(() => URL.revokeObjectURL(link.href), ASK_MS);
}
