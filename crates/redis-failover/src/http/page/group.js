// One group: its servers, who would take over, what can be done, and what was done.

import { get, inOrder, within } from './api.js';
import { el, fill } from './dom.js';
import { entries } from './history.js';
import { openForget, openPause, openResume, openRule } from './operate.js';
import { openFailover, openSwitchover } from './replace.js';
import { look, now, replace, state } from './state.js';
import { moment, prose, since } from './times.js';
import { condition, conditionSince, sentence, spaced, stateOf } from './words.js';

/** Offsets change all the time, and cause no events. */
const REFRESH_MS = 2_000;
const HISTORY_LIMIT = 50;

export class Group {
  #root = el('article', { class: 'group' });
  #history = null;
  #findings = null;
  #timer = null;
  #missing = null;
  #getNewest = inOrder();

  constructor(name) {
    this.name = name;
    this.title = name;
  }

  open(main) {
    main.replaceChildren(this.#root);
    this.update(null);
    this.#timer = setInterval(() => document.hidden || this.#refresh(), REFRESH_MS);
  }

  close() {
    clearInterval(this.#timer);
  }

  update(names) {
    if (names && !names.has(this.name)) return;
    this.#draw();
    this.#read();
  }

  async #refresh() {
    if (state.lostAt) return;
    const before = state.groups.get(this.name);
    try {
      const { group } = await get(within(this.name));
      // An event that came meanwhile may be newer.
      if (state.groups.get(this.name) === before) replace(this.name, group);
    } catch {
      // Keep the current content; other code checks whether the node answers.
    }
    this.#draw();
  }

  async #read() {
    const query = new URLSearchParams({ group: this.name, limit: HISTORY_LIMIT });
    const answer = await this.#getNewest(`v1/history?${query}`);
    if (!answer) return;
    this.#history = answer.history ?? this.#history;
    this.#missing = answer.error?.message;
    this.#draw();
  }

  async #examine() {
    this.#findings = { busy: true };
    this.#draw();
    try {
      this.#findings = { list: (await get(within(this.name, 'doctor'))).findings, at: new Date(now()).toISOString() };
    } catch (error) {
      this.#findings = { error: error.message };
    }
    this.#draw();
  }

  #draw() {
    const group = state.groups.get(this.name);
    const back = el('p', { class: 'back' }, el('a', { href: '#/' }, 'All groups'));
    if (!group) {
      const why = state.isRead ? `There is no group ${this.name} on this node.` : 'Loading …';
      fill(this.#root, back, el('h1', {}, this.name), el('p', {}, why));
      return;
    }
    fill(
      this.#root,
      back,
      el('h1', {}, group.name),
      verdict(group),
      actions(group),
      el('h2', {}, 'Servers'),
      servers(group),
      successor(group),
      el('h2', {}, 'History'),
      this.#missing && el('p', { class: 'refused' }, this.#missing),
      this.#history && entries(this.#history, { isOfOne: true }),
      el('h2', {}, 'Doctor'),
      this.#doctor(),
    );
  }

  #doctor() {
    const findings = this.#findings;
    return el(
      'section',
      { class: 'doctor', 'aria-live': 'polite' },
      el('p', { class: 'quiet' }, 'Asks every server what would make a failover fail, and changes nothing.'),
      el(
        'button',
        { type: 'button', disabled: Boolean(findings?.busy), onclick: () => this.#examine() },
        findings?.busy ? 'Examining …' : 'Examine now',
      ),
      findings?.error && el('p', { class: 'refused' }, findings.error),
      findings?.list && el('p', {}, 'Examined at ', moment(findings.at), '.', findings.list.length === 0 && ' No problems were found.'),
      findings?.list && el('ul', { class: 'findings' }, findings.list.map(finding)),
    );
  }
}

function isIdle({ status }) {
  return status === 'paused' || status === 'halted';
}

function hasNoQuorum(group) {
  // The groups may arrive before the first answer about the cluster.
  return group.diagnosis.name === 'QuorumLost' || (state.node !== null && !state.leader);
}

