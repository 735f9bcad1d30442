// The actors of all functions, or of one. Each can be upgraded and deleted.

import { UPLOAD_MS, functionPath, json, path, query } from './api.js';
import { h } from './dom.js';
import { size } from './format.js';
import { badge, button, card, empty, nodeChip, table } from './widgets.js';

/** Actors on one page. A node reads each one separately, at every refresh. */
const PAGE = 100;
const TONES = { active: 'live', hibernated: 'idle', lost: 'bad' };

/** The path of the actors of a function that is named as `user/name`. */
export function actorsPath(key) {
  const [user, name] = key.split('/');
  return path`actors/${user}/${name}`;
}

export function actorsView(page, user, name) {
  const filter = name ? { function: `${user}/${name}` } : { user };
  const title = user ? `Actors of ${filter.function ?? user}` : 'Actors';
  let after = '';
  const turnTo = (cursor) => {
    after = cursor;
    page.refresh();
  };
  return {
    title,
    load: () => json(`actors${query({ ...filter, limit: PAGE, after })}`),
    render({ actors, next }) {
      // A page omits recently deleted actors, so an empty one need not be the only one.
      const none = after || next
        ? empty('No actors on this page.')
        : empty('No actors. Create one with ', h('code', 'faasm invoke --actor KEY'), '.');
      const pages = [
        after !== '' && button('First page', () => turnTo('')),
        next && button('Next page', () => turnTo(next)),
      ];
      return [
        h('h1', title),
        card(
          'Active and hibernated',
          null,
          actors.length ? list(page, actors) : none,
          pages.some(Boolean) && h('div.foot', pages),
        ),
      ];
    },
  };
}

function list(page, actors) {
  return table(actors, (one) => `${one.function}/${one.key}`, [
    ['Function', (one) => h('a', { href: `#/${functionPath(one.function)}` }, one.function)],
    ['Key', (one) => one.key, 'name'],
    ['Mode', (one) => one.mode, 'wide'],
    ['Status', (one) => badge(TONES[one.status], one.status)],
    ['Node', (one) => one.node && nodeChip(one.node), 'wide'],
    ['Version', (one) => one.version_number, 'right wide'],
    ['Stored', (one) => size(one.stored_bytes), 'right wide'],
    ['', (one) => actions(page, one)],
  ]);
}

function actions(page, actor) {
  const send = (method, action = '') =>
    json(actorsPath(actor.function) + action + query({ actor: actor.key }), {
      method,
      // An upgrade waits for the actor's earlier messages.
      signal: AbortSignal.timeout(UPLOAD_MS),
    });
  const upgrade = () => page.act('Upgrading…', () => send('POST', '/upgrade'));
  const remove = () =>
    confirm(`Delete the actor ${JSON.stringify(actor.key)} of ${actor.function} and its variables?`) &&
    page.act('Deleting…', () => send('DELETE'));
  return h(
    'div.actions',
    actor.outdated && button('Upgrade', upgrade, { name: 'upgrade', key: 'upgrade' }),
    button('Delete', remove, { name: 'delete', key: 'delete', class: 'danger' }),
  );
}
