// Chooses the view by the address, refreshes it, and asks for a token where one is needed.
//
// A view is a function of `page` and of what follows its name in the address. It returns a `title`,
// `load()`, which asks the node, and `render(loaded)`, which describes what to show.

import { actorsView } from './actors.js';
import { json, token } from './api.js';
import { callView } from './call.js';
import { callsView, jobsView } from './calls.js';
import { draw, h } from './dom.js';
import { filesView } from './files.js';
import { functionsView } from './functions.js';
import { functionView } from './invoke.js';
import { locksView } from './locks.js';
import { nodesView } from './nodes.js';
import { schedulesView } from './schedules.js';
import { stateView, valueView } from './state.js';
import { button, card, empty, field, form, input, notice } from './widgets.js';

const REFRESH_MS = 1000;

const TABS = [
  { name: 'overview', label: 'Overview', all: nodesView },
  { name: 'calls', label: 'Calls', all: callsView, one: callView },
  { name: 'jobs', label: 'Jobs', all: jobsView },
  { name: 'functions', label: 'Functions', all: functionsView, one: functionView },
  { name: 'state', label: 'State', all: stateView, one: valueView },
  { name: 'locks', label: 'Locks', all: locksView },
  { name: 'schedules', label: 'Schedules', all: schedulesView },
  { name: 'files', label: 'Files', all: filesView, one: filesView },
  { name: 'actors', label: 'Actors', all: actorsView, one: actorsView },
];

const main = document.querySelector('main');
let me = null;
let paused = false;
let current = null;
/** The outcome of the last action, and the address of the view that shows it. */
let report = null;

/** The view that is open, and what views may ask of the page. */
class Page {
  #closed = new AbortController();
  #loads = 0;
  #timer;

  constructor(tab, segments) {
    this.tab = tab;
    this.key = location.hash;
    this.view = segments.length && tab.one ? tab.one(this, ...segments) : tab.all(this);
  }

  /** The caller, as `/v1/whoami` says. */
  get me() {
    return me;
  }

  /** Aborts when the view is left. */
  get signal() {
    return this.#closed.signal;
  }

  close() {
    this.#closed.abort();
    clearTimeout(this.#timer);
  }

  redraw() {
    if (this === current) redraw();
  }

  /** Shows lines of text above this view, or opens another view and shows them there. */
  report(lines, key) {
    report = { key: key ?? this.key, lines };
    if (key) location.hash = key;
  }

  /** Loads now, and again after each pause. Of loads that overlap the newest counts. */
  async refresh() {
    clearTimeout(this.#timer);
    const load = ++this.#loads;
    const outcome = await this.#load().catch((error) => ({ error }));
    if (load !== this.#loads || this.signal.aborted) return;
    Object.assign(this, outcome);
    if (this.error?.status === 401) me = null;
    else this.#refreshLater();
    redraw();
  }

  async #load() {
    me ??= await json('whoami');
    return { loaded: await this.view.load(), error: null };
  }

  #refreshLater() {
    const next = () => (paused || document.hidden ? this.#refreshLater() : this.refresh());
    this.#timer = setTimeout(next, REFRESH_MS);
  }

  /** Does what the user asked for, one thing at a time; says so meanwhile, and why it failed. */
  async act(doing, action) {
    if (this.doing) return;
    Object.assign(this, { doing, failure: null });
    report = null;
    this.redraw();
    try {
      await action();
    } catch (error) {
      this.failure = error.message;
    }
    this.doing = null;
    this.redraw();
    this.refresh();
  }
}

function open() {
  const [name, ...segments] = location.hash.split('/').slice(1).filter(Boolean).map(decoded);
  current?.close();
  if (report?.key !== location.hash) report = null;
  current = new Page(TABS.find((tab) => tab.name === name) ?? TABS[0], segments);
  document.title = `${current.view.title} · faasm`;
  redraw();
  current.refresh();
}

function decoded(segment) {
  try {
    return decodeURIComponent(segment);
  } catch {
    return segment;
  }
}

function redraw() {
  const { view, loaded, error, key } = current;
  draw(document.querySelector('header'), header());
  if (error?.status === 401) {
    draw(main, signIn());
    main.querySelector('input').focus();
    return;
  }
  const content = loaded ? view.render(loaded) : !error && empty('Loading…');
  const shown = h('div.view', { key, class: error && 'stale' }, content);
  const outcome = report?.key === key && h('p.report', { role: 'status' }, report.lines.join('\n'));
  draw(main, error && notice(error.message), outcome, shown, toast());
}

function toast() {
  if (current.doing) return h('div.toast', { role: 'status' }, h('progress'), current.doing);
  const dismiss = () => Object.assign(current, { failure: null }).redraw();
  const content = [h('span', current.failure), button('Close', dismiss)];
  return current.failure && h('div.toast.notice', { role: 'alert' }, content);
}

function header() {
  const link = (tab) =>
    h('a', { href: `#/${tab.name}`, 'aria-current': tab === current.tab && 'page' }, tab.label);
  return [
    h('a.brand', { href: '#/' }, h('img', { src: 'page/icon.svg', alt: '' }), 'faasm'),
    h('nav', TABS.map(link)),
    h(
      'div.tools',
      h('span.muted.wide', me?.user),
      me && button(paused ? 'Resume' : 'Pause', togglePause, { class: paused && 'primary' }),
      button('Theme', toggleTheme, { title: 'Toggle light or dark theme' }),
      me?.token && button('Sign out', signOut),
    ),
  ];
}

function signIn() {
  const submit = (fields) => {
    token.set(fields.token.trim());
    location.reload();
  };
  const entry = input('token', { type: 'password', required: true, pattern: '\\s*[!-~]+\\s*' });
  const content = form(
    'fields',
    submit,
    token.get() && notice('The token is invalid, expired or revoked.'),
    field('Token', entry),
    h('button.primary', 'Sign in'),
    h(
      'p.muted',
      [
        'The first admin’s token is in the file ',
        h('code', 'admin.token'),
        ' in the data directory. ',
      ],
      ['Admins can create more with ', h('code', 'faasm user token NAME'), '.'],
    ),
  );
  return h('div.narrow', { key: 'sign in' }, card('Sign in', null, content));
}

// A reload forgets all that the user saw and typed.
function signOut() {
  token.forget();
  location.reload();
}

function togglePause() {
  paused = !paused;
  redraw();
}

function toggleTheme() {
  const system = matchMedia('(prefers-color-scheme: dark)').matches ? 'dark' : 'light';
  const next = (localStorage.getItem('theme') || system) === 'dark' ? 'light' : 'dark';
  localStorage.setItem('theme', next === system ? '' : next);
  applyTheme();
}

function applyTheme() {
  document.documentElement.style.colorScheme = localStorage.getItem('theme');
}

addEventListener('keydown', (event) => {
  const isTyping = event.target.matches('input, textarea, select');
  if (isTyping || event.ctrlKey || event.metaKey || event.altKey) return;
  if (TABS[event.key - 1]) location.hash = `#/${TABS[event.key - 1].name}`;
  else if (event.key === 'p') togglePause();
  else if (event.key === '/') main.querySelector('[type=search]')?.focus();
  else return;
  event.preventDefault();
});

addEventListener('hashchange', () => {
  open();
  main.focus({ preventScroll: true });
  scrollTo(0, 0);
});

applyTheme();
open();
