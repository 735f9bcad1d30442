// Draws descriptions of elements. Strings only ever become text nodes and values of attributes, so
// nothing that users wrote can become markup. Elements are changed in place: focus, selections,
// scroll positions and what was typed survive a refresh.

const SVG_TAGS = new Set(['svg', 'polyline', 'polygon']);

/** The description that each node was last drawn from. */
const drawn = new WeakMap();

/**
 * Describes an element, as in `h('a.id', {href}, 'text')`; the attributes may be left out. Beside those
 * of HTML there are `key`, which tells siblings apart, `style` as an object, and `on…` handlers.
 * Children that are `false`, `null` or `undefined` keep a place and show nothing.
 */
export function h(selector, ...children) {
  const [tag, ...classes] = selector.split('.');
  const hasAttributes = children[0]?.constructor === Object && !children[0].tag;
  const { key, ...attributes } = hasAttributes ? children.shift() : {};
  attributes.class = [...classes, attributes.class].filter(Boolean).join(' ') || null;
  return { tag, key, attributes, children };
}

/** Makes the children of an element what these describe. */
export function draw(parent, ...children) {
  const old = new Map([...parent.childNodes].map((node) => [drawn.get(node)?.id, node]));
  const nodes = children.flat(Infinity).flatMap((child, at) => {
    if (isAbsent(child)) return [];
    const id = `${child.tag} ${child.key ?? at}`;
    const node = old.get(id) ?? create(child.tag);
    old.delete(id);
    if (drawn.get(node)?.child === child) return [node];
    if (child.tag) update(node, child);
    else node.data = child;
    drawn.set(node, { id, child });
    return [node];
  });
  const kept = new Set(nodes);
  [...parent.childNodes].filter((node) => !kept.has(node)).forEach((node) => node.remove());
  let next = parent.firstChild;
  for (const node of nodes) {
    if (node === next) next = node.nextSibling;
    else parent.insertBefore(node, next);
  }
}

const isAbsent = (value) => value === false || value === null || value === undefined;

function create(tag) {
  if (!tag) return document.createTextNode('');
  if (SVG_TAGS.has(tag)) return document.createElementNS('http://www.w3.org/2000/svg', tag);
  return document.createElement(tag);
}

function update(element, { attributes, children }) {
  const before = drawn.get(element)?.child.attributes ?? {};
  for (const name of Object.keys({ ...before, ...attributes })) {
    const value = attributes[name];
    if (value === before[name]) continue;
    if (name.startsWith('on')) element[name] = value ?? null;
    else if (name === 'style') setStyle(element, before.style, value);
    else if (isAbsent(value)) element.removeAttribute(name);
    else element.setAttribute(name, value === true ? '' : value);
  }
  draw(element, children);
}

// One property at a time: the content security policy forbids the attribute.
function setStyle(element, before = {}, style = {}) {
  for (const name of Object.keys({ ...before, ...style })) {
    if (style[name] !== before[name]) element.style.setProperty(name, style[name] ?? '');
  }
}
