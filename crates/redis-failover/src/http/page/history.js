// What was done and why, with the time of every step as exactly as the record has it.

import { inOrder } from './api.js';
import { el, fill } from './dom.js';
import { moment, prose } from './times.js';
import { exact, size, spaced } from './words.js';

const LIMIT = 100;
/** Many groups may change at once. */
const REREAD_MS = 1_000;
const CHANGES_OF_MASTER = ['failover', 'manual_failover', 'switchover', 'adoption'];

export class History {
  title = 'History';
  #root = el('section', {});
  #timer = null;
  #getNewest = inOrder();

  open(main) {
    main.replaceChildren(this.#root);
    this.#read();
  }

  close() {
    clearTimeout(this.#timer);
    this.#timer = null;
  }

  update(names) {
    if (names?.size === 0) return;
    this.#timer ??= setTimeout(() => {
      this.#timer = null;
      this.#read();
    }, REREAD_MS);
  }

  async #read() {
    const answer = await this.#getNewest(`v1/history?limit=${LIMIT}`);
    if (!answer) return;
    const content = answer.error ? el('p', { class: 'refused' }, answer.error.message) : entries(answer.history, { isOfOne: false });
    fill(this.#root, el('h1', {}, 'History'), content);
  }
}

/** Entries, newest first. The newest change of a master of one group is open. */
export function entries(history, { isOfOne }) {
  if (history.length === 0) return el('p', { class: 'quiet' }, 'Nothing was done yet.');
  const newest = isOfOne && history.find((entry) => CHANGES_OF_MASTER.includes(entry.kind));
  return el('ol', { class: 'history' }, history.map((entry) => el('li', { key: entry.id }, one(entry, isOfOne, entry === newest))));
}

function one(entry, isOfOne, isOpen) {
  const done = entry.bytes_possibly_lost ? 'warning' : 'ok';
  const kind = { failed: 'error', undone: 'warning', vetoed: 'warning', running: 'changing' }[entry.outcome] ?? done;
  // In a repair or a demotion, `old_master` is the server that was told to follow.
  const moved = CHANGES_OF_MASTER.includes(entry.kind) && entry.new_master && entry.new_master !== entry.old_master;
  return el(
    'details',
    { open: isOpen, 'data-open': isOpen },
    el(
      'summary',
      {},
      moment(entry.started_at),
      el('span', { class: 'what' }, spaced(entry.kind)),
      !isOfOne && el('span', { class: 'name' }, entry.group),
      el('span', { class: 'change' }, moved ? `${entry.old_master} → ${entry.new_master}` : prose(entry.reason)),
      el('span', { class: 'result' }, el('span', { class: `mark ${kind}` }), result(entry)),
    ),
    moved && el('p', {}, prose(entry.reason)),
    entry.steps.length > 0 && timeline(entry),
    entry.ranking.length > 0 && ranking(entry.ranking),
    el('p', { class: 'quiet' }, `Began ${entry.started_at}, led by ${entry.leader}, epoch ${entry.epoch}.`),
  );
}

function result({ outcome, kind, flavor, write_gap_ms: gap, bytes_possibly_lost: lost }) {
  if (gap === null && lost) return `${outcome}, ${size(lost, flavor)} possibly lost`;
  if (gap === null) return outcome === 'done' ? '' : outcome;
  const wait = kind === 'switchover' ? `writes waited ${exact(gap)} ms` : `writable again after ${exact(gap)} ms`;
  return [outcome, wait, lost === 0 ? 'no loss known' : lost && `at least ${size(lost, flavor)} lost`].filter(Boolean).join(', ');
}

/** One line for each step. Bars show what clients waited for: until they are told, or else until the last step. */
function timeline({ steps }) {
  const whole = steps.find((step) => step.name === 'told')?.at_ms ?? Math.max(...steps.map((step) => step.at_ms));
  const percent = (ms) => `${(100 * ms) / (whole || 1)}%`;
  let before = 0;
  const lines = steps.map((step) => {
    const took = step.at_ms <= whole && el('span', { class: 'took' });
    if (took) {
      took.style.marginLeft = percent(Math.min(before, step.at_ms));
      took.style.width = percent(Math.max(0, step.at_ms - before));
    }
    before = Math.max(before, step.at_ms);
    return el(
      'tr',
      {},
      el('td', { class: 'figure' }, exact(step.at_ms)),
      el('th', { scope: 'row' }, spaced(step.name)),
      el('td', {}, [step.addr, step.note].filter(Boolean).join(': ')),
      el('td', { class: 'bar', 'aria-hidden': 'true' }, took),
    );
  });
  return el(
    'table',
    { class: 'timeline' },
    el(
      'thead',
      {},
      el(
        'tr',
        {},
        el('th', { class: 'figure', scope: 'col' }, 'ms'),
        el('th', { scope: 'col' }, 'step'),
        el('th', { scope: 'col' }, 'server'),
        el('th', { class: 'bar' }),
      ),
    ),
    el('tbody', {}, lines),
  );
}

function ranking(candidates) {
  const line = ({ addr, rank, priority, offset, refused }) => {
    const place = refused ? `not promoted: it ${refused}` : `place ${rank}`;
    const figures = [priority !== null && `priority ${priority}`, offset !== null && `offset ${offset.toLocaleString('en')}`];
    return el('li', {}, addr, ' ', place, ' ', el('span', { class: 'quiet' }, figures.filter(Boolean).join(', ')));
  };
  return [el('h3', {}, 'Who could take over'), el('ol', { class: 'ranking' }, candidates.map(line))];
}
