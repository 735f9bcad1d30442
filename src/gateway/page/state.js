// The state: which node owns which shard, the values on each, and one value.

import { json, path, query } from './api.js';
import { h } from './dom.js';
import { byName, count, size, sum } from './format.js';
import { lockQueue, valueHref } from './locks.js';
import { arrowKeys, badge, button, card, chartItem, empty, facts, form, input } from './widgets.js';
import { nodeChip, nodeHue, preview, table } from './widgets.js';

/** Shards in a row, as in charts.css. */
const COLUMNS = 16;
/** Values of one page, and the most users that are searched for the first values to show. */
const PAGE = 500;
const SEARCHED = 10;

/** Outlives the view, so that going back finds the list as it was left. */
const filter = { user: '', prefix: '', after: '', shard: null };

const lacksCopies = (shard) => shard.targets.some((node) => !shard.in_sync.includes(node));
const listValues = (user, fields) => json(path`state/${user}` + query(fields));

/** The users that the caller may choose from. Names can have functions without being users. */
export async function knownUsers(me) {
  if (me.role !== 'admin') return [me.user];
  const [{ functions }, { users }] = await Promise.all([json('functions'), json('users')]);
  const owners = functions.map((one) => one.function.split('/')[0]);
  return [...new Set([me.user, ...owners, ...users.map((one) => one.user)])];
}

async function firstWithValues(users) {
  for (const user of users.slice(0, SEARCHED)) {
    if ((await listValues(user, { limit: 1 })).values.length) return user;
  }
  return users[0];
}

export function stateView(page) {
  let users;
  const change = (changed) => {
    Object.assign(filter, changed);
    page.refresh();
  };
  return {
    title: 'State',
    async load() {
      users ??= await knownUsers(page.me);
      filter.user ||= await firstWithValues(users);
      const { user, prefix, after } = filter;
      const failed = (error) => ({ values: [], problem: error.message });
      return Promise.all([
        json('shards'),
        listValues(user, { prefix, after, limit: PAGE }).catch(failed),
      ]);
    },
    render: ([{ shards }, listed]) => [
      h('h1', 'State'),
      shardsCard(shards, listed.values, change),
      card('Values', searchForm(page.me, users, change), valuesList(shards, listed, change)),
    ],
  };
}

function describe({ shard, owner, in_sync: inSync }, values) {
  const here = values.filter((value) => value.shard === shard);
  const held = `${count(here.length, 'listed value')}, ${size(sum(here, (value) => value.size))}`;
  return `Shard ${shard}: primary ${owner}, in sync on ${inSync.join(', ')}; ${held}`;
}

function shardsCard(shards, values, change) {
  const used = new Set(values.map((value) => value.shard));
  const cell = (shard, at) =>
    button(h('span.wide', at), () => change({ shard: filter.shard === at ? null : at }), {
      class: `${used.has(at) ? 'used' : ''} ${lacksCopies(shard) ? 'lacking' : ''}`,
      style: nodeHue(shard.owner),
      title: describe(shard, values),
      'aria-pressed': String(filter.shard === at),
      ...chartItem(at),
    });
  const owners = Map.groupBy(shards, (shard) => shard.owner);
  const entry = (node) => h('span', nodeChip(node), `: ${count(owners.get(node).length, 'shard')}`);
  const lacking = shards.filter(lacksCopies).length;
  const chosen = shards[filter.shard];
  return card(
    'Shards',
    lacking ? badge('bad', `${lacking} degraded`) : badge('good', 'all shards in sync'),
    h('div.shards', { onkeydown: arrowKeys(COLUMNS) }, shards.map(cell)),
    h(
      'div.foot',
      h('div.legend', [...owners.keys()].sort(byName).map(entry)),
      chosen
        ? describe(chosen, values)
        : 'Highlighted shards hold listed values. Select one to filter the list.',
    ),
  );
}

function searchForm(me, users, change) {
  const submit = ({ user = me.user, prefix }) => change({ user: user.trim(), prefix, after: '' });
  const named = (label) => ({ placeholder: label, 'aria-label': label });
  return form(
    'search',
    submit,
    me.role === 'admin' && input('user', { ...named('User'), value: filter.user, list: 'users' }),
    h(
      'datalist',
      { id: 'users' },
      users.map((value) => h('option', { value })),
    ),
    input('prefix', { ...named('Key prefix'), type: 'search', value: filter.prefix }),
    h('button', 'List'),
  );
}

function valuesList(shards, { values, next, problem }, change) {
  const shown = values.filter((value) => [null, value.shard].includes(filter.shard));
  const pages = [
    filter.shard !== null && button('All shards', () => change({ shard: null })),
    filter.after && button('First page', () => change({ after: '' })),
    next && button('Next page', () => change({ after: next })),
  ];
  const list = table(shown, (value) => value.key, [
    ['Key', (value) => h('a', { href: valueHref(value) }, value.key), 'name'],
    ['Size', (value) => size(value.size), 'right'],
    ['Shard', (value) => value.shard, 'right'],
    ['Primary', (value) => shards[value.shard] && nodeChip(shards[value.shard].owner), 'right'],
  ]);
  return [
    shown.length ? list : empty(problem ?? `No values found for ${filter.user}.`),
    pages.some(Boolean) && h('div.foot', pages),
  ];
}

export function valueView(page, user, ...parts) {
  const key = parts.join('/');
  const target = path`state/${user}/${key}`;
  let content = {};
  return {
    title: key,
    async load() {
      const info = await json(`${target}?info`);
      if (content.etag !== info.etag) {
        content = { etag: info.etag, shown: await preview(page, target, info.size, key) };
      }
      return info;
    },
    render: ({ shard, copies, lock, ...info }) => [
      h('h1', `${user}/${key}`),
      h(
        'section.card',
        facts({
          Size: size(info.size),
          Version: h('span.id', info.etag),
          Shard: shard?.shard,
          Primary: shard && nodeChip(shard.owner),
          'In sync': shard && h('div.legend', shard.in_sync.map(nodeChip)),
          Cached: copies.map((copy) => `${size(copy.bytes)} on ${copy.node}`).join(', '),
        }),
      ),
      lock && card('Lock', null, lockQueue(lock)),
      card('Content', null, content.shown),
    ],
  };
}
