// The header: which node serves the data, and warnings if the data may be old.

import { pageOf } from './api.js';
import { el, fill } from './dom.js';
import { nodeName, state } from './state.js';
import { moment, since } from './times.js';
import { duration } from './words.js';

/** The data of a node is stale if the node has not heard from the others for this long. */
const STALE_MS = 3_000;

export function header() {
  if (!state.node && !state.lostAt) return;
  const all = state.members.length;
  const answering = state.members.filter((member) => member.reachable).length;
  const isWell = !state.lostAt && state.leader && answering === all;
  fill(
    document.getElementById('node'),
    el('span', { class: `mark ${isWell ? 'ok' : 'warning'}` }),
    ['node ', el('strong', {}, nodeName())],
    all > 1 && !state.lostAt && el('span', { class: isWell && 'more' }, ' · ', leader(), ` · ${answering} of ${all} nodes`),
  );
  fill(document.getElementById('notice'), notice());
}

function leader() {
  if (!state.leader) return 'no leader';
  if (state.leader === state.node) return 'leads';
  const http = state.members.find((member) => member.id === state.leader)?.http;
  return ['leader ', http ? el('a', { href: pageOf(http) }, state.leader) : state.leader];
}

function notice() {
  if (state.lostAt) return lost();
  if (state.hiddenAt) return warning('warning', 'This tab was in the background. ', age(state.hiddenAt), 'Updating …');
  const problem = state.problem && `Problem: ${state.problem}`;
  if (!state.leader) return warning('error', `No leader is known: no node acts on any group. ${problem ?? ''}`.trim());
  if (problem) return warning('error', problem);
  if (state.staleMs > STALE_MS) {
    return warning('warning', `This node has not heard from the others for ${duration(state.staleMs)}, and what it shows may be old.`);
  }
  return null;
}

function lost() {
  const others = state.members.filter((member) => member.http && member.id !== state.node);
  return warning(
    'error',
    el('strong', {}, `${nodeName()} ${state.lostBecause ? 'has sent no data' : 'has not answered'}`),
    // Screen readers must not read this every second.
    el('span', { 'aria-hidden': 'true' }, ' ', since(new Date(state.lostAt).toISOString())),
    '. ',
    state.lostBecause && `Reason: ${state.lostBecause.replace(/\.$/, '')}. `,
    state.groups.size > 0 && age(state.hiddenAt ?? state.lostAt),
    'Trying again.',
    others.length > 0 && el('span', {}, ' Other nodes: ', others.map(({ id, http }) => [el('a', { href: pageOf(http) }, id), ' '])),
  );
}

function age(at) {
  return ['What you see is from ', moment(new Date(at).toISOString()), '. '];
}

function warning(kind, ...content) {
  return el('p', { class: `notice ${kind}` }, el('span', { class: `mark ${kind}` }), content);
}
