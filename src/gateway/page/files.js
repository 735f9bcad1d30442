// A user's files: directories with uploads, and single files with a preview.

import { download, json, query, unlessMissing } from './api.js';
import { h } from './dom.js';
import { count, moment, size } from './format.js';
import { knownUsers } from './state.js';
import { button, card, empty, facts, field, form, input, preview, table } from './widgets.js';

/** Entries on one page. */
const PAGE = 200;

/** The path of an entry, both in the API and in the UI. `parts` begins with the user. */
const filePath = (parts) => `files/${parts.map(encodeURIComponent).join('/')}`;
const fileHref = (parts) => `#/${filePath(parts)}`;
const isDirectory = (entry) => entry.kind === "folder";
const modified = (entry) => moment(Date.parse(entry.modified) * 1000);

/** The browser resolves `.` and `..` in a URL, which would address another entry or route. */
function checkName(name) {
  if (/^\.{0,2}$|\//.test(name)) throw new Error(`“${name}” is not a valid name.`);
}

export function filesView(page, ...given) {
  let users;
  let after = '';
  let content = {};
  const turnTo = (cursor) => {
    after = cursor;
    page.refresh();
  };
  return {
    title: given.join('/') || 'Files',
    async load() {
      const parts = given.length ? given : [page.me.user];
      parts.forEach(checkName);
      users ??= await knownUsers(page.me);
      const target = filePath(parts);
      const entry = await json(`${target}?info`);
      if (isDirectory(entry)) {
        return { parts, entry, listing: await json(target + query({ most: PAGE, after })) };
      }
      if (entry.kind === 'file' && content.etag !== entry.etag) {
        content = { etag: entry.etag, shown: await preview(page, target, entry.size, entry.name) };
      }
      return { parts, entry };
    },
    render({ parts, entry, listing }) {
      const isRoot = parts.length === 1;
      const leave = () => page.report([`Deleted ${parts.join('/')}.`], fileHref(parts.slice(0, -1)));
      const tools = isRoot
        ? page.me.role === 'admin' && userForm(users)
        : actions(page, parts, entry, leave);
      const pages = [
        after !== '' && button('First page', () => turnTo('')),
        listing?.next && button('Next page', () => turnTo(listing.next)),
      ];
      return [
        h('div.title', h('h1', breadcrumbs(parts)), h('div.tools', tools)),
        listing
          ? h(
              'div.columns.aside',
              card(
                'Files',
                null,
                listing.files.length ? list(page, parts, listing.files) : empty('No files.'),
                pages.some(Boolean) && h('div.foot', pages),
              ),
              card('Add', null, uploadForm(page, parts), directoryForm(page, parts)),
            )
          : [h('section.card', about(entry)), content.shown && card('Content', null, content.shown)],
      ];
    },
  };
}

function breadcrumbs(parts) {
  const parent = (name, at) => [h('a', { href: fileHref(parts.slice(0, at + 1)) }, name), '/'];
  return [parts.slice(0, -1).map(parent), parts.at(-1)];
}

function userForm(users) {
  const open = ({ user }) => {
    location.hash = fileHref([user.trim()]);
  };
  const attributes = { placeholder: 'User', 'aria-label': 'User', list: 'users', required: true };
  const options = users.map((value) => h('option', { value }));
  return form(
    'search',
    open,
    input('user', attributes),
    h('datalist', { id: 'users' }, options),
    h('button', 'Open'),
  );
}

function about(entry) {
  return facts({
    Size: size(entry.size),
    Modified: modified(entry),
    Mode: entry.mode,
    'Link to': entry.target,
  });
}

function list(page, directory, entries) {
  const name = (entry) => [
    h('a', { href: fileHref([...directory, entry.name]) }, entry.name, isDirectory(entry) && '/'),
    entry.target && h('span.muted', ` → ${entry.target}`),
  ];
  return table(entries, (entry) => entry.name, [
    ['Name', name, 'name'],
    ['Size', (entry) => entry.kind === 'file' && size(entry.size), 'right'],
    ['Modified', modified, 'right wide'],
    ['', (entry) => actions(page, [...directory, entry.name], entry), 'wide'],
  ]);
}

function actions(page, parts, entry, onDeleted) {
  const target = filePath(parts);
  const recursive = isDirectory(entry);
  const save = () =>
    page.act('Downloading…', () =>
      download(target + query({ pack: recursive }), parts.at(-1) + (recursive ? '.tar' : '')),
    );
  const remove = () =>
    confirm(`Delete ${parts.join('/')}${recursive ? ' and everything in it' : ''}?`) &&
    page.act('Deleting…', async () => {
      await json(target + query({ recursive }), { method: 'DELETE' });
      onDeleted?.();
    });
  return h(
    'div.actions',
    entry.kind !== 'link' && button('Download', save, { name: 'download' }),
    button('Delete', remove, { name: 'delete', class: 'danger' }),
  );
}

function uploadForm(page, directory) {
  const onsubmit = (event) => {
    event.preventDefault();
    const files = [...event.target.elements.files.files];
    page.act(`Uploading ${count(files.length, 'file')}…`, async () => {
      let uploaded = 0;
      for (const file of files) {
        try {
          uploaded += Number(await upload([...directory, file.name], file));
        } catch (cause) {
          const before = `${uploaded} of ${count(files.length, 'file')} uploaded`;
          throw new Error(`${file.name}: ${cause.message} (${before})`, { cause });
        }
      }
      event.target.reset();
      page.report([`Uploaded ${count(uploaded, 'file')}.`]);
    });
  };
  return h(
    'form.fields',
    { onsubmit },
    field('Files', input('files', { type: 'file', multiple: true, required: true })),
    h('button.primary', 'Upload'),
  );
}

/** Returns false if the user chooses to keep an existing file. */
async function upload(parts, file) {
  const target = filePath(parts);
  const existing = await json(`${target}?info`).catch(unlessMissing);
  if (existing && !confirm(`Replace ${parts.join('/')}?`)) return false;
  await json(target, { method: 'PUT', body: file });
  return true;
}

function directoryForm(page, parent) {
  const submit = ({ directory }) =>
    page.act('Creating…', async () => {
      checkName(directory);
      await json(`${filePath([...parent, directory])}?folder`, { method: 'PUT' });
      location.hash = fileHref([...parent, directory]);
    });
  const attributes = { placeholder: 'New directory', 'aria-label': 'New directory', required: true };
  return form('search padded', submit, input('directory', attributes), h('button', 'Create'));
}
