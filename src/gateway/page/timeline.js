// A tree of calls, with where and when each one ran.

import { checkpointTrack } from './checkpoints.js';
import { h } from './dom.js';
import { byName, count, duration, percent } from './format.js';
import {
  arrowKeys,
  button,
  callHref,
  chartItem,
  nodeChip,
  nodeHue,
  statusBadge,
} from './widgets.js';

/** Deeper calls are indented no further. */
const MAX_INDENT = 16;

export const spanName = (span) => (span.rank === undefined ? span.function : `rank ${span.rank}`);

/** The tries of a call, each with its `children` and its times as `from`, `start` and `end`. */
export function treeBelow(call, { spans, now_us: now }) {
  const tries = new Map();
  for (const given of spans) {
    const from = given.times.accepted_us;
    const end = Math.max(given.times.ended_us || now, from);
    const start = Math.min(given.times.started_us || end, end);
    const key = `${given.call} ${given.node} ${from}`;
    const span = { ...given, key, from, start, end, children: [] };
    // Parents come first. If one was lost with its node, the root stands in for it.
    const above = span.parent && (tries.get(span.parent) ?? tries.get(spans[0].call));
    const parent = above?.findLast((one) => one.from <= from) ?? above?.[0];
    if (parent?.depth < span.depth) parent.children.push(span);
    tries.set(span.call, [...(tries.get(span.call) ?? []), span]);
  }
  return tries.get(call);
}

function depthFirst(spans, isOpen, into = []) {
  for (const span of spans.toSorted((a, b) => a.rank - b.rank || a.from - b.from)) {
    into.push(span);
    if (isOpen(span)) depthFirst(span.children, isOpen, into);
  }
  return into;
}

export function timeline(page) {
  const folded = new Set();
  // Thousands of rows take long to describe, and a growing log redraws the page often.
  let last = {};

  function label(span, at, indent) {
    const isOpen = !folded.has(span.key);
    const toggle = () => {
      if (!folded.delete(span.key)) folded.add(span.key);
      last = {};
      page.redraw();
    };
    const onkeydown = (event) => {
      const toggles = event.key === (isOpen ? 'ArrowLeft' : 'ArrowRight') && !event.altKey;
      if (!toggles || !span.children.length) return;
      event.stopPropagation();
      toggle();
    };
    const fold = { tabindex: -1, 'aria-label': 'Child calls', 'aria-expanded': String(isOpen) };
    const link = { href: callHref(span.call), title: span.function, onkeydown, ...chartItem(at) };
    return h(
      'div.label',
      { style: { '--indent': Math.min(indent, MAX_INDENT) } },
      span.children.length ? button(isOpen ? '▾' : '▸', toggle, fold) : h('i'),
      h('a', link, spanName(span)),
      span.waits_in ? h('code', span.waits_in) : span.result !== 0 && statusBadge(span),
    );
  }

  function chart(roots, events) {
    const all = depthFirst(roots, () => true);
    const times = events.map((event) => event.at_ms * 1000);
    const from = Math.min(...all.map((span) => span.from), ...times);
    const length = Math.max(...all.map((span) => span.end), ...times) - from;
    const place = (a, b) => ({ left: percent(a - from, length), width: percent(b - a, length) });
    const row = (span, at) =>
      h(
        'div.span',
        { key: span.key, style: nodeHue(span.node) },
        label(span, at, span.depth - roots[0].depth),
        nodeChip(span.node),
        h(
          'div.track',
          { title: `at ${duration(span.from - from)}, queued ${duration(span.start - span.from)}` },
          h('i.queued', { style: place(span.from, span.start) }),
          h('i.ran', { style: place(span.start, span.end) }),
        ),
        h('span.right', duration(span.end - span.start)),
      );
    const ticks = [h('span', 0), h('span', duration(length / 2)), h('span', duration(length))];
    const rows = depthFirst(roots, (span) => !folded.has(span.key)).map(row);
    if (events.length) rows.unshift(checkpointTrack(events, (at) => percent(at - from, length)));
    return [
      h('div.timeline', { onkeydown: arrowKeys() }, h('div.axis', h('div', ticks)), rows),
      h('div.foot', legend(all), 'Thin bar: queued. Thick bar: running.'),
    ];
  }

  return (roots, events = []) => {
    if (last.roots !== roots) last = { roots, chart: chart(roots, events) };
    return last.chart;
  };
}

function legend(spans) {
  const nodes = Map.groupBy(spans, (span) => span.node);
  const entry = (node) => h('span', nodeChip(node), ': ', count(nodes.get(node).length, 'call'));
  return h('div.legend', [...nodes.keys()].sort(byName).map(entry));
}
