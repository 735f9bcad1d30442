// The retained versions of a function, each of which can be downloaded or restored.

import { UPLOAD_MS, download, functionPath, json, query } from './api.js';
import { h } from './dom.js';
import { moment, size } from './format.js';
import { badge, button, card, table } from './widgets.js';

/** Describes the response to an upload or a rollback, in one sentence per line. */
export function changeReport(headline, { kept = [], dropped = [], warnings = [] }) {
  return [
    headline,
    kept.length > 0 && `Kept: ${kept.join(', ')}.`,
    dropped.length > 0 && `Dropped: ${dropped.join(', ')}.`,
    ...warnings.map((warning) => `Warning: ${warning}`),
  ].filter(Boolean);
}

function origin(version) {
  if (version.origin === 'rollback') return `rollback to ${version.restored_from}`;
  return version.origin === 'config' ? 'settings' : version.origin;
}

export function versionsCard(page, { function: key, versions }) {
  const target = functionPath(key);
  const save = (number) =>
    page.act('Downloading…', () =>
      download(
        `${target}/module${query({ version_number: number })}`,
        `${key.split('/')[1]}-v${number}.wasm`,
      ),
    );
  const restore = (number) =>
    confirm(`Roll ${key} back to the module and settings of version ${number}?`) &&
    page.act('Rolling back…', async () => {
      // The node may have to compile the module or take its snapshot again.
      const options = { method: 'POST', signal: AbortSignal.timeout(UPLOAD_MS) };
      const now = await json(`${target}/rollback${query({ version_number: number })}`, options);
      page.report(changeReport(`Restored version ${number} as version ${now.version_number}.`, now));
    });
  const actions = (version) =>
    h(
      'div.actions',
      version !== versions[0] &&
        button('Roll back', () => restore(version.version_number), { name: 'rollback' }),
      button('Download', () => save(version.version_number), { name: 'download' }),
    );
  const label = (version) => [
    `${version.version_number} `,
    version === versions[0] && badge('good', 'current'),
  ];
  return card(
    'Versions',
    null,
    table(versions, (version) => version.version_number, [
      ['Version', label],
      ['Change', origin, 'name'],
      ['Created', (version) => moment(version.uploaded_ms * 1000), 'wide'],
      ['Module', ({ hash }) => h('span.id', { title: hash }, hash.slice(0, 12)), 'wide'],
      ['Size', (version) => size(version.size), 'right wide'],
      ['', actions],
    ]),
  );
}
