// The changes of a map, as the agent reports them.

import {ask, isPassing, mapPath, refusal} from './agent.js';
import {keyOf, link} from './route.js';
import {byID, clock, count, fill, keyText, rounded, valueText, write} from './text.js';

const shown = 100;   // rows
const drawEvery = 250; // ms: a storm of changes must not stop the page
const retryAfter = 3000; // ms, as an EventSource waits

export class Live {
  #source = null;
  #map = null;
  #state = ''; // begins the note
  #rows = [];  // changes, and gaps {gapFrom, gapTo} in which no stream was open; newest first
  #gaps = 0;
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
    this.#count = this.#lost = this.#gaps = 0;
    this.#draw();
    this.#connect();
    this.#press('Stop', true);
    this.#note('connecting');
  }

  #connect() {
    const source = this.#source = new EventSource(`${mapPath(this.#map)}/watch`);
    source.addEventListener('open', () => {
      if (this.#rows[0]?.gapFrom) this.#rows[0].gapTo = this.#now();
      this.#note('following');
      this.#draw();
    });
    source.addEventListener('change', event => this.#take(JSON.parse(event.data)));
    source.addEventListener('error', () => {
      if (this.#state === 'following') this.#beginGap();
      this.#note('the agent went away; trying again');
      if (source.readyState === EventSource.CLOSED) this.#refused(source);
    });
  }

  // beginGap marks the end of a stream: the agent does not repeat the changes that it makes until the next one.
  #beginGap() {
    if (this.#rows[0]?.gapFrom) {
      this.#rows[0].gapTo = 0;
    } else {
      this.#rows.unshift({gapFrom: this.#now()});
      this.#gaps++;
    }
    this.#draw();
  }

  // An EventSource hides the answer that refused it, so refused asks once more to learn the cause and the remedy.
  // An EventSource also gives up at a refusal that passes, such as that of a proxy or of an agent that is starting.
  async #refused(source) {
    const error = await ask(source.url).then(answer => answer.body.cancel(), error => error);
    if (source !== this.#source) return;
    if (error && !isPassing(error)) {
      this.#stop('');
      write(byID('live-note'), refusal(error));
      return;
    }
    if (error) this.#note(`${error.message}; trying again`);
    setTimeout(() => source === this.#source && this.#connect(), retryAfter);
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

  #note(state) {
    this.#state = state;
    const gaps = this.#gaps ? `, ${count(this.#gaps, 'gap')} in which changes may be missing` : '';
    const lost = this.#lost ? `, ${this.#lost} skipped because they came too fast` : '';
    write(byID('live-note'), state && `${state}: ${this.#count} shown${lost}${gaps}`);
  }

  #take(change) {
    this.#count++;
    this.#lost += change.lost;
    this.#rows.unshift(change);
    this.#rows.length = Math.min(this.#rows.length, shown);
    this.#timer ||= setTimeout(() => { this.#timer = 0; this.#draw(); if (this.#source) this.#note(this.#state); }, drawEvery);
  }

  #draw() {
    fill(byID('live').tBodies[0], this.#rows.map(c => c.gapFrom ? gapRow(c, this.#now()) : [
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

function gapRow({gapFrom, gapTo}, now) {
  const text = `Gap: changes ${gapTo ? `until ${clock(gapTo, now)}` : 'since then'} are missing here, because the agent was away.`;
  return [clock(gapFrom, now), {text, tone: 'long worry'}, '', '', '', ''];
}

// writer says who made a change. A process that an interrupt stopped did not make it.
function writer(w) {
  if (w.source === 'interrupt') return `program in an interrupt, CPU ${w.cpu}`;
  const who = w.process ? `${w.process} (${w.pid})` : w.pid ? `process ${w.pid}` : 'unknown';
  return w.source === 'program' ? `program run by ${who}, CPU ${w.cpu}` : `${who}, CPU ${w.cpu}`;
}
