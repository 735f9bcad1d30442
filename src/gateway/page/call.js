// One call or job: how it is doing, its tree, its traffic, its log and its output.

import { json, path, unlessMissing } from './api.js';
import { checkpointsCard } from './checkpoints.js';
import { childrenCard } from './children.js';
import { h } from './dom.js';
import { flameGraph } from './flame.js';
import { count, duration, moment, number } from './format.js';
import { invokeAgain } from './invoke.js';
import { followLog } from './log.js';
import { trafficMatrix } from './matrix.js';
import { profileCard } from './profile.js';
import { inputCard } from './repeat.js';
import { stacksCard } from './stacks.js';
import { spanName, timeline, treeBelow } from './timeline.js';
import { button, callHref, callLink, card, empty, facts, nodeChip } from './widgets.js';
import { notice, preview, requestLine, silentNodes, statusBadge, table } from './widgets.js';

/** Spans that are asked for at first, and the most that a node answers. */
const SPANS = 500;
const MOST_SPANS = 5000;

export function callView(page, given) {
  const id = given.toLowerCase();
  const target = path`calls/${id}`;
  const charts = { timeline: timeline(page), flame: flameGraph(page), matrix: trafficMatrix(page) };
  const stacks = stacksCard(page, target);
  const profile = profileCard(page, target);
  let limit = SPANS;
  let log, input, output;
  /** What was loaded, once nothing can change it any more. */
  let final;

  async function load() {
    // Either can outlive the other: records and spans are kept in different places.
    const record = await json(target).catch(unlessMissing);
    const tree = await json(`${target}/tree?limit=${limit}`).catch(unlessMissing);
    const span = tree?.spans.findLast((one) => one.call === id);
    if (!span && tree?.total > limit && limit < MOST_SPANS) {
      limit = MOST_SPANS;
      return load();
    }
    if (!record && !span) throw new Error(`Call ${id} was not found. Its record may have expired.`);
    const call = { ...span, ...record };
    // What ranks write is in the log of their job.
    log ??= followLog(page, call.rank === undefined ? id : call.parent);
    if (call.phase === 'done' && call.output_bytes && !call.parent) {
      const shown = () => preview(page, `${target}/output?failed`, call.output_bytes, `${id}.out`);
      output ??= await shown().catch((error) => empty(error.message));
    }
    const unavailable = (error) => card('Input', null, empty(error.message));
    if (record) input ??= await inputCard(page, call).catch(unavailable);
    const traffic = recordedTraffic(call) ?? tree?.traffic;
    // Spans have no wait reason. Siblings mostly share one, so one record is enough.
    const queued = tree?.spans.find((one) => one.parent === id && one.phase === 'queued');
    if (queued) call.queued_child = await json(path`calls/${queued.call}`).catch(unlessMissing);
    const loaded = { call, tree, traffic, roots: span && treeBelow(id, tree) };
    const hasEnded = [call, ...(tree?.spans ?? [])].every((one) => one.phase === 'done');
    if (hasEnded && !tree?.silent.length) final = loaded;
    return loaded;
  }

  function extent({ spans, total }) {
    if (spans.length === total) return null;
    const more = () => {
      limit = MOST_SPANS;
      final = null;
      page.refresh();
    };
    const text = `Showing ${number(spans.length)} of ${count(total, 'call')}, nearest the root first`;
    return [h('span.muted', text), limit < MOST_SPANS && button('Show more', more)];
  }

  function actions(call) {
    const cancel = () =>
      confirm(`Cancel ${spanName(call)} and all its descendants?`) &&
      page.act('Cancelling…', () => json(target, { method: 'DELETE' }));
    if (call.phase !== 'done') return button('Cancel', cancel, { class: 'danger' });
    return !call.parent && button('Invoke again', () => invokeAgain(page, call), { name: 'again' });
  }

  return {
    title: `Call ${id.slice(0, 8)}`,
    load: () => final ?? load(),
    render: ({ call, tree, traffic, roots }) => [
      h('div.title', h('h1', spanName(call)), statusBadge(call), h('div.tools', actions(call))),
      call.error && notice(`${call.error.code}: ${call.error.detail}`),
      tree && silentNodes(tree),
      h('section.card', about(call, tree)),
      call.children && childrenCard(call.children),
      h('div.columns', input, output && card('Output', null, output), log()),
      card(
        'Timeline',
        tree && extent(tree),
        roots ? charts.timeline(roots, call.checkpoints?.events) : noSpans(call),
      ),
      stacks(call),
      profile(call),
      call.checkpoints && checkpointsCard(call.checkpoints),
      traffic && charts.matrix(traffic),
      roots?.some((root) => root.children.length) && charts.flame(roots),
      call.work?.length > 1 && card('Work by node', null, work(call.work)),
    ],
  };
}

/** The record of a job that ended keeps its matrix when spans are gone; of a large one only by node. */
function recordedTraffic({ phase, job }) {
  const isByRank = phase === 'done' && /^\d/.test(job?.traffic[0]?.from);
  return isByRank ? { ranks: job.ranks, group: 1, cells: job.traffic } : null;
}

function about(call, tree) {
  const { accepted_us: accepted, started_us: started, ended_us: ended } = call.times;
  const span = tree?.spans.findLast((one) => one.call === call.call);
  const began = started || span?.times.started_us;
  const root = call.depth > 1 && tree.spans.find((one) => one.depth === 0);
  return facts({
    Request: call.http && requestLine(call.http),
    'HTTP status': call.http?.status,
    Version: call.version_number,
    Node: call.node && nodeChip(call.node),
    Requested: moment(call.requested_us || accepted),
    Queued: started > 0 && duration(started - accepted),
    'Waiting for': !call.job && call.wait_reason?.replace('waiting for ', ''),
    'Children wait for': call.queued_child?.wait_reason?.replace('waiting for ', ''),
    'Run time': began > 0 && duration((ended || tree?.now_us || Date.now() * 1000) - began),
    Attempt: call.attempt > 0 && call.attempt + 1,
    Ranks: call.job?.ranks,
    Note: call.job?.note,
    'Blocked in': call.waits_in,
    'Called by': call.parent && callLink(call.parent),
    Root: root && h('a', { href: callHref(root.call) }, root.function),
    ID: h('span.id', call.call),
    Trace: call.trace && h('span.id', call.trace),
  });
}

const noSpans = (call) =>
  empty(
    call.phase === 'queued'
      ? 'The call has not started yet.'
      : 'The call’s span has expired or is too far from the root.',
  );

function work(rows) {
  return table(
    rows.toSorted((a, b) => b.busy_us - a.busy_us),
    (row) => `${row.node} ${row.function}`,
    [
      ['Node', (row) => nodeChip(row.node)],
      ['Function', (row) => row.function, 'name'],
      ['Completed', (row) => count(row.calls, 'call'), 'right'],
      ['Busy time', (row) => duration(row.busy_us), 'right'],
    ],
  );
}
