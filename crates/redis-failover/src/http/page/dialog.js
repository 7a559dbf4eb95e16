// A question before something is changed: what would be done, with its warnings, and then the button that does it.

import { el, fill } from './dom.js';
import { prose } from './times.js';

/**
 * Opens a dialog.
 *
 * `plan()` returns `{ sentence, steps, warnings, verb, act }`, or throws the reason why the change is not possible. It is asked at
 * the start, whenever a field changes, and again with the plan that was confirmed: another sentence or a new warning then needs
 * a new confirmation. `act()` changes something and returns `{ sentence, warnings }` on how that ended.
 */
export function ask({ title, fields = [], plan }) {
  new Question(title, fields, plan).open();
}

class Question {
  #plan;
  #asked = 0;
  #ready = null;
  #content = el('div', { class: 'plan', 'aria-live': 'polite' });
  #cancel = el('button', { type: 'button', onclick: () => this.#dialog.close() }, 'Cancel');
  // The second half of a double click must not confirm a plan that the first half brought up.
  #ignoreSecond = (event) => event.detail > 1 && event.preventDefault();
  #act = el('button', { type: 'submit', class: 'primary', disabled: true, onclick: this.#ignoreSecond }, '…');
  #fields;
  #dialog;

  constructor(title, fields, plan) {
    this.#plan = plan;
    // No plan depends on a text.
    const changed = (event) => event.target.type === 'text' || this.#prepare();
    this.#fields = el('fieldset', { hidden: fields.length === 0, onchange: changed }, fields);
    const buttons = el('p', { class: 'buttons' }, this.#cancel, this.#act);
    const form = el('form', { onsubmit: (event) => this.#submit(event) }, this.#fields, this.#content, buttons);
    this.#dialog = el('dialog', { 'aria-label': title }, el('h2', {}, title), form);
    this.#dialog.addEventListener('close', () => this.#dialog.open || this.#remove());
  }

  open() {
    this.#show();
    this.#prepare();
  }

  #show() {
    document.getElementById('dialogs').append(this.#dialog);
    this.#dialog.showModal();
  }

  #remove() {
    this.#dialog.remove();
    // The button that opened the dialog may be gone.
    if (document.activeElement === document.body) document.getElementById('main').focus({ preventScroll: true });
  }

  /** Shows the plan, or returns it if the `confirmed` one covers it. */
  async #prepare(confirmed = null) {
    const turn = (this.#asked += 1);
    this.#ready = null;
    this.#act.disabled = true;
    if (confirmed) this.#act.textContent = 'Checking …';
    let plan = null;
    let shown;
    try {
      plan = await this.#plan(confirmed);
      shown = described(plan);
    } catch (error) {
      shown = refused(error);
    }
    // Meanwhile the dialog was cancelled, or a field was changed and its own plan is on the way.
    if (!this.#dialog.open || turn !== this.#asked) return null;
    if (confirmed && plan && covers(confirmed, plan)) return plan;
    this.#ready = plan;
    const why = plan ? 'Nothing was changed, because the plan is different now. Check it and confirm again.' : 'Nothing was changed.';
    fill(this.#content, confirmed && el('p', {}, el('span', { class: 'mark warning' }), why), shown);
    this.#act.hidden = this.#act.disabled = plan === null;
    if (plan) this.#act.textContent = plan.verb;
    if (confirmed) {
      this.#cancel.focus();
      this.#content.scrollIntoView();
    }
    return null;
  }

  async #submit(event) {
    event.preventDefault();
    const plan = this.#ready && (await this.#prepare(this.#ready));
    if (!plan) return;
    const { act, verb } = plan;
    fill(this.#content, described(plan));
    this.#fields.disabled = true;
    this.#act.textContent = `${verb} …`;
    // A change that was sent cannot be cancelled.
    this.#cancel.textContent = 'Close';
    let shown;
    let isWell = false;
    try {
      const result = await act();
      shown = described(result);
      isWell = !result.warnings?.length;
    } catch (error) {
      shown = refused(error);
    }
    this.#fields.hidden = true;
    this.#act.hidden = true;
    fill(this.#content, shown);
    // A user who closed the dialog would assume that the change worked.
    if (!isWell && !this.#dialog.open) this.#show();
    this.#cancel.focus();
  }
}

/** Amounts and their units change all the time under load, so they do not make a warning new. Addresses do. */
function covers(confirmed, { sentence, warnings = [] }) {
  const kind = (warning) => warning.replace(/ \d+(\.\d+)?( \w+|(?=[,;)]|$))/g, '');
  const known = new Set(confirmed.warnings?.map(kind));
  return sentence === confirmed.sentence && warnings.every((warning) => known.has(kind(warning)));
}

function described({ sentence, steps = [], warnings = [] }) {
  const caution = (text) => el('li', {}, el('span', { class: 'mark warning' }), el('strong', {}, 'Warning: '), prose(text));
  const step = (text) => el('li', {}, prose(text));
  return [
    el('p', { class: 'sentence' }, sentence),
    warnings.length > 0 && el('ul', { class: 'warnings' }, warnings.map(caution)),
    steps.length > 0 && el('ol', { class: 'steps' }, steps.map(step)),
  ];
}

function refused(error) {
  return el('p', { class: 'refused' }, error.message);
}

/** A choice among `[value, text]`. */
export function choice(name, options, chosen = '') {
  const option = ([value, text]) => el('option', { value, selected: value === chosen }, text);
  const select = el('select', {}, options.map(option));
  return { field: el('label', {}, el('span', {}, name), select), value: () => select.value };
}

export function text(name, hint, properties = {}) {
  const input = el('input', { type: 'text', autocomplete: 'off', spellcheck: 'false', ...properties });
  return { field: el('label', {}, el('span', {}, name), input, hint && el('small', {}, hint)), value: () => input.value.trim() };
}

export function tick(name) {
  const input = el('input', { type: 'checkbox' });
  return { field: el('label', { class: 'tick' }, input, el('span', {}, name)), value: () => input.checked };
}
