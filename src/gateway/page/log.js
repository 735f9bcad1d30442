// The log of a call, followed while it is written.

import { download, path, request } from './api.js';
import { h } from './dom.js';
import { size } from './format.js';
import { badge, button, card, empty } from './widgets.js';

/** Characters at the end of a log that are shown: browsers are slow to lay out more. */
const TAIL = 100_000;
/** What a job writes past 16 MiB goes to its fastest reader alone, which must stay `faasm mpirun`. */
const MOST_BYTES = 8 << 20;
/** How long text gathers before it is drawn, and the pause before a broken stream is opened again. */
const GATHER_MS = 150;
const RETRY_MS = 2000;
/** Colours and movements that are meant for a terminal. */
const ESCAPES = /\x1b\[[0-?]*[ -/]*[@-~]/g;

/** Follows until the log ends or the view is left; returns what draws it. */
export function followLog(page, call) {
  const target = path`calls/${call}/logs`;
  let text = '';
  let shown = '';
  let following = true;
  let problem = null;
  let timer = null;

  // A reader who has scrolled up stays there.
  function show() {
    timer = null;
    const before = document.querySelector('.log');
    const atEnd = !before || before.scrollHeight - before.scrollTop - before.clientHeight < 8;
    shown = text.replace(ESCAPES, '');
    page.redraw();
    const after = document.querySelector('.log');
    if (after && atEnd) after.scrollTop = after.scrollHeight;
  }

  async function read() {
    const response = await request(`${target}?follow`, { signal: page.signal });
    const reader = response.body.getReader();
    const decoder = new TextDecoder();
    let bytes = 0;
    text = '';
    problem = null;
    for (let part = await reader.read(); !part.done; part = await reader.read()) {
      text = (text + decoder.decode(part.value, { stream: true })).slice(-TAIL);
      timer ??= setTimeout(show, GATHER_MS);
      bytes += part.value.length;
      if (bytes > MOST_BYTES) {
        problem = `Paused at ${size(MOST_BYTES)}. Download the log when the call completes.`;
        await reader.cancel();
      }
    }
  }

  async function follow() {
    try {
      await read();
      following = false;
    } catch (error) {
      if (page.signal.aborted) return;
      problem = error.status ? error.message : 'Log stream interrupted. Reconnecting…';
      following = ![401, 403, 404].includes(error.status);
      if (following) setTimeout(follow, RETRY_MS);
    }
    show();
  }

  follow();
  const save = () => page.act('Downloading…', () => download(target, `${call}.log`));
  return () =>
    card(
      'Log',
      following ? badge('live', 'following') : shown && button('Download', save),
      shown ? h('pre.log', { tabindex: 0 }, shown) : !problem && empty('The log is empty.'),
      problem && empty(problem),
      text.length === TAIL && h('div.foot', 'Earlier lines are not shown.'),
    );
}
