// Creates elements, and updates the document to match them. Texts only ever become text nodes, so that names and errors
// of servers stay text whatever they contain.

const HANDLERS = ['onclick', 'onchange', 'oninput', 'onsubmit', 'onkeydown', 'ontoggle'];

/** Makes an element. `on…` are handlers, `key` is its identity among its siblings; null and false are left out. */
export function el(name, properties, ...children) {
  const node = document.createElement(name);
  for (const [key, value] of Object.entries(properties ?? {})) {
    if (value === null || value === undefined || value === false) continue;
    if (key === 'key') node.key = value;
    // A handler that happens to return false would cancel the event.
    else if (HANDLERS.includes(key)) node[key] = (event) => void value(event);
    else node.setAttribute(key, value === true ? '' : value);
  }
  node.append(...present(children));
  return node;
}

/** Makes the children of `parent` equal to these, and keeps the nodes that are there: focus, selection and what is open stay. */
export function fill(parent, ...children) {
  const wanted = present(children);
  const keyed = new Map();
  for (const child of parent.childNodes) if (child.key !== undefined) keyed.set(child.key, child);
  let at = parent.firstChild;
  for (const next of wanted) {
    const known = next.key === undefined ? at : keyed.get(next.key);
    if (known && isSame(known, next)) {
      if (known === at) at = at.nextSibling;
      else parent.insertBefore(known, at);
      update(known, next);
    } else {
      parent.insertBefore(typeof next === 'string' ? document.createTextNode(next) : next, at);
    }
  }
  while (at) {
    const gone = at;
    at = at.nextSibling;
    gone.remove();
  }
}

/** Makes `node` equal to `next`, an element of the same name. */
export function update(node, next) {
  if (typeof next === 'string' || next.nodeType === Node.TEXT_NODE) {
    const text = typeof next === 'string' ? next : next.data;
    if (node.data !== text) node.data = text;
    return;
  }
  for (const name of new Set([...node.getAttributeNames(), ...next.getAttributeNames()])) {
    // The user decides what is open.
    if (name === 'open' || node.getAttribute(name) === next.getAttribute(name)) continue;
    // The page opens or closes an element only at the moment when its own choice changes.
    if (name === 'data-open') node.open = next.open;
    // The policy of the page forbids the attribute, and allows this.
    if (name === 'style') node.style.cssText = next.style.cssText;
    else if (next.hasAttribute(name)) node.setAttribute(name, next.getAttribute(name));
    else node.removeAttribute(name);
  }
  for (const name of HANDLERS) if (node[name] !== next[name]) node[name] = next[name];
  fill(node, ...next.childNodes);
}

function isSame(node, next) {
  if (typeof next === 'string') return node.nodeType === Node.TEXT_NODE;
  return node.nodeName === next.nodeName && node.key === next.key;
}

function present(children) {
  return children.flat(Infinity).filter((child) => child !== null && child !== undefined && child !== false);
}
