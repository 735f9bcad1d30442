// The outcomes of the calls that a call has chained, with the first ones that failed.

import { h } from './dom.js';
import { count, number } from './format.js';
import { badge, callLink, card, empty, nodeChip, table } from './widgets.js';

export function childrenCard({ succeeded, failed, unfinished, failures }) {
  const counts = [
    `${number(succeeded)} succeeded`,
    `${number(failed)} failed`,
    unfinished > 0 && `${number(unfinished)} unfinished`,
  ];
  const tone = failed > 0 ? 'bad' : unfinished > 0 ? 'live' : 'good';
  const summary = badge(tone, counts.filter(Boolean).join(', '));
  if (failed === 0) return card('Children', summary, empty('No child has failed.'));
  // The first line of a trap is its cause. The child's own view has the backtrace.
  const cause = ({ result, error }) =>
    error ? `${error.code}: ${error.detail.split('\n')[0]}` : `returned ${result}`;
  return card(
    'Children',
    summary,
    table(failures, (child) => child.call, [
      ['Failed child', (child) => callLink(child.call)],
      ['Function', (child) => child.function, 'wide'],
      ['Node', (child) => nodeChip(child.node), 'wide'],
      ['Error', cause, 'name'],
    ]),
    failed > failures.length &&
      h('div.foot', `The first ${failures.length} of ${count(failed, 'failure')}`),
  );
}
