// The overview: the nodes with their load, memory and disk, and the latest calls.

import { json } from './api.js';
import { callsTable, latestCalls } from './calls.js';
import { h } from './dom.js';
import { count, duration, number, percent, size, sum } from './format.js';
import { badge, card, empty, facts, nodeChip, nodeHue, notice } from './widgets.js';

/** Samples of a curve: those that a node keeps. */
const SAMPLES = 60;
const LATEST_CALLS = 10;
/** From this share on a meter warns. */
const NEARLY_FULL = 0.9;
/** The parts of a data directory, by their names in the API. */
const DISK_PARTS = {
  modules: 'Modules',
  compiled: 'Compiled code',
  state: 'State and files',
  raft: 'Raft log',
  other: 'Other',
};
/** The wait reasons, by their names in the API. */
const WAIT_REASONS = {
  cores: 'cores',
  memory: 'memory',
  data: 'the node with the data',
  instance_limit: 'an instance',
  pinned_node: 'a pinned node',
};

export function nodesView(page) {
  let calls = empty('Loading…');
  let listing = null;
  // Not awaited: when nodes fail, calls can be slow to list, and then the nodes matter most.
  const list = async () => {
    calls = await latestCalls({ limit: LATEST_CALLS }).then(callsTable, (e) => notice(e.message));
    listing = null;
    page.redraw();
  };
  let replicas = null;
  let checking = null;
  const check = async () => {
    replicas = await json('nodes/redundancy').then(redundancyNotes, (e) => notice(e.message));
    checking = null;
    page.redraw();
  };
  return {
    title: 'Overview',
    load() {
      listing ??= list();
      checking ??= check();
      return json('nodes/usage');
    },
    render: ({ cluster, answered_by: answeredBy, nodes }) => [
      h('div.title', h('h1', `Cluster ${cluster}`), h('span.muted', `as seen by ${answeredBy}`)),
      !nodes.some((node) => node.leader) && notice('No leader: a majority of voters must be up.'),
      h('div', replicas),
      totals(nodes),
      h('div.nodes', nodes.map(nodeCard)),
      card('Recent calls', h('a', { href: '#/calls' }, 'All calls'), calls),
    ],
  };
}

function redundancyNotes(view) {
  const reasons = [...view.down.map((node) => `${node} is down`), ...view.pending, ...view.unavailable];
  const verdict = view.can_lose_node ? 'The cluster can lose a node.' : 'The cluster has too few replicas to lose a node.';
  return h(
    'div',
    view.in_sync
      ? h('p.muted', badge('good', 'all replicas in sync'), ` ${verdict}`)
      : notice(`Do not stop a node now: ${reasons.join(', ')}.`),
    view.lost.map((lost) => notice(`Warning: ${lost}.`)),
  );
}

function totals(nodes) {
  const up = nodes.map((node) => node.usage).filter(Boolean);
  const series = (name) =>
    Array.from({ length: SAMPLES }, (_, at) => sum(up, (one) => one[name].at(at - SAMPLES) ?? 0));
  const tile = (label, value, samples) =>
    h('div.card.tile', h('span.muted', label), h('strong', value), samples && curve(samples));
  const ended = series('calls_per_s');
  const failed = series('failed_per_s');
  return h(
    'div.tiles',
    tile('Nodes up', `${up.length} of ${nodes.length}`),
    tile('Active calls', number(sum(up, (usage) => usage.live + usage.queued))),
    tile('Calls per second', number(ended.at(-1)), ended),
    tile('Failed, last minute', number(sum(failed, Number)), failed),
  );
}

function nodeCard(node) {
  const { usage } = node;
  const head = h(
    'div.head',
    h('h2', nodeChip(node.node)),
    node.leader && badge('live', 'leader'),
    node.draining && badge('warn', 'draining'),
    usage ? badge('good', 'up') : badge('bad', 'down'),
  );
  const about = usage && `up ${duration(usage.uptime_s * 1e6)} · v${usage.version}`;
  return h(
    'section.card',
    { key: node.node, style: nodeHue(node.node) },
    head,
    usage ? gauges(node) : empty(node.error ?? 'The node is not responding.'),
    h('div.foot', h('span', node.http), h('span', about)),
  );
}

function gauges({ usage, resources }) {
  const cpu = `${usage.cpu_percent.at(-1) ?? 0}% of ${count(usage.cores, 'core')}`;
  return [
    resources && resourceGauges(resources),
    h('div.gauge', h('span', 'Machine CPU'), h('span.muted', cpu), curve(usage.cpu_percent, 100)),
    meter('Machine memory', usage.memory_used, usage.memory_total),
    meter('Disk', usage.disk_used, usage.disk_total),
    usage.disk && diskParts(usage.disk),
    facts({
      Running: number(usage.running),
      Blocked: number(Math.max(usage.live - usage.running, 0)),
      Queued: number(usage.queued),
      'Calls/s': number(usage.calls_per_s.at(-1) ?? 0),
    }),
    resources && waitReasons(resources.waiting),
  ];
}

/** What calls use or reserve. A curve's scale grows while the node is oversubscribed. */
function resourceGauges({ cores, memory, cores_history: coresUsed, memory_history: memoryUsed }) {
  const gauge = (label, samples, total, format) =>
    h(
      'div.gauge',
      h('span', label),
      h('span.muted', `${format(samples.at(-1) ?? 0)} of ${format(total)}`),
      curve(samples, Math.max(1, total, ...samples)),
    );
  return [
    gauge('Cores for calls', coresUsed, cores, number),
    gauge('Memory for calls', memoryUsed, memory, size),
  ];
}

function waitReasons(waiting) {
  const reasons = Object.entries(waiting).map(([reason, calls]) =>
    badge('warn', `${number(calls)} waiting for ${WAIT_REASONS[reason] ?? reason}`),
  );
  return reasons.length > 0 && h('div.reasons', reasons);
}

function diskParts(disk) {
  const part = ([name, label]) => h('div', h('dt', label), h('dd', size(disk[name])));
  return h('dl.parts', [...Object.entries(DISK_PARTS), ['free', 'Free']].map(part));
}

function meter(label, used, total) {
  const fill = {
    class: used > total * NEARLY_FULL && 'full',
    style: { width: percent(used, total) },
  };
  const text = `${size(used)} of ${size(total)}`;
  return h('div.gauge', h('span', label), h('span.muted', text), h('div.meter', h('i', fill)));
}

/** The last minute, the newest sample at the right. */
function curve(samples, top = Math.max(1, ...samples)) {
  const first = SAMPLES - samples.length;
  const points = samples.map((value, at) => `${first + at},${1 - value / top}`).join(' ');
  return h(
    'svg.curve',
    { viewBox: `0 0 ${SAMPLES - 1} 1`, preserveAspectRatio: 'none', 'aria-hidden': 'true' },
    h('polygon', { points: `${first},1 ${points} ${SAMPLES - 1},1` }),
    h('polyline', { points }),
  );
}
