// Where the threads of a call and of its descendants are, or were when they failed.

import { json } from './api.js';
import { h } from './dom.js';
import { count } from './format.js';
import { button, card, empty, silentNodes } from './widgets.js';

/** A group names only this many of its threads. */
const MOST_THREADS = 12;

const frameLine = ({ function: name, file, line, kind }, at) =>
  `#${at} ${name}${file ? ` at ${file}` : ''}${line ? `:${line}` : ''}${kind === 'inlined' ? ' (inlined)' : ''}`;

function threadLine({ rank, call, thread, node, detail }) {
  const owner = rank === undefined ? `call ${call.slice(0, 8)}` : `rank ${rank}`;
  return `${owner}${thread === undefined ? '' : `, thread ${thread}`} on ${node}${detail ? `: ${detail}` : ''}`;
}

function stackGroup({ function: name, activity, frames, threads }, at) {
  const listed = threads.slice(0, MOST_THREADS).map(threadLine);
  if (threads.length > MOST_THREADS) listed.push(`and ${threads.length - MOST_THREADS} more`);
  return h(
    'div.stack',
    { key: at },
    h('h3', `${count(threads.length, 'thread')} of ${name}: ${activity}`),
    h('p.muted', listed.join('; ')),
    frames.length > 0 && h('pre', frames.map(frameLine).join('\n')),
  );
}

/** Returns a function that renders the card. Stacks are read on request, because that wakes the threads. */
export function stacksCard(page, target) {
  let stacks;
  const read = () =>
    page.act('Reading the stacks…', async () => {
      stacks = await json(`${target}/stack`);
    });

  function content(call) {
    const hasEnded = call.phase === 'done';
    if (!stacks) return empty(hasEnded ? 'Shows where the threads were at the failure.' : 'Shows where the threads are now.');
    return [
      silentNodes(stacks),
      stacks.groups.length ? stacks.groups.map(stackGroup) : empty('No node has a stack of this call.'),
      stacks.omitted > 0 && h('div.foot', `${count(stacks.omitted, 'further thread')} omitted`),
    ];
  }

  return (call) =>
    Boolean(call.phase !== 'done' || call.error || stacks) &&
    card('Stacks', button(stacks ? 'Refresh' : 'Show stacks', read, { name: 'stacks' }), content(call));
}
