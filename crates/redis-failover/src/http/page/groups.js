// All groups, the worst first.

import { open as openAdd } from './add.js';
import { address } from './api.js';
import { el, fill, update } from './dom.js';
import { look, rank, state } from './state.js';
import { prose, since } from './times.js';
import { condition, conditionSince, sentence } from './words.js';

/** `cache-9` comes before `cache-10`. */
const byName = new Intl.Collator('en', { numeric: true });

export class Groups {
  title = 'Groups';
  #rows = new Map();
  #summary = el('div', { class: 'summary' });
  #count = el('p', { class: 'quiet', role: 'status' });
  #search = el('input', {
    type: 'search',
    placeholder: 'Name, address or diagnosis',
    'aria-label': 'Search groups',
    'aria-keyshortcuts': '/',
    spellcheck: 'false',
    autocomplete: 'off',
    oninput: () => this.#filter(),
    onkeydown: (event) => event.key === 'Enter' && this.#visible()[0]?.querySelector('a').click(),
  });
  #tools = el('div', { class: 'tools' }, this.#search, this.#count);
  #list = el('ol', { class: 'groups', onkeydown: (event) => this.#move(event) });
  #scroll = 0;

  constructor() {
    this.update(null);
  }

  open(main) {
    main.replaceChildren(this.#summary, this.#tools, this.#list);
    scrollTo(0, this.#scroll);
  }

  close() {
    this.#scroll = scrollY;
  }

  search() {
    this.#search.focus();
    this.#search.select();
  }

  /** Shows these groups as they are now; all of them with `null`. */
  update(names) {
    // Without groups, the headline depends on the leader.
    if (names?.size === 0 && this.#rows.size > 0) return;
    const wanted = names ?? new Set([...state.groups.keys(), ...this.#rows.keys()]);
    for (const name of wanted) this.#show(name);
    this.#sort();
    this.#filter();
    fill(this.#summary, state.isRead && headline());
    this.#tools.hidden = this.#rows.size === 0;
  }

  #show(name) {
    const group = state.groups.get(name);
    const known = this.#rows.get(name);
    if (!group) {
      known?.node.remove();
      this.#rows.delete(name);
      return;
    }
    const node = row(group);
    if (known) update(known.node, node);
    this.#rows.set(name, { node: known?.node ?? node, rank: rank(group), name, text: searched(group) });
  }

  /** Moves only rows that are out of place, and restores the focus if its row was moved. */
  #sort() {
    const focused = document.activeElement;
    const rows = [...this.#rows.values()];
    rows.sort((a, b) => a.rank - b.rank || byName.compare(a.name, b.name));
    let at = this.#list.firstChild;
    for (const { node } of rows) {
      if (node === at) {
        at = at.nextSibling;
      } else if (at && at.nextSibling === node) {
        // It belongs further down, and is handled there.
        at.remove();
        at = node.nextSibling;
      } else {
        this.#list.insertBefore(node, at);
      }
    }
    if (focused !== document.activeElement && this.#list.contains(focused)) focused.focus({ preventScroll: true });
  }

  #filter() {
    const words = this.#search.value.toLowerCase().split(/\s+/);
    let shown = 0;
    for (const { node, text } of this.#rows.values()) {
      const fits = words.every((word) => text.includes(word));
      if (node.hidden === fits) node.hidden = !fits;
      if (fits) shown += 1;
    }
    const all = this.#rows.size;
    this.#count.textContent = shown === all ? '' : `${shown} of ${all} groups`;
  }

  #visible() {
    return [...this.#list.children].filter((node) => !node.hidden);
  }

  #move(event) {
    const step = { ArrowDown: 1, ArrowUp: -1 }[event.key];
    if (!step) return;
    event.preventDefault();
    const rows = this.#visible();
    const next = rows[rows.indexOf(event.target.closest('li')) + step];
    if (next) next.querySelector('a').focus();
    else if (step < 0) this.#search.focus();
  }
}

function row(group) {
  const recent = state.recent.get(group.name);
  const kind = look(group);
  const at = conditionSince(group);
  // The reason for a pause does not explain a warning.
  const needsAll = kind === 'error' || (kind === 'warning' && group.status === 'paused');
  const said = needsAll ? sentence(group) : (recent?.sentence ?? group.status_reason ?? group.diagnosis.reason);
  return el(
    'li',
    { class: recent ? `${kind} recent` : kind },
    el(
      'a',
      { href: `#/groups/${encodeURIComponent(group.name)}` },
      el('span', { class: `mark ${kind}` }),
      el('span', { class: 'name' }, group.name),
      el('span', { class: 'condition' }, condition(group), kind !== 'ok' && at && [' ', since(at)]),
      el('span', { class: 'sentence' }, prose(said)),
    ),
  );
}

function searched(group) {
  const addrs = group.instances.map((instance) => instance.addr);
  return [group.name, condition(group), group.diagnosis.name, ...addrs].join(' ').toLowerCase();
}

/** The most important state, followed by the others. */
function headline() {
  const groups = [...state.groups.values()];
  const all = groups.length;
  if (all === 0 && state.node && !state.leader) {
    return [el('h1', {}, 'No group is known'), el('p', {}, 'This node gets the groups from the leader.')];
  }
  if (all === 0) return welcome();
  const count = (kind) => groups.filter((group) => look(group) === kind).length;
  const [errors, warnings, paused] = ['error', 'warning', 'paused'].map(count);
  let most = all === 1 ? 'The group is healthy' : `All ${all} groups are healthy`;
  if (errors > 0) most = `${errors} of ${some(all, 'group')} ${errors === 1 ? 'needs' : 'need'} help now`;
  else if (warnings > 0) most = `${warnings} of ${some(all, 'group')} ${warnings === 1 ? 'has a warning' : 'have warnings'}`;
  const rest = [
    errors > 0 && warnings > 0 && `${some(warnings, 'group')} with warnings`,
    paused > 0 && `${some(paused, 'group')} paused`,
  ];
  return [el('h1', {}, most), rest.some(Boolean) && el('p', { class: 'quiet' }, rest.filter(Boolean).join(', '))];
}

function some(count, name) {
  return `${count} ${name}${count === 1 ? '' : 's'}`;
}

function welcome() {
  return [
    el('h1', {}, 'No groups yet'),
    el(
      'p',
      {},
      'Add the address of a master. Its replicas are found automatically, and no server is changed while all is well.',
    ),
    el('p', {}, el('button', { class: 'primary', type: 'button', onclick: openAdd }, 'Add a master…')),
    el('p', { class: 'quiet' }, 'The same on the command line:'),
    el('pre', {}, `curl -X POST '${address('master?masters=127.0.0.1:6379')}'`),
  ];
}
