// What several views are made of.

import { download, firstBytes, path } from './api.js';
import { h } from './dom.js';
import { readable, size } from './format.js';

/** Bytes of an output or a value that are shown; all can be downloaded. */
const PREVIEW = 64 << 10;

export function card(title, tools, ...content) {
  return h('section.card', { key: title }, h('div.head', h('h2', title), tools), content);
}

export const empty = (...text) => h('p.empty', text);

export const notice = (text) => h('p.notice', { role: 'alert' }, text);

export const badge = (tone, text) => h('span.badge', { class: tone }, text);

/** A column is `[heading, cell of a row, class]`; the class `wide` is left out on phones. */
export function table(rows, keyOf, columns) {
  const headings = columns.map(([name, , kind]) => h('th', { class: kind, scope: 'col' }, name));
  const cells = (row) => columns.map(([, cell, kind]) => h('td', { class: kind }, cell(row)));
  const body = rows.map((row) => h('tr', { key: keyOf(row) }, cells(row)));
  return h('div.scroll', h('table', h('thead', h('tr', headings)), h('tbody', body)));
}

/** Names with their values; those without one are left out. */
export function facts(values) {
  const shown = Object.entries(values).filter(([, value]) => value || value === 0);
  const fact = ([name, value]) => h('div', { key: name }, h('dt', name), h('dd', value));
  return h('dl.facts', shown.map(fact));
}

/** A node has one colour everywhere. Neighbours are far apart, and none is the red of errors. */
export const nodeHue = (node) => ({ '--hue': 60 + ((Number(node.slice(1)) * 177 + 18) % 285) });

export const nodeChip = (node) => h('span.node', { style: nodeHue(node) }, node);

/** Opens an endpoint without giving its page access to this window. */
export const endpointLink = (url, text = url) =>
  h('a', { href: url, target: '_blank', rel: 'noopener noreferrer' }, text);

/** The method and path of the request that an endpoint's call served. */
export const requestLine = (http) => `${http.method} ${http.path}`;

export const callHref = (call) => path`#/calls/${call}`;

export const callLink = (call) =>
  h('a.id', { href: callHref(call), title: call }, call.slice(0, 8));

/** How a call is doing, of a record, a span or a row of a list. */
export function statusBadge({ phase, result, error, http, due_ms: due, checkpoints }) {
  if (error?.code === 'FAASM_ECANCELLED') return badge('idle', 'cancelled');
  if (error?.code === 'FAASM_ETIMEDOUT') return badge('bad', 'timed out');
  if (error) return badge('bad', 'failed');
  if (checkpoints?.suspended) return badge('idle', 'suspended');
  if (phase === 'running') return badge('live', 'running');
  if (phase === 'queued') return badge('warn', due ? 'scheduled' : 'queued');
  if (!result && http?.status >= 500) return badge('bad', 'failed');
  return result ? badge('bad', `returned ${result}`) : badge('good', 'ok');
}

export const silentNodes = ({ silent }) =>
  silent.length > 0 && notice(`No response from ${silent.join(', ')}; some calls may be missing.`);

export const field = (label, control) => h('label', h('span', label), control);

export function input(name, attributes) {
  return h('input', { name, autocapitalize: 'off', spellcheck: 'false', ...attributes });
}

export function select(name, options) {
  const option = ([value, text]) => h('option', { value }, text);
  return h('select', { name }, Object.entries(options).map(option));
}

/** A form that passes its fields to `submit`, by name. */
export function form(kind, submit, ...content) {
  const onsubmit = (event) => {
    event.preventDefault();
    submit(Object.fromEntries(new FormData(event.target)));
  };
  return h('form', { class: kind, onsubmit }, content);
}

export const button = (text, onclick, attributes) =>
  h('button', { type: 'button', onclick, ...attributes }, text);

/** Buttons of which one is pressed. */
export function choice(options, chosen, choose) {
  const one = ([value, text]) =>
    button(text, () => choose(value), { 'aria-pressed': String(value === chosen) });
  return h('div.choice', Object.entries(options).map(one));
}

/** A chart is one stop of the Tab key: this is for its item at a position, `arrowKeys` for itself. */
export const chartItem = (at) => ({ 'data-item': true, tabindex: at === 0 ? 0 : -1 });

/** Moves the focus among the items of a chart that has so many in a row. */
export const arrowKeys =
  (columns = 1) =>
  (event) => {
    const step = { ArrowLeft: -1, ArrowRight: 1, ArrowUp: -columns, ArrowDown: columns }[event.key];
    if (!step || event.altKey) return;
    const items = [...event.currentTarget.querySelectorAll('[data-item]')];
    items[items.indexOf(event.target) + step]?.focus();
    event.preventDefault();
  };

/** Fetches the beginning of `length` bytes; returns what shows them. */
export async function preview(page, target, length, name) {
  const cut = length > PREVIEW;
  const text = readable(await firstBytes(target, PREVIEW), cut);
  const save = () => page.act('Downloading…', () => download(target, name));
  return [
    h('pre.bytes', { tabindex: 0 }, text),
    h('div.foot', cut && `First ${size(PREVIEW)} of `, size(length), button('Download', save)),
  ];
}
