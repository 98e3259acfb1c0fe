// The changes of a map, as the agent reports them.

import {ask, mapPath, refusal} from './agent.js';
import {keyOf, link} from './route.js';
import {byID, clock, fill, keyText, rounded, valueText, write} from './text.js';

const shown = 100;   // rows
const drawEvery = 250; // ms: a storm of changes must not stop the page

export class Live {
  #source = null;
  #map = null;
  #rows = [];  // newest first
  #count = 0;
  #lost = 0;
  #timer = 0;
  #now;

  // now returns the agent's time in ms.
  constructor(now) {
    this.#now = now;
    byID('follow').addEventListener('click', () => this.#source ? this.#stop('stopped') : this.#start());
  }

  choose(map) {
    if (map === this.#map) return;
    this.#stop('');
    this.#map = map;
    this.#rows = [];
    this.#draw();
    write(byID('live-of'), map ? `of ${map}` : '');
  }

  #start() {
    this.#rows = [];
    this.#count = this.#lost = 0;
    this.#source = new EventSource(`${mapPath(this.#map)}/watch`);
    this.#source.addEventListener('open', () => this.#note('following'));
    this.#source.addEventListener('change', event => this.#take(JSON.parse(event.data)));
    this.#source.addEventListener('error', () => {
      if (this.#source?.readyState === EventSource.CLOSED) this.#refused();
      else this.#note('the agent went away; trying again');
    });
    this.#press('Stop', true);
    this.#note('connecting');
  }

  // An EventSource hides the answer that refused it, so refused asks once more to learn the cause and the remedy.
  async #refused() {
    const source = this.#source;
    const why = await ask(source.url).then(answer => answer.body.cancel(), refusal);
    if (source !== this.#source) return;
    this.#stop('');
    write(byID('live-note'), why ?? 'the agent refused; try again');
  }

  #stop(why) {
    this.#source?.close();
    this.#source = null;
    this.#press('Follow', false);
    this.#note(why);
  }

  #press(text, on) {
    write(byID('follow'), text);
    byID('follow').setAttribute('aria-pressed', String(on));
  }

  #note(text) {
    const lost = this.#lost ? `, ${this.#lost} skipped because they came too fast` : '';
    write(byID('live-note'), text && `${text}: ${this.#count} shown${lost}`);
  }

  #take(change) {
    this.#count++;
    this.#lost += change.lost;
    this.#rows.unshift(change);
    this.#rows.length = Math.min(this.#rows.length, shown);
    this.#timer ||= setTimeout(() => { this.#timer = 0; this.#draw(); if (this.#source) this.#note('following'); }, drawEvery);
  }

  #draw() {
    fill(byID('live').tBodies[0], this.#rows.map(c => [
      clock(c.time, this.#now()),
      {text: keyText(c), tone: 'mono', href: link({map: this.#map, key: keyOf(c)})},
      {text: c.deleted ? 'deleted' : valueText(c), tone: 'mono'},
      c.origin === 'remote' ? `written on ${c.node}${c.from && c.from !== c.node ? `, by way of ${c.from}` : ''}` : 'this host',
      c.writer ? writer(c.writer) : c.origin === 'remote' ? '' : 'found by a comparison',
      // The delete of a connection has the time of its last use, so lag_ms would be its age.
      {text: c.origin === 'remote' && !c.found && !c.deleted ? rounded(c.lag_ms) : '', tone: 'number'},
    ]));
  }
}

// writer says who made a change. A process that an interrupt stopped did not make it.
function writer(w) {
  if (w.source === 'interrupt') return `program in an interrupt, CPU ${w.cpu}`;
  const who = w.process ? `${w.process} (${w.pid})` : w.pid ? `process ${w.pid}` : 'unknown';
  return w.source === 'program' ? `program run by ${who}, CPU ${w.cpu}` : `${who}, CPU ${w.cpu}`;
}
