// The rate, the errors and the latency of functions in the last five minutes.

import { duration, number } from './format.js';
import { badge, card, empty, facts, silentNodes } from './widgets.js';

const rounded = (value) => number(Number(value.toPrecision(2)));

function rate({ calls }, seconds) {
  const perSecond = calls / seconds;
  return perSecond < 1 ? `${rounded(60 * perSecond)}/min` : `${rounded(perSecond)}/s`;
}

const errors = ({ calls, failed }) =>
  failed ? badge('bad', `${number(failed)} (${rounded((100 * failed) / calls)}%)`) : '0';

/** Columns for a table of functions. */
export function activityColumns({ functions, window_s: seconds }) {
  const byName = new Map(functions.map((one) => [one.function, one]));
  const cell = (show) => (row) => byName.has(row.function) && show(byName.get(row.function));
  return [
    ['Rate', cell((one) => rate(one, seconds)), 'right wide'],
    ['Errors', cell(errors), 'right'],
    ['p99', cell((one) => duration(one.p99_us)), 'right wide'],
  ];
}

/** The activity of one function. */
export function activityCard(activity) {
  const [one] = activity.functions;
  const figures =
    one &&
    facts({
      Calls: number(one.calls),
      Rate: rate(one, activity.window_s),
      Errors: errors(one),
      'Median latency': duration(one.p50_us),
      '99th percentile': duration(one.p99_us),
    });
  return card('Last five minutes', null, silentNodes(activity), figures ?? empty('No calls.'));
}
