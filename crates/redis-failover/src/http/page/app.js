// Starts the page: one connection for everything that happens, and one view at a time.

import { Refused, get } from './api.js';
import { listen } from './feed.js';
import { Group } from './group.js';
import { Groups } from './groups.js';
import { header } from './header.js';
import { History } from './history.js';
import { Nodes } from './nodes.js';
import { expire, learn, now, remember, replace, replaceAll, state } from './state.js';
import { countOn } from './times.js';

const CLUSTER_MS = 3_000;

const main = document.getElementById('main');
const groups = new Groups();
let view = null;
let isListening = false;

// --- Views -----------------------------------------------------------------

function viewOf(hash) {
  const [, kind, name] = hash.split('/');
  if (kind === 'groups' && name) return new Group(decoded(name));
  if (kind === 'history') return new History();
  if (kind === 'nodes') return new Nodes();
  return groups;
}

function decoded(name) {
  try {
    return decodeURIComponent(name);
  } catch {
    return name;
  }
}

function show() {
  view?.close();
  view = viewOf(location.hash);
  const path = view instanceof Group ? '#/' : location.hash || '#/';
  for (const link of document.querySelectorAll('nav a')) {
    if (link.hash === path) link.setAttribute('aria-current', 'page');
    else link.removeAttribute('aria-current');
  }
  title();
  view.open(main);
}

/** The title of the tab shows the problems. */
function title() {
  const errors = [...state.groups.values()].filter((group) => group.severity === 'error').length;
  let before = errors > 0 ? `(${errors}) ` : '';
  if (document.hidden || state.hiddenAt) before += 'Not updated · ';
  if (state.lostAt && !document.hidden) before = 'No answer · ';
  document.title = `${before}${view.title} · redis-failover`;
}

/** Names of the groups that changed since they were drawn; `null` for all. */
let changed = new Set();
let isDue = false;

/** Shows what changed, at most once per frame. */
function draw(names) {
  if (names === null) changed = null;
  else for (const name of names) changed?.add(name);
  if (isDue) return;
  isDue = true;
  requestAnimationFrame(() => {
    const names = changed;
    changed = new Set();
    isDue = false;
    // These come first, so that an error in a view cannot hide a problem.
    header();
    title();
    groups.update(names);
    if (view !== groups) view.update(names);
  });
}

// --- What the node says ----------------------------------------------------

function found() {
  isListening = true;
  state.lostAt = null;
  draw([]);
}

function lost(error) {
  state.lostAt ??= now();
  state.lostBecause = error instanceof Refused ? error.message : null;
  draw([]);
}

async function readCluster() {
  if (document.hidden) return;
  try {
    const cluster = await get('v1/cluster', CLUSTER_MS);
    learn(cluster);
    state.members = cluster.members;
    state.problem = cluster.problem ?? null;
    if (isListening) state.lostAt = null;
    draw([]);
  } catch (error) {
    lost(error);
  }
}

function hear(kind, data) {
  if (kind === 'snapshot') {
    replaceAll(data.groups);
    state.hiddenAt = null;
    draw(null);
  } else if (kind === 'change') {
    replace(data.name, data.group);
    remember(data.name, data.sentence);
    draw([data.name]);
  } else if (kind === 'update') {
    for (const group of data.groups) replace(group.name, group);
    draw(data.groups.map((group) => group.name));
  }
}

// A hidden tab gets no events and no frames.
document.addEventListener('visibilitychange', () => {
  if (document.hidden && state.isRead) state.hiddenAt ??= state.lostAt ?? now();
  header();
  title();
  readCluster();
});

// --- Keys ------------------------------------------------------------------

addEventListener('keydown', (event) => {
  if (event.ctrlKey || event.metaKey || event.altKey || document.querySelector('dialog[open]')) return;
  const isTyping = event.target.matches('input, select, textarea');
  if (event.key === '/' && !isTyping) {
    event.preventDefault();
    if (view === groups) return groups.search();
    addEventListener('hashchange', () => groups.search(), { once: true });
    location.hash = '#/';
  } else if (event.key === 'Escape' && view !== groups) {
    location.hash = '#/';
  }
});

addEventListener('hashchange', () => {
  show();
  main.focus({ preventScroll: true });
});

document.querySelector('.skip').addEventListener('click', (event) => {
  event.preventDefault();
  main.focus();
});

show();
readCluster();
setInterval(readCluster, CLUSTER_MS);
setInterval(() => {
  const over = expire();
  if (over.length > 0) draw(over);
  countOn();
}, 1_000);
listen('v1/events?updates=true', {
  found,
  lost(error) {
    isListening = false;
    lost(error);
  },
  event: hear,
});