function verdict(group) {
  const kind = look(group);
  const at = conditionSince(group);
  return el(
    'p',
    { class: `verdict ${kind}` },
    el('span', { class: `mark ${kind}` }),
    el('strong', {}, condition(group)),
    at && [' ', since(at)],
    el('span', { class: 'sentence' }, prose(sentence(group))),
  );
}

function actions(group) {
  const isDown = group.instances[0]?.state === 'down';
  const button = (text, open) => el('button', { type: 'button', key: text, onclick: () => open(group) }, text);
  // A halted group refuses everything else.
  if (group.status === 'halted') return el('p', { class: 'actions' }, button('Resume…', openResume));
  return el(
    'p',
    { class: 'actions' },
    group.status === 'paused' && button('Resume…', openResume),
    !isDown && button('Switch over…', openSwitchover),
    button('Fail over…', openFailover),
    group.status !== 'paused' && button('Pause…', openPause),
  );
}

function servers(group) {
  const [master, ...replicas] = group.instances;
  if (!master) return el('p', { class: 'quiet' }, 'No server has answered yet.');
  return el(
    'div',
    { class: 'servers' },
    server(group, master),
    replicas.length > 0 && el('ul', {}, replicas.map((replica) => el('li', { key: replica.addr }, server(group, replica)))),
  );
}

function server(group, instance) {
  const isMaster = instance.addr === group.master;
  const isInPlace = isMaster ? instance.role === 'master' : instance.link === 'up';
  const isWell = isInPlace && instance.state === 'up' && instance.how === 'replied';
  const kind = isWell ? 'ok' : isMaster ? 'error' : 'warning';
  const version = instance.version && `${group.flavor ?? ''} ${instance.version}`;
  const details = [version, instance.location, instance.rule && `rule: ${spaced(instance.rule)}`];
  return el(
    'div',
    { class: `server ${kind}` },
    el('span', { class: 'role' }, isMaster ? 'master' : 'replica'),
    el('span', { class: 'addr' }, instance.addr, el('small', {}, details.filter(Boolean).join(' · '))),
    el('span', { class: 'state' }, el('span', { class: `mark ${kind}` }), stateOf(instance, group)),
    el('span', { class: 'future' }, isMaster ? null : future(group, instance)),
    !isMaster && el('span', { class: 'buttons' }, buttons(group, instance)),
  );
}

function buttons(group, instance) {
  const button = (text, what, open) =>
    el('button', { type: 'button', key: what, 'aria-label': `${what} ${instance.addr}`, onclick: () => open(group, instance) }, text);
  return [button('Rule…', 'Rule for', openRule), instance.state === 'down' && button('Forget…', 'Forget', openForget)];
}

function future(group, instance) {
  const isHeldBack = isIdle(group) || hasNoQuorum(group) || group.diagnosis.not_acting_because;
  if (instance.addr === group.successor && !isHeldBack) return 'would take over now';
  return instance.eligible ? 'could take over' : prose(`would not take over: it ${instance.not_eligible_because}`);
}

/** What happens if the master dies now. */
function successor(group) {
  const isDown = group.instances[0]?.state === 'down';
  const when = isDown ? 'The master is down, and ' : 'If the master died now, ';
  const then = isDown ? ['is not replaced', 'can'] : ['it would not be replaced', 'could'];
  const best = el('strong', {}, group.successor);
  let words = [best, isDown ? ' can take over.' : ' would take over.'];
  if (isIdle(group)) words = [`${then[0]}: the group is ${group.status}.`];
  else if (hasNoQuorum(group)) words = [`${then[0]}: too few nodes can agree.`];
  else if (!group.successor) words = [`no replica ${then[1]} take over.`];
  else if (group.diagnosis.not_acting_because) words = [isDown && 'has not been replaced yet. ', best, ' would be the first choice.'];
  return el('p', { class: 'successor' }, when, words);
}

function finding({ severity, addr, message, fix }) {
  const kind = severity === 'info' ? 'ok' : severity;
  return el(
    'li',
    {},
    el('span', { class: `mark ${kind}` }),
    el('strong', {}, severity === 'info' ? 'note' : severity),
    addr && el('span', { class: 'addr' }, ` ${addr}`),
    el('p', {}, message),
    fix && el('p', { class: 'quiet' }, `What to do: ${fix}`),
  );
}
