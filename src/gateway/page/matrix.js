// Communication matrix in an MPI job.

import { h } from './dom.js';
import { count, number, percent, size, sum } from './format.js';
import { arrowKeys, card, chartItem, choice } from './widgets.js';

/** Up to so many columns show numbers; of more, only so many get a heading. */
const NUMBERED = 12;
const HEADINGS = 8;

const amount = ({ bytes, messages }) => `${size(bytes)} in ${count(messages, 'message')}`;

export function trafficMatrix(page) {
  const state = { measure: 'bytes', chosen: null };
  const change = (changed) => {
    Object.assign(state, changed);
    page.redraw();
  };

  return ({ ranks, group, cells }) => {
    const { measure, chosen } = state;
    const firsts = Array.from({ length: Math.ceil(ranks / group) }, (_, at) => at * group);
    const isDense = firsts.length > NUMBERED;
    const step = isDense ? Math.ceil(firsts.length / HEADINGS) : 1;
    const byPair = new Map(cells.map((cell) => [`${cell.from} ${cell.to}`, cell]));
    const sent = (from, to) => byPair.get(`${from} ${to}`) ?? { bytes: 0, messages: 0 };
    const most = Math.max(0, ...cells.map((cell) => cell[measure]));
    const format = measure === 'bytes' ? size : number;
    const name = (first) =>
      group === 1 ? `rank ${first}` : `ranks ${first}–${Math.min(first + group, ranks) - 1}`;
    const describe = (from, to) => `${name(from)} to ${name(to)}: ${amount(sent(from, to))}`;

    const cell = (from, to) => {
      const value = sent(from, to)[measure];
      const attributes = {
        class: value > 0 && 'sent',
        style: { '--share': percent(value, most) },
        title: describe(from, to),
        onfocus: () => change({ chosen: [from, to] }),
        ...chartItem(from + to),
      };
      return h('td', attributes, !isDense && value > 0 && h('span.wide', format(value)));
    };
    const heading = (scope) => (first, at) => h('th', { scope }, at % step === 0 && first);
    const row = (from, at) =>
      h(
        'tr',
        heading('row')(from, at),
        firsts.map((to) => cell(from, to)),
      );
    const matrix = h(
      'table.matrix',
      {
        class: isDense && 'dense',
        style: { '--side': firsts.length },
        onkeydown: arrowKeys(firsts.length),
      },
      h('caption', 'Rows: senders. Columns: receivers.', group > 1 && ` ${group} ranks each.`),
      h('thead', h('tr', h('td'), firsts.map(heading('col')))),
      h('tbody', firsts.map(row)),
    );
    const all = {
      bytes: sum(cells, (one) => one.bytes),
      messages: sum(cells, (one) => one.messages),
    };
    return card(
      'Communication matrix',
      choice({ bytes: 'Bytes', messages: 'Messages' }, measure, (next) =>
        change({ measure: next }),
      ),
      h('div.padded', matrix),
      h(
        'div.foot',
        chosen ? describe(...chosen) : amount(all),
        h('span', '0 ', h('i.scale'), ' ', format(most)),
      ),
    );
  };
}
