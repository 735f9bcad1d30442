// A sampled profile of a running call and its descendants: its hottest functions, and a flame graph.

import { json } from './api.js';
import { h } from './dom.js';
import { flameChart } from './flame.js';
import { byName, duration, sum } from './format.js';
import { button, card, choice, empty, notice, silentNodes, table } from './widgets.js';

const SECONDS = 3;
const HOTTEST = 10;
const KINDS = { running: 'CPU time', waiting: 'Waiting' };

const timeOf = (stacks) => sum(stacks, (stack) => stack.microseconds);

/** The frames of the flame graph for stacks whose names agree up to `depth`. */
function framesOf(stacks, depth) {
  const deeper = stacks.filter((stack) => stack.names.length > depth);
  const groups = Map.groupBy(deeper, (stack) => stack.names[depth]);
  return [...groups.keys()].sort(byName).map((name) => {
    const own = groups.get(name);
    return { name, total: timeOf(own), children: framesOf(own, depth + 1), hue: own[0].waiting ? 240 : 50 };
  });
}

/** As on the command line, inlined code counts for the function that contains it, and C code for Python's. */
function hottest(stacks) {
  const owner = ({ frames }) =>
    (frames.find((frame) => frame.kind === 'python') ?? frames.find((frame) => frame.kind !== 'inlined'))?.function;
  const groups = Map.groupBy(stacks, (stack) => owner(stack) ?? '[no stack]');
  const rows = [...groups].map(([name, own]) => ({ name, time: timeOf(own) }));
  const whole = timeOf(stacks);
  return table(rows.toSorted((a, b) => b.time - a.time).slice(0, HOTTEST), (row) => row.name, [
    ['Function', (row) => row.name, 'name'],
    ['Own time', (row) => duration(row.time), 'right'],
    ['Share', (row) => `${((100 * row.time) / whole).toFixed(1)}%`, 'right'],
  ]);
}

/** Returns a function that renders the card. */
export function profileCard(page, target) {
  const chart = flameChart(page, {
    describe: ({ name, total }) => `${name}: ${duration(total)}`,
    hue: ({ hue }) => ({ '--hue': hue }),
  });
  let profile;
  let kind = 'running';
  /** The table and the frames for each kind, which are computed once for each profile. */
  let views;

  function viewOf(waiting) {
    const stacks = profile.stacks.filter((stack) => stack.waiting === waiting).map((stack) => {
      const frames = stack.frames.map((at) => profile.frames[at]);
      return { ...stack, frames, names: [stack.function, ...frames.map((frame) => frame.function).reverse()] };
    });
    return stacks.length > 0 && { table: hottest(stacks), frames: framesOf(stacks, 0) };
  }

  const record = () =>
    page.act(`Sampling for ${SECONDS} s…`, async () => {
      profile = await json(`${target}/profile?duration=${SECONDS}s`);
      views = { running: viewOf(false), waiting: viewOf(true) };
      kind = views.running || !views.waiting ? 'running' : 'waiting';
    });

  function choose(chosen) {
    kind = chosen;
    page.redraw();
  }

  function content() {
    if (!profile) return empty('Shows the functions in which the call and its descendants spend their time.');
    const view = views[kind];
    const samples = view ? [view.table, chart.draw(view.frames)] : empty('There are no such samples.');
    return [silentNodes(profile), profile.errors.map(notice), samples];
  }

  return (call) => {
    const isRunning = call.phase !== 'done';
    const tools = [
      profile && chart.zoomOut(),
      profile && choice(KINDS, kind, choose),
      isRunning && button(`Sample for ${SECONDS} s`, record, { name: 'profile' }),
    ];
    return Boolean(isRunning || profile) && card('Profile', h('div.tools', tools), content());
  };
}
