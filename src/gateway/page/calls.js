// Lists of calls and of MPI jobs.

import { json, liveCalls, query } from './api.js';
import { h } from './dom.js';
import { duration, moment, number } from './format.js';
import { button, callHref, card, choice, empty, form, input } from './widgets.js';
import { nodeChip, requestLine, silentNodes, statusBadge, table } from './widgets.js';

const PAGE = 50;
const JOBS = 200;
const ALIVE = 'queued,running';
const PHASES = { all: 'All', [ALIVE]: 'Active', done: 'Completed', failed: 'Failed' };

/** Outlives the view, so that going back finds the list as it was left. */
const filter = { phase: 'all', function: '', after: '' };

export function callsView(page) {
  const change = (changed) => {
    Object.assign(filter, { after: '' }, changed);
    page.refresh();
  };
  const search = ({ text }) => {
    if (/^[\da-f]{32}$/i.test(text.trim())) location.hash = callHref(text.trim());
    else change({ function: text.trim() });
  };
  const label = 'Function or call ID';
  const box = { type: 'search', placeholder: label, 'aria-label': label };
  const oninput = (event) => event.target.value || change({ function: '' });
  return {
    title: 'Calls',
    load: () =>
      listCalls({ ...filter, limit: PAGE }).catch((error) => {
        if (![400, 403].includes(error.status)) throw error;
        return { calls: [], invalid: error.message };
      }),
    render({ calls, next, invalid }) {
      const isFiltered = filter.phase !== 'all' || filter.function || filter.after;
      const tools = [
        form('search', search, input('text', { ...box, value: filter.function, oninput })),
        choice(PHASES, filter.phase, (phase) => change({ phase })),
      ];
      const pages = [
        filter.after && button('Newest', () => change({})),
        next && button('Older', () => change({ after: next })),
      ];
      const list =
        isFiltered && !calls.length ? empty(invalid ?? 'No matching calls.') : callsTable(calls);
      return [
        h('h1', 'Calls'),
        card('Newest first', tools, list, pages.some(Boolean) && h('div.foot', pages)),
      ];
    },
  };
}

async function listCalls(fields) {
  const list = await json(`calls${query(fields)}`);
  // Of a living call it has the node that answers for it, which need not be the one that runs it.
  const living = list.calls.filter((call) => call.phase !== 'done' && !call.due_ms);
  const placed = await liveCalls(living.map((call) => call.call));
  for (const call of living) {
    const { node, phase = call.phase, note } = placed.get(call.call) ?? {};
    Object.assign(call, { node, phase, reason: note?.match(/waiting for (.*)/)?.[1] });
  }
  return list;
}

/** The living calls, however old, and behind them the newest that ended. */
export async function latestCalls(fields) {
  const list = async (phase) => (await listCalls({ ...fields, phase })).calls;
  const calls = (await Promise.all([list(ALIVE), list('done')])).flat();
  return [...new Map(calls.map((call) => [call.call, call])).values()];
}

const nameLink = (call) => h('a', { href: callHref(call.call) }, call.function);
const idCell = (call) => h('span.id.muted', call.call);

export function callsTable(calls) {
  if (!calls.length) {
    return empty(
      'No recent calls. ',
      h('a', { href: '#/functions' }, 'Upload and invoke a function'),
      '.',
    );
  }
  const requests = [
    ['Request', ({ http }) => http && requestLine(http), 'name'],
    ['HTTP', ({ http }) => http?.status],
  ];
  return table(calls, (call) => call.call, [
    ['Function', nameLink, 'name'],
    ...(calls.some((call) => call.http) ? requests : []),
    ['Status', (call) => statusBadge({ ...call, error: call.error && { code: call.error } })],
    ...(calls.some((call) => call.reason) ? [['Waiting for', (call) => call.reason, 'name']] : []),
    ['Node', (call) => !call.due_ms && call.node && nodeChip(call.node), 'wide'],
    ['ID', idCell, 'wide'],
    ['Started', (call) => moment(call.due_ms ? call.due_ms * 1000 : call.since_us), 'right wide'],
    ['Duration', took, 'right'],
  ]);
}

// A list has the end in whole milliseconds.
function took(call) {
  const ms = (call.ended_ms ?? Date.now()) - Math.floor(call.since_us / 1000);
  return !call.due_ms && (ms < 1 ? '< 1 ms' : duration(ms * 1000));
}

export function jobsView() {
  const list = ({ spans, now_us: now }) =>
    table(spans, (job) => `${job.call} ${job.attempt}`, [
      ['Program', nameLink, 'name'],
      ['Status', statusBadge],
      ['Ranks', (job) => number(job.ranks), 'right'],
      ['ID', idCell, 'wide'],
      ['Started', ({ times }) => moment(times.accepted_us), 'right wide'],
      ['Duration', ({ times }) => duration((times.ended_us || now) - times.accepted_us), 'right'],
    ]);
  const none = empty('No recent jobs. To start one: ', h('code', 'faasm mpirun -n 8 ./program.wasm'));
  return {
    title: 'Jobs',
    load: () => json(`jobs?limit=${JOBS}`),
    render: (jobs) => [
      h('h1', 'MPI jobs'),
      silentNodes(jobs),
      card('Active and recent', null, jobs.spans.length ? list(jobs) : none),
    ],
  };
}
