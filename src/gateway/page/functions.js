// The list of functions, and the upload of one.

import { activityColumns } from './activity.js';
import { UPLOAD_MS, functionPath, json, query } from './api.js';
import { h } from './dom.js';
import { count, moment, size } from './format.js';
import { changeReport } from './versions.js';
import { card, empty, endpointLink, field, form, input, select, silentNodes, table } from './widgets.js';

/** Rows that are drawn; the search finds the others. */
const ROWS = 200;
/** The size limit of a module with its layers. */
const MAX_MODULE = 256 << 20;
const NAME = '[\\w\\-][\\w.\\-]{0,63}';
const KEEP = { '': 'keep or default' };
const POLICIES = { ...KEEP, 'bin-pack': 'bin-pack', spread: 'spread', locality: 'locality' };
const OUTPUTS = { ...KEEP, function: 'set by function', stdout: 'stdout' };
const ACTOR_MODES = { ...KEEP, volatile: 'volatile', durable: 'durable' };
const ACCESS = { ...KEEP, no: 'no', token: 'with a token', public: 'public' };
/** The settings that each choice of access removes from an existing function. */
const UNSET_BY_ACCESS = { no: ['http', 'public', 'domain'], token: ['public'] };

export function functionsView(page) {
  let search = '';
  const oninput = (event) => {
    search = event.target.value.trim().toLowerCase();
    page.redraw();
  };
  const box = input('search', {
    type: 'search',
    placeholder: 'Search',
    'aria-label': 'Search',
    oninput,
  });
  return {
    title: 'Functions',
    load: () => Promise.all([json('functions'), json('function-activity')]),
    render([{ functions }, activity]) {
      const found = functions.filter((one) => one.function.toLowerCase().includes(search));
      const none = functions.length
        ? empty('No matching functions.')
        : empty('No functions yet. Create one with ', h('code', 'faasm new hello'), '.');
      const more =
        found.length > ROWS && h('div.foot', `${ROWS} of ${count(found.length, 'function')}`);
      return [
        h('h1', 'Functions'),
        silentNodes(activity),
        h(
          'div.columns.aside',
          card('Uploaded', h('div.search', box), found.length ? list(found, activity) : none, more),
          card('Upload', null, uploadForm(page)),
        ),
      ];
    },
  };
}

function list(functions, activity) {
  return table(functions.slice(0, ROWS), (one) => one.function, [
    [
      'Function',
      (one) => h('a', { href: `#/${functionPath(one.function)}` }, one.function),
      'name',
    ],
    ['Endpoint', (one) => one.url && endpointLink(one.url, 'Open')],
    ...(activity.functions.length ? activityColumns(activity) : []),
    ['Placement', (one) => one.policy, 'wide'],
    ['Version', (one) => one.version_number, 'right wide'],
    ['Size', (one) => size(one.size), 'right'],
    ['Uploaded', (one) => moment(one.uploaded_ms * 1000), 'right wide'],
  ]);
}

function uploadForm(page) {
  const submit = ({ module, name, endpoint, domain, output, ...options }) =>
    page.act(`Uploading and compiling ${size(module.size)}…`, async () => {
      if (module.size > MAX_MODULE) throw new Error(`The module size limit is ${size(MAX_MODULE)}.`);
      const target = functionPath(
        name.includes('/') ? name.trim() : `${page.me.user}/${name.trim()}`,
      );
      const web = {
        http: endpoint === 'token' || endpoint === 'public',
        public: endpoint === 'public',
        domain: domain.split(/[\s,]+/).filter(Boolean),
      };
      const signal = AbortSignal.timeout(UPLOAD_MS);
      const parameters = query({
        ...options,
        ...web,
        keep_settings: true,
        output: output === 'stdout' && output,
        unset: [
          ...(UNSET_BY_ACCESS[endpoint] ?? []),
          ...(web.domain.length ? ['domain'] : []),
          ...(output === 'function' ? ['output=stdout'] : []),
        ],
      });
      const now = await json(target + parameters, { method: 'PUT', body: module, signal });
      page.report(changeReport(`Uploaded version ${now.version_number}.`, now), `#/${target}`);
    });
  // As the field's default, which leaves alone what was typed.
  const suggestName = ({ target }) => {
    const stem = target.files[0]?.name.replace(/\.wasm$/i, '').replace(/[^\w.-]+/g, '-');
    if (stem) target.form.elements.name.defaultValue = `${page.me.user}/${stem}`;
  };
  const name = {
    required: true,
    placeholder: `${page.me.user}/hello`,
    pattern: `\\s*(${NAME}/)?${NAME}\\s*`,
    title: 'NAME or USER/NAME, using letters, digits, _ - and .',
  };
  return form(
    'fields',
    submit,
    field(
      'Module (.wasm)',
      input('module', { type: 'file', required: true, onchange: suggestName }),
    ),
    field('Name', input('name', name)),
    h(
      'div.row',
      field('Memory', input('memory', { placeholder: 'keep or 1GiB' })),
      field('Time limit', input('run_time', { placeholder: 'keep or 5m' })),
      field('Reserved cores', input('cpus', { placeholder: 'keep or none' })),
      field('Reserved memory', input('reserve_memory', { placeholder: 'keep or none' })),
      field('Placement', select('policy', POLICIES)),
      field('Output', select('output', OUTPUTS)),
      field('Web endpoint', select('endpoint', ACCESS)),
      field('Domains', input('domain', { placeholder: 'keep or none' })),
      field('Actors', select('actor', ACTOR_MODES)),
    ),
    h('p.muted', 'An existing function keeps its secrets and all settings that you do not change.'),
    h('button.primary', 'Upload'),
  );
}
