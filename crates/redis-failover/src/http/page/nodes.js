// The nodes of the cluster, who leads, and what they report of themselves.

import { get, health, pageOf } from './api.js';
import { el, fill } from './dom.js';
import { state } from './state.js';
import { prose } from './times.js';
import { duration } from './words.js';

const REFRESH_MS = 5_000;

export class Nodes {
  title = 'Nodes';
  #root = el('section', {});
  #timer = null;
  #health = null;
  #hooks = [];
  #missing = null;

  open(main) {
    main.replaceChildren(this.#root);
    this.#read();
    this.#timer = setInterval(() => document.hidden || this.#read(), REFRESH_MS);
  }

  close() {
    clearInterval(this.#timer);
  }

  update() {
    this.#draw();
  }

  async #read() {
    try {
      [this.#health, { hooks: this.#hooks }] = await Promise.all([health(), get('v1/hooks')]);
      this.#missing = null;
    } catch (error) {
      this.#missing = error.message;
    }
    this.#draw();
  }

  #draw() {
    fill(
      this.#root,
      el('h1', {}, headline()),
      el('p', { class: 'quiet' }, quorum()),
      members(),
      this.#missing && el('p', { class: 'refused' }, this.#missing),
      this.#health && problems(this.#health),
      this.#hooks.length > 0 && hooks(this.#hooks),
    );
  }
}

function headline() {
  const all = state.members.length;
  const usable = state.members.filter((member) => member.reachable).length;
  if (!state.leader) return 'No node leads';
  if (all < 2) return 'One node';
  return usable === all ? `All ${all} nodes answer` : `${usable} of ${all} nodes ${verbs().many}`;
}

/** What is said of the nodes that take part in decisions. One whose disk hangs answers too. */
function verbs() {
  const hasProblem = state.members.some((member) => member.problem);
  return hasProblem ? { one: 'is usable', many: 'are usable' } : { one: 'answers', many: 'answer' };
}

function quorum() {
  const voters = state.members.filter((member) => member.role !== 'learner');
  if (voters.length === 0) return 'This node knows no members yet.';
  if (voters.length < 2) return 'A single node is a single point of failure: three can lose one and go on.';
  const majority = Math.floor(voters.length / 2) + 1;
  const usable = voters.filter((member) => member.reachable).length;
  const need = `Decisions need ${majority} of ${voters.length} nodes`;
  const { one, many } = verbs();
  if (usable < majority) return `${need}, but only ${usable} ${usable === 1 ? one : many}.`;
  return `${need}, so ${usable - majority || 'none'}${usable < voters.length ? ` of those that ${many}` : ''} can be lost.`;
}

function members() {
  const line = (member) => {
    const kind = member.reachable ? 'ok' : 'error';
    const isElsewhere = member.http && member.id !== state.node;
    return el(
      'tr',
      { key: member.id },
      el('th', { scope: 'row' }, isElsewhere ? el('a', { href: pageOf(member.http) }, member.id) : member.id),
      el('td', {}, member.role),
      el('td', {}, el('span', { class: `mark ${kind}` }), condition(member)),
      el('td', {}, contact(member)),
    );
  };
  const head = ['node', 'role', 'state', 'contact'].map((name) => el('th', { scope: 'col' }, name));
  return el('table', { class: 'members' }, el('thead', {}, el('tr', {}, head)), el('tbody', {}, state.members.map(line)));
}

function condition({ reachable, problem }) {
  if (problem) return `answers, but ${problem}`;
  return reachable ? 'answers' : 'does not answer';
}

function contact({ id, last_contact_ms: ms }) {
  if (id === state.node) return 'serves this page';
  return ms === null ? 'not heard yet' : `heard ${duration(ms)} ago`;
}

function problems({ problems: list, version }) {
  return [
    el('h2', {}, 'Problems'),
    list.length === 0 && el('p', {}, 'This node reports none.'),
    el('ul', { class: 'problems' }, list.map((problem) => el('li', {}, prose(problem)))),
    el('p', { class: 'quiet' }, `redis-failover ${version}`),
  ];
}

function hooks(list) {
  const line = (hook) => {
    const error = hook.last_error && `last error: ${hook.last_error}`;
    const figures = `${hook.delivered} delivered, ${hook.failed} failed, ${hook.queued} waiting`;
    const last = hook.last_at && `last call ${hook.last_at}`;
    return el('li', { key: hook.name }, el('strong', {}, hook.name), ' ', prose([figures, last, error].filter(Boolean).join('; ')));
  };
  return [el('h2', {}, 'Hooks'), el('ul', { class: 'problems' }, list.map(line))];
}
