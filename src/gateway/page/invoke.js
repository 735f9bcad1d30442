// One function: its limits, versions and latest calls, and a form that invokes it.

import { activityCard } from './activity.js';
import { actorsPath } from './actors.js';
import { functionPath, json, query } from './api.js';
import { callsTable, latestCalls } from './calls.js';
import { h } from './dom.js';
import { duration, moment, size } from './format.js';
import { repeatedFields } from './repeat.js';
import { schedulesCalling } from './schedules.js';
import { changeReport, versionsCard } from './versions.js';
import { button, callHref, card, empty, endpointLink, facts, field, form, input } from './widgets.js';

const LATEST_CALLS = 15;
/** The number of schedules that are named before a function is removed. */
const NAMED_SCHEDULES = 10;

/** What was typed for each function, for its next call. */
const typed = new Map();

export function functionView(page, user, name) {
  const key = `${user}/${name}`;
  const target = functionPath(key);
  const remove = () =>
    page.act('Removing…', async () => {
      if (!confirm(await removalQuestion(key))) return;
      const { warnings = [] } = await json(target, { method: 'DELETE' });
      page.report(changeReport(`Removed ${key}.`, { warnings }), '#/functions');
    });
  return {
    title: key,
    load: () =>
      Promise.all([
        json(`${target}/versions`),
        latestCalls({ function: key, limit: LATEST_CALLS }),
        json(`calls${query({ function: key, phase: 'failed', limit: LATEST_CALLS })}`),
        json(`function-activity${query({ function: key })}`),
      ]),
    render: ([history, calls, failed, activity]) => [
      h('div.title', h('h1', key), h('div.tools', button('Remove', remove, { class: 'danger' }))),
      h('section.card', about(history.versions[0])),
      activityCard(activity),
      card('Invoke', null, invokeForm(page, target, history.versions[0])),
      card('Recent calls', null, calls.length ? callsTable(calls) : empty('No recent calls.')),
      failed.calls.length > 0 && card('Recent failures', null, callsTable(failed.calls)),
      versionsCard(page, history),
    ],
  };
}

async function removalQuestion(key) {
  const question = `Remove ${key} and all its versions?`;
  const names = await schedulesCalling(key).catch(() => null);
  if (!names) return `${question}\n\nThe node could not check whether any schedules call it.`;
  if (names.length === 0) return question;
  const more = names.length > NAMED_SCHEDULES ? ` and ${names.length - NAMED_SCHEDULES} more` : '';
  const listed = names.slice(0, NAMED_SCHEDULES).join(', ') + more;
  return `${question}\n\nThe calls of these schedules will fail: ${listed}`;
}

/** Opens the function of a call, with the call's input and arguments in the form. */
export function invokeAgain(page, call) {
  const target = functionPath(call.function.split('@')[0]);
  page.act('Loading the input…', async () => {
    let outcome = `The form has the input and arguments of call ${call.call.slice(0, 8)}.`;
    try {
      typed.set(target, await repeatedFields(call.call));
    } catch (error) {
      if (error.status !== 404) throw error;
      typed.set(target, { ...typed.get(target), mpi: call.job?.ranks });
      outcome = `Enter the input and arguments again (${error.message}).`;
    }
    page.report([outcome], `#/${target}`);
  });
}

function about({ limits, settings = {}, ...found }) {
  const variables = { ...settings.environment, ...settings.secrets, ...settings.secret_refs };
  return facts({
    Endpoint:
      settings.http && (found.url ? endpointLink(found.url) : 'This node has no web listener'),
    Access: settings.http && (settings.public ? 'public' : 'with a token'),
    'On disconnect': settings.http && (found.on_disconnect ?? 'cancel'),
    Domains: settings.domains?.join(', '),
    Actors: found.actor && h('a', { href: `#/${actorsPath(found.function)}` }, found.actor),
    Version: found.version_number,
    Uploaded: moment(found.uploaded_ms * 1000),
    Size: size(found.size),
    Memory: size(limits.memory),
    'Reserved cores': found.cpus,
    'Reserved memory': found.reserve_memory && size(found.reserve_memory),
    'Time limit': duration(limits.run_ms * 1000),
    Placement: found.policy,
    Retries: found.retries,
    'Pinned to': found.pin.join(', '),
    Environment: Object.keys(variables).join(', '),
    Network: settings.network?.join(', '),
  });
}

/** Splits at spaces, but not within quotes. */
function words(line) {
  const quoted = /"([^"]*)"|'([^']*)'/g;
  if (/["']/.test(line.replace(quoted, '')))
    throw new Error('A quote in the arguments is not closed.');
  const found = line.match(/(?:"[^"]*"|'[^']*'|[^\s"'])+/g) ?? [];
  return found.map((word) => word.replace(quoted, '$1$2'));
}

function invokeForm(page, target, current) {
  const last = typed.get(target) ?? {};
  // What a repeated call had, where the fields cannot represent it exactly.
  const { original } = last;
  const discard = () => {
    original.input = null;
    page.redraw();
  };
  // Asynchronous, so that the call goes on when the page is left.
  const submit = ({ file, ...fields }) =>
    page.act('Invoking…', async () => {
      typed.set(target, { ...fields, original });
      const { text, args = '', mpi, actor, timeout } = fields;
      const arg = args === original?.line ? original.args : words(args);
      const parameters = query({ async: true, arg, mpi, actor, timeout });
      const body = file.name ? file : (original?.input ?? text);
      const { call } = await json(`${target}/invoke${parameters}`, { method: 'POST', body });
      location.hash = callHref(call);
    });
  const actorField = field('Actor key', input('actor', { value: last.actor, required: true }));
  const programFields = [
    field('Arguments', input('args', { value: last.args, placeholder: 'one "and another"' })),
    field('MPI ranks', input('mpi', { value: last.mpi, type: 'number', min: 1, placeholder: 'none' })),
  ];
  return form(
    'fields',
    submit,
    original?.input
      ? h(
          'div.result',
          `The original input (${size(original.input.size)}) is sent unchanged.`,
          button('Enter another', discard),
        )
      : field('Input', h('textarea', { name: 'text', rows: 3, spellcheck: 'false' }, last.text)),
    h(
      'div.row',
      field('Or an input file', input('file', { type: 'file' })),
      current.actor ? actorField : programFields,
      field('Timeout', input('timeout', { value: last.timeout, placeholder: '5m' })),
    ),
    h('button.primary', 'Invoke'),
  );
}
