// Global locks: who holds each, and who waits for whom.

import { json, liveCalls, path } from './api.js';
import { h } from './dom.js';
import { count, number } from './format.js';
import { badge, callLink, empty, nodeChip, table } from './widgets.js';

/** Locks that are drawn, holders and waiters of each, and the calls that one row names. */
const LOCKS = 100;
const CALLS = 25;
const NAMED = 3;

export const valueHref = ({ user, key }) => path`#/state/${user}/${key}`;

export function locksView() {
  return {
    title: 'Locks',
    async load() {
      const { locks } = await json('locks');
      const parties = locks.flatMap((lock) => [...lock.holders, ...lock.waiters]);
      const calls = [...(await liveCalls(parties.map((party) => party.call))).values()];
      locks.sort((a, b) => b.waiters.length - a.waiters.length);
      return { locks, functions: new Map(calls.map((call) => [call.call, call.function])) };
    },
    render: ({ locks, functions }) => [
      h('h1', 'Locks'),
      !locks.length && h('section.card', empty('No global locks are held.')),
      locks.length > LOCKS &&
        h('p', `Showing the ${LOCKS} most contended of ${count(locks.length, 'lock')}.`),
      locks.slice(0, LOCKS).map((lock) => lockCard(lock, functions)),
    ],
  };
}

function lockCard(lock, functions) {
  const name = `${lock.user}/${lock.key}`;
  const title = h('h2', h('a', { href: valueHref(lock) }, name));
  const counts = `${number(lock.holders.length)} holding, ${number(lock.waiters.length)} waiting`;
  const head = h('div.head', title, h('span.muted', counts));
  return h('section.card', { key: name }, head, lockQueue(lock, functions));
}

/** Holders, then waiters. Locks are granted in order: a call waits for those before it that exclude it. */
export function lockQueue(lock, functions = new Map()) {
  const holders = lock.holders.map((holder) => ({ ...holder, mode: lock.mode, holds: true }));
  const waiters = lock.waiters.slice(0, CALLS);
  const waitsFor = (waiter) => {
    const before = [...holders, ...waiters.slice(0, waiters.indexOf(waiter))];
    const excluding = before.filter((other) => [other.mode, waiter.mode].includes('write'));
    const more = excluding.length > NAMED && `and ${number(excluding.length - NAMED)} more`;
    return h(
      'div.legend',
      excluding.slice(0, NAMED).map((other) => callLink(other.call)),
      more,
    );
  };
  const state = ({ holds, mode }) =>
    holds ? badge('good', `holds ${mode} lock`) : badge('warn', `waiting to ${mode}`);
  return table([...holders.slice(0, CALLS), ...waiters], (one) => one.call, [
    ['Call', (one) => [callLink(one.call), ' ', functions.get(one.call)], 'name'],
    ['Node', (one) => nodeChip(one.node), 'wide'],
    ['State', state],
    ['Blocked by', (one) => !one.holds && waitsFor(one)],
  ]);
}
