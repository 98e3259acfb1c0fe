// Asks all members for one key, and says how old their answer is. story.js shows the answer,
// and history.js the key's earlier versions.

import {ask, isAway, isPassing, mapPath, refusal} from './agent.js';
import {isLarge} from './groups.js';
import {KeyHistory} from './history.js';
import {link} from './route.js';
import {ownVersion, say, show} from './story.js';
import {byID, dated, keyText, thousands, write} from './text.js';

export class Copies {
  #now;
  #period;
  #history;
  #route = {};
  #name = '';      // the key as the page shows it
  #path = '';      // of the key, for the next request
  #request = null; // aborts the request in progress
  #last = null;    // {at, answer} or {at, failure}
  #endedAt = 0;    // when the last request ended

  // now returns the agent's time in ms. In a small cluster, the page asks again after period ms.
  constructor(now, period) {
    this.#now = now;
    this.#period = period;
    this.#history = new KeyHistory(now);
  }

  // close ends the requests.
  close() {
    this.#history.close();
    this.#request?.abort();
    this.#request = null;
  }

  // open changes to the key that a route names.
  open(route) {
    this.close();
    this.#route = route;
    this.#path = this.#pathOf(route.key);
    this.#last = null;
    this.#rename(route.key);
    byID('key').value = route.key;
    say('Asking all members …');
    write(byID('story-age'), '');
  }

  // submit asks for the key in the form, in a cluster of any size. It calls done after the answer.
  submit(done) {
    const typed = byID('key').value.trim();
    if (!typed) return;
    const route = typed === this.#name ? this.#route : {...this.#route, key: typed};
    if (route.key !== this.#route.key) history.pushState(null, '', link(route));
    this.open(route);
    this.#ask().then(done);
  }

  // draw shows the last answer. In a small cluster, it also asks again when that answer is due, and calls done afterwards.
  draw(status, done) {
    const {members} = status, large = isLarge(members), last = this.#last, now = this.#now();
    const repeats = !large && (!last?.failure || isPassing(last.failure));
    const isDue = !last || Math.abs(now - this.#endedAt) >= this.#period;
    if (repeats && isDue && !this.#request) this.#ask().then(done);
    // The history needs no other member, so a large cluster shows it before the button is pressed.
    const awaitsButton = !last && !this.#request;
    if (last?.answer || awaitsButton) this.#history.update(`${this.#path}/history`, ownVersion(last?.answer));
    if (!last) {
      if (awaitsButton) say(`The cluster has ${thousands(members.length)} members, so the page asks them only when you press the button.`);
      return;
    }
    write(byID('story-age'), `Asked at ${dated(last.at, now)}.${repeats ? '' : ' Press the button to ask again.'}`);
    if (last.failure) say(refusal(last.failure));
    else show(last.answer, now, members, status.maps.find(m => m.name === this.#route.map));
  }

  async #ask() {
    const {signal} = this.#request = new AbortController();
    const result = await ask(`${this.#path}/members`, signal).then(a => a.json()).then(answer => ({answer}), failure => ({failure}));
    if (signal.aborted) return;
    this.#request = null;
    this.#endedAt = this.#now();
    const keepsAnswer = this.#last?.answer && result.failure && isAway(result.failure);
    if (!keepsAnswer) this.#last = {at: this.#endedAt, ...result};
    if (result.failure) return;
    // A text that leaves out fields takes a read of the whole map, and finds no deleted key.
    this.#path = this.#pathOf(`0x${result.answer.key}`);
    const entry = result.answer.members.find(h => h.entry)?.entry;
    if (entry) this.#rename(keyText(entry));
  }

  #pathOf(key) {
    return `${mapPath(this.#route.map)}/entries/${encodeURIComponent(key)}`;
  }

  // rename changes the key's name in the title, and in the form unless somebody has typed there.
  #rename(name) {
    if (name !== this.#name && byID('key').value === this.#name) byID('key').value = name;
    this.#name = name;
    write(byID('story-title'), `Key ${name}`);
  }
}
