// One function: its limits, its latest calls, and a form that invokes it.

import { functionPath, json, query } from './api.js';
import { callsTable, latestCalls } from './calls.js';
import { h } from './dom.js';
import { duration, moment, size } from './format.js';
import { button, callHref, card, empty, endpointLink, facts, field, form, input } from './widgets.js';

const LATEST_CALLS = 15;

/** What was typed for each function, for its next call. */
const typed = new Map();

export function functionView(page, user, name) {
  const key = `${user}/${name}`;
  const target = functionPath(key);
  const remove = () =>
    confirm(`Remove ${key}?`) &&
    page.act('Removing…', async () => {
      await json(target, { method: 'DELETE' });
      location.hash = '#/functions';
    });
  return {
    title: key,
    load: () => Promise.all([json(target), latestCalls({ function: key, limit: LATEST_CALLS })]),
    render: ([found, calls]) => [
      h('div.title', h('h1', key), h('div.tools', button('Remove', remove, { class: 'danger' }))),
      h('section.card', about(found)),
      card('Invoke', null, invokeForm(page, target)),
      card('Recent calls', null, calls.length ? callsTable(calls) : empty('No recent calls.')),
    ],
  };
}

function about({ limits, settings = {}, ...found }) {
  return facts({
    Endpoint:
      settings.http && (found.url ? endpointLink(found.url) : 'This node has no web listener'),
    Access: settings.http && (settings.public ? 'public' : 'with a token'),
    Domains: settings.domains?.join(', '),
    Version: found.version,
    Uploaded: moment(found.uploaded_ms * 1000),
    Size: size(found.size),
    Memory: size(limits.memory),
    'Time limit': duration(limits.run_ms * 1000),
    Placement: found.policy,
    Retries: found.retries,
    'Pinned to': found.pin.join(', '),
    Environment: Object.keys({ ...settings.environment, ...settings.secrets }).join(', '),
    Network: settings.network?.join(', '),
  });
}

/** Splits at spaces, but not within quotes. */
function words(line) {
  const quoted = /"([^"]*)"|'([^']*)'/g;
  if (/["']/.test(line.replace(quoted, '')))
    throw new Error('A quote in the arguments is not closed.');
  const found = line.match(/(?:"[^"]*"|'[^']*'|[^\s"'])+/g) ?? [];
  return found.map((word) => word.replace(quoted, '$1$2'));
}

function invokeForm(page, target) {
  const last = typed.get(target) ?? {};
  // Asynchronous, so that the call goes on when the page is left.
  const submit = ({ file, ...fields }) =>
    page.act('Invoking…', async () => {
      typed.set(target, fields);
      const { text, args, mpi, timeout } = fields;
      const parameters = query({ async: true, arg: words(args), mpi, timeout });
      const body = file.name ? file : text;
      const { call } = await json(`${target}/invoke${parameters}`, { method: 'POST', body });
      location.hash = callHref(call);
    });
  return form(
    'fields',
    submit,
    field('Input', h('textarea', { name: 'text', rows: 3, spellcheck: 'false' }, last.text)),
    h(
      'div.row',
      field('Or an input file', input('file', { type: 'file' })),
      field('Arguments', input('args', { value: last.args, placeholder: 'one "and another"' })),
      field(
        'MPI ranks',
        input('mpi', { value: last.mpi, type: 'number', min: 1, placeholder: 'none' }),
      ),
      field('Timeout', input('timeout', { value: last.timeout, placeholder: '5m' })),
    ),
    h('button.primary', 'Invoke'),
  );
}
