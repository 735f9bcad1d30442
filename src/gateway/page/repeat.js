// The input and arguments of a call, where the node retains them, and their reuse for a new call.

import { json, path, request, unlessMissing } from './api.js';
import { h } from './dom.js';
import { card, empty, facts, preview } from './widgets.js';

/** A larger input is sent again without being shown in the form. */
const MAX_EDITABLE = 64 << 10;

/** Quotes an argument so that the invocation form reads it as one word. */
function quote(word) {
  if (/^[^\s"']+$/.test(word)) return word;
  return word.includes('"') ? `'${word.replaceAll("'", `'"'"'`)}'` : `"${word}"`;
}

/** A text field cannot hold line breaks, so they are shown as spaces. */
const argumentLine = (args) => args.map(quote).join(' ').replace(/[\r\n]/g, ' ');

/** The input as text, or null if a text area would not preserve its bytes. */
async function editableText(blob) {
  if (blob.size > MAX_EDITABLE) return null;
  const bytes = await blob.arrayBuffer();
  const text = new TextDecoder('utf-8', { ignoreBOM: true }).decode(bytes);
  return /[\r\0\ufffd]/.test(text) ? null : text;
}

/** The values with which the invocation form repeats a call. Fails if they are not retained. */
export async function repeatedFields(call) {
  const { args } = await json(path`calls/${call}/request`);
  const blob = await (await request(path`calls/${call}/input`)).blob();
  const text = await editableText(blob);
  const line = argumentLine(args);
  return { text, args: line, original: { line, args, input: text === null ? blob : null } };
}

/** Loads a card with a call's arguments and input; false if it has neither, or they are gone. */
export async function inputCard(page, call) {
  if (call.parent || call.job || call.http) return false;
  const target = path`calls/${call.call}`;
  const found = await json(`${target}/request`).catch(unlessMissing);
  if (!found || (found.input_bytes === 0 && found.args.length === 0)) return false;
  const shown = () => preview(page, `${target}/input`, found.input_bytes, `${call.call}.in`);
  return card(
    'Input',
    null,
    found.args.length > 0 && facts({ Arguments: h('code', argumentLine(found.args)) }),
    found.input_bytes > 0 && (await shown().catch((error) => empty(error.message))),
  );
}
