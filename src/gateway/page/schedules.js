// Schedules with their last results. Each can be run now, paused, resumed and deleted.

import { functionPath, json, path, query } from './api.js';
import { h } from './dom.js';
import { duration, moment } from './format.js';
import { badge, button, callHref, callLink, card, empty, statusBadge, table } from './widgets.js';

/** Schedules on one page. A node reads each one separately, at every refresh. */
const PAGE = 100;

/** The names of all schedules that call a function. */
export async function schedulesCalling(key) {
  const user = key.split('/')[0];
  const names = [];
  for (let after = ''; after !== undefined; ) {
    const { schedules, next } = await json(`schedules${query({ user, after })}`);
    names.push(...schedules.filter((one) => one.function === key).map((one) => one.schedule));
    after = next;
  }
  return names;
}

export function schedulesView(page) {
  let after = '';
  const turnTo = (cursor) => {
    after = cursor;
    page.refresh();
  };
  return {
    title: 'Schedules',
    load: () => json(`schedules${query({ limit: PAGE, after })}`),
    render({ schedules, next }) {
      const none = empty('No schedules. Create one with ', h('code', 'faasm schedule add'), '.');
      const pages = [
        after !== '' && button('First page', () => turnTo('')),
        next && button('Next page', () => turnTo(next)),
      ];
      return [
        h('h1', 'Schedules'),
        card(
          'Cron schedules',
          null,
          schedules.length ? list(page, schedules) : none,
          pages.some(Boolean) && h('div.foot', pages),
        ),
      ];
    },
  };
}

function list(page, schedules) {
  const functionLink = (key) => h('a', { href: `#/${functionPath(key)}` }, key);
  return table(schedules, (one) => one.schedule, [
    ['Schedule', (one) => one.schedule],
    ['When', (one) => [h('code', one.cron), h('span.muted', ` ${one.zone}`)], 'wide'],
    ['Function', (one) => functionLink(one.function), 'wide'],
    ['Next', nextTime],
    ['Last result', (one) => lastResult(one.last_run)],
    ['', (one) => actions(page, one)],
  ]);
}

function nextTime({ paused, next_ms: next }) {
  if (paused) return badge('warn', 'paused');
  const remaining = Math.ceil((next - Date.now()) / 1000);
  const text = remaining > 0 ? `in ${duration(remaining * 1e6)}` : 'now';
  return h('span', { title: moment(next * 1000) }, text);
}

function lastResult(run) {
  if (!run) return h('span.muted', 'none');
  const title = run.error && `${run.error.code}: ${run.error.detail}`;
  return h('div.result', { title }, statusBadge(run), moment(run.due_ms * 1000), callLink(run.call));
}

function actions(page, { schedule, paused }) {
  const [user, name] = schedule.split('/');
  const target = path`schedules/${user}/${name}`;
  const post = (action) => json(`${target}/${action}`, { method: 'POST' });
  const run = () =>
    page.act('Starting…', async () => {
      location.hash = callHref((await post('run')).call);
    });
  const remove = () =>
    confirm(`Delete the schedule ${schedule}?`) &&
    page.act('Deleting…', () => json(target, { method: 'DELETE' }));
  return h(
    'div.actions',
    button('Run now', run, { name: 'run' }),
    paused
      ? button('Resume', () => page.act('Resuming…', () => post('resume')), { name: 'resume' })
      : button('Pause', () => page.act('Pausing…', () => post('pause')), { name: 'pause' }),
    button('Delete', remove, { name: 'delete', class: 'danger' }),
  );
}
