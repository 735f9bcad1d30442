// The checkpoints and restarts of an MPI job.

import { h } from './dom.js';
import { count, duration, moment, size } from './format.js';
import { badge, card, empty, table } from './widgets.js';

const TONES = { committed: 'good', skipped: 'warn', suspended: 'idle', restarted: 'live' };

function details({ kind, checkpoint, reason, nodes }) {
  if (kind === 'restarted') {
    const from = checkpoint ? `checkpoint ${checkpoint.number}` : 'the beginning';
    return `From ${from}, on ${nodes.join(', ')}: ${reason}`;
  }
  if (!checkpoint) return reason;
  const { number, bytes, written_bytes: written, stop_ms: stop, pause_ms: pause } = checkpoint;
  const times = `stopped in ${duration(stop * 1000)}, paused ${duration(pause * 1000)}`;
  return `Checkpoint ${number}: ${size(bytes)}, ${size(written)} new, ${times}`;
}

/** A row of the timeline. `position` maps a time in microseconds to a CSS length. */
export function checkpointTrack(events, position) {
  const mark = (event) =>
    h('i.mark', {
      class: TONES[event.kind],
      title: [moment(event.at_ms * 1000), event.kind, details(event)].join('\n'),
      style: { left: position(event.at_ms * 1000) },
    });
  const label = h('div.label', h('i'), 'checkpoints');
  return h('div.span', { key: 'checkpoints' }, label, h('span'), h('div.track', events.map(mark)));
}

export function checkpointsCard({ last, skipped, restarts, events }) {
  const totals = `${last?.number ?? 0} committed, ${skipped} skipped, ${count(restarts, 'restart')}`;
  const columns = [
    ['Time', (event) => moment(event.at_ms * 1000)],
    ['Event', (event) => badge(TONES[event.kind], event.kind)],
    ['Details', details],
  ];
  const list = () => h('div.events', table(events.toReversed(), (event) => event.at_ms, columns));
  return card('Checkpoints', h('span.muted', totals), events.length ? list() : empty('No checkpoints.'));
}
