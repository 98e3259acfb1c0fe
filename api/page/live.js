// The changes of a map. The page polls for them, because a stream for each tab would use up the
// six connections that a browser opens to one host.

import {ask, isPassing, mapPath, refusal} from './agent.js';
import {keyOf, link} from './route.js';
import {byID, clock, count, fill, keyText, rounded, valueText, write} from './text.js';

const mostRows = 100;
const pollEvery = 500; // ms

export class Live {
  #run = null; // stands for one press of Follow; null while stopped
  #map = null;
  #rows = [];  // changes, and gaps {gapFrom, gapTo} in which the agent collected none; newest first
  #gaps = 0;
  #count = 0;
  #now;

  // now returns the agent's time in ms.
  constructor(now) {
    this.#now = now;
    byID('follow').addEventListener('click', () => this.#run ? this.#stop() : this.#follow());
  }

  // choose takes the map of a new view. A view without a map ends the following, but keeps the rows for the way back.
  choose(map) {
    if (map === this.#map) return;
    if (this.#run) this.#stop();
    if (!map) return;
    this.#map = map;
    this.#clear();
    write(byID('live-note'), '');
    write(byID('live-of'), `of ${map}`);
  }

  #clear() {
    this.#rows = [];
    this.#count = this.#gaps = 0;
    this.#draw();
  }

  async #follow() {
    const run = {};
    this.#setRun(run);
    this.#clear();
    this.#note('connecting');
    while (run === this.#run) {
      const {recent, error} = await ask(`${mapPath(this.#map)}/recent?after=${run.count ?? ''}`).then(a => a.json()).then(recent => ({recent}), error => ({error}));
      if (run !== this.#run) return;
      if (error && !isPassing(error)) {
        this.#setRun(null);
        return write(byID('live-note'), refusal(error));
      }
      if (recent) this.#take(run, recent);
      this.#note(error ? `${error.message}; trying again` : 'following');
      await new Promise(done => setTimeout(done, pollEvery));
    }
  }

  // take adds an answer's changes, and keeps in run where the next request goes on.
  #take(run, {since, count, changes}) {
    if (!run.since) { // Other tabs may have had the agent collect changes before.
      run.count = count;
    } else if (since !== run.since) { // The agent counts from 0 again, as after a restart.
      this.#rows.unshift({gapFrom: run.at, gapTo: since});
      this.#gaps++;
      run.count = 0;
    } else {
      this.#rows.unshift(...changes.reverse());
      this.#count += count - run.count;
      run.count = count;
    }
    run.since = since;
    run.at = this.#now();
    this.#rows.splice(mostRows);
    this.#draw();
  }

  #stop() {
    this.#setRun(null);
    this.#note('stopped');
  }

  #setRun(run) {
    this.#run = run;
    write(byID('follow'), run ? 'Stop' : 'Follow');
    byID('follow').ariaPressed = Boolean(run);
  }

  #note(state) {
    const shown = this.#rows.filter(row => !row.gapFrom).length;
    const part = shown < this.#count ? `, the newest ${shown} shown` : '';
    const gaps = this.#gaps ? `, ${count(this.#gaps, 'gap')} in which changes may be missing` : '';
    write(byID('live-note'), `${state}: ${count(this.#count, 'change')}${part}${gaps}`);
  }

  #draw() {
    fill(byID('live').tBodies[0], this.#rows.map(c => c.gapFrom ? gapRow(c, this.#now()) : [
      clock(c.time, this.#now()),
      {text: keyText(c), tone: 'mono', href: link({map: this.#map, key: keyOf(c)})},
      {text: c.deleted ? 'deleted' : valueText(c), tone: 'mono'},
      c.origin === 'remote' ? `written on ${c.node}${c.from && c.from !== c.node ? `, by way of ${c.from}` : ''}` : 'this host',
      c.writer ? writer(c.writer) : '',
      // The delete of a connection has the time of its last use, so lag_ms would be its age.
      {text: c.origin === 'remote' && !c.found && !c.deleted ? rounded(c.lag_ms) : '', tone: 'number'},
    ]));
  }
}

function gapRow({gapFrom, gapTo}, now) {
  const text = `Gap: changes until ${clock(gapTo, now)} are missing here, because the agent did not collect them.`;
  return [clock(gapFrom, now), {text, tone: 'long worry'}, '', '', '', ''];
}

// writer says who made a change. A process that an interrupt stopped did not make it.
function writer(w) {
  if (w.source === 'interrupt') return `program in an interrupt, CPU ${w.cpu}`;
  const who = w.process ? `${w.process} (${w.pid})` : w.pid ? `process ${w.pid}` : 'unknown';
  return w.source === 'program' ? `program run by ${who}, CPU ${w.cpu}` : `${who}, CPU ${w.cpu}`;
}
