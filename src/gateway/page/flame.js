// A flame graph of a tree. Calls of one function on one node below the same frame are one frame.
// Children run side by side, so a frame is as wide as its own time and all of theirs together.

import { h } from './dom.js';
import { byName, count, duration, percent, sum } from './format.js';
import { arrowKeys, button, card, chartItem, nodeHue } from './widgets.js';

/** Narrower frames are not drawn: a share of the whole width. */
const NARROWEST = 0.002;

/** The time of a call in which none of its children lived. */
function ownTime({ start, end, children }) {
  let own = 0;
  let reached = start;
  for (const child of children.toSorted((a, b) => a.from - b.from)) {
    own += Math.max(Math.min(child.from, end) - reached, 0);
    reached = Math.max(reached, child.end);
  }
  return own + Math.max(end - reached, 0);
}

function framesOf(spans) {
  const groups = Map.groupBy(
    spans,
    (span) => `${span.rank === undefined ? span.function : 'ranks'} on ${span.node}`,
  );
  return [...groups.keys()].sort(byName).map((name) => {
    const calls = groups.get(name);
    const own = sum(calls, ownTime);
    const children = framesOf(calls.flatMap((call) => call.children));
    return { name, calls, own, children, total: own + sum(children, (child) => child.total) };
  });
}

const describe = ({ name, calls, total, own }) =>
  `${name}: ${count(calls.length, 'call')}, ${duration(total)} total, ${duration(own)} self`;

/** Places frames side by side from `left`; of those above the zoom only the one that leads to it. */
function layOut(frames, zoom, { left, width, total, above }, into = []) {
  const chosen = frames.find((frame) => frame.name === zoom[above.length]);
  for (const frame of chosen ? [chosen] : frames) {
    const share = chosen ? 1 : (width * frame.total) / (total || 1);
    const place = { left, width: share, total: frame.total, above: [...above, frame.name] };
    left += share;
    if (share < NARROWEST) continue;
    into.push({ frame, ...place });
    layOut(frame.children, chosen ? zoom : [], place, into);
  }
  return into;
}

/** Draws frames that have a `name`, a `total` and `children`, and remembers the zoom. */
export function flameChart(page, { describe, hue }) {
  let zoom = [];
  let pointedAt = 'Select a frame to zoom in.';
  const zoomTo = (names) => () => {
    zoom = names;
    page.redraw();
  };

  function box({ frame, left, width, above }, at) {
    const place = { left: percent(left, 1), width: percent(width, 1), '--row': above.length - 1 };
    return button(frame.name, zoomTo(above), {
      key: above.join(),
      title: describe(frame),
      style: { ...place, ...hue(frame) },
      onfocus() {
        pointedAt = describe(frame);
        page.redraw();
      },
      ...chartItem(at),
    });
  }

  function draw(frames) {
    const total = sum(frames, (frame) => frame.total);
    const boxes = layOut(frames, zoom, { left: 0, width: 1, total, above: [] });
    const style = { '--rows': Math.max(1, ...boxes.map(({ above }) => above.length)) };
    return [h('div.flame', { style, onkeydown: arrowKeys() }, boxes.map(box)), h('div.foot', pointedAt)];
  }

  return { draw, zoomOut: () => zoom.length > 1 && button('Zoom out', zoomTo([])) };
}

export function flameGraph(page) {
  const chart = flameChart(page, { describe, hue: (frame) => nodeHue(frame.calls[0].node) });
  return (roots) => card('Flame graph', chart.zoomOut(), chart.draw(framesOf(roots)));
}
