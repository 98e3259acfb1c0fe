// The history of one key on this member, as 'mapgossip get KEY --history' shows it.

import {ask, isPassing, refusal} from './agent.js';
import {memberCell} from './route.js';
import {byID, clock, dated, fill, valueText, write} from './text.js';

export class KeyHistory {
  #now;
  #version = null; // of the key, at the last request
  #request = null; // aborts the request in progress
  #last = null;    // {at, answer} or {at, failure}

  // now returns the agent's time in ms.
  constructor(now) {
    this.#now = now;
  }

  // close ends a request, and forgets the key.
  close() {
    this.#request?.abort();
    this.#request = this.#version = this.#last = null;
    byID('history-part').hidden = true;
  }

  // update asks for the history once per version of the key, because the agent reads files to answer.
  // A request in progress is not aborted: a key that changes often would never get an answer.
  async update(path, version) {
    if (this.#request || version === this.#version) return this.#draw();
    this.#version = version;
    const {signal} = this.#request = new AbortController();
    this.#draw();
    const result = await ask(path, signal).then(a => a.json()).then(answer => ({answer}), failure => ({failure}));
    if (signal.aborted) return;
    this.#request = null;
    this.#last = {at: this.#now(), ...result};
    this.#draw();
  }

  #draw() {
    const entries = this.#last?.answer?.entries ?? [], now = this.#now();
    byID('history-part').hidden = false;
    write(byID('history-note'), note(this.#last, now));
    fill(byID('history').tBodies[0], entries.map(e => row(e, now)).reverse());
  }
}

function note(last, now) {
  if (!last) return 'Reading the history …';
  const {at, answer, failure} = last;
  if ([404, 409].includes(failure?.status)) return failure.message; // The key or the map has no history.
  if (failure) return isPassing(failure) ? `The history was not read: ${failure.message}. Press the button to ask again.` : refusal(failure);
  return `This member's history begins at ${clock(answer.begins, now)}. Asked at ${dated(at, now)}.`;
}

const row = (e, now) => [
  {text: `${e.found ? 'found ' : ''}${clock(e.time, now)}`, title: `${e.time}, logical ${e.logical}`},
  memberCell(e.node),
  {text: e.deleted ? 'deleted' : valueText(e), tone: 'mono', title: e.value},
];
