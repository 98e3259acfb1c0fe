// The entries of a map. The agent searches and sorts them, and sends one page. A search reads
// the whole map, so the page repeats it only when somebody asks, or to recover.

import {ask, isPassing, mapPath, refusal} from './agent.js';
import {keyOf, link, memberCell, query} from './route.js';
import {ago, byID, dated, expiry, fill, keyText, thousands, valueText, write} from './text.js';

export class Entries {
  #now;
  #route = {};
  #page = null;    // the answer to #route; null until it has come
  #request = null; // aborts the search in progress; null while the list is not open
  #failed = false; // The last search has failed, and the next one may succeed.
  #readAt = 0;     // when #page came, by the agent's clock
  #start = null;   // {digest, at}: the map's digest just before that search, and when it came by performance.now
  #outdated = false; // A status after #start has had another digest.
  #status = null;  // the last one

  // now returns the agent's time in ms.
  constructor(now) {
    this.#now = now;
    byID('search-form').addEventListener('submit', event => { event.preventDefault(); this.#submit(); });
    for (const id of ['writer', 'tombstones']) byID(id).addEventListener('change', () => this.#submit());
    byID('refresh').addEventListener('click', () => this.#read());
  }

  #submit() {
    const to = link({map: this.#route.map, q: byID('q').value.trim(), writer: byID('writer').value, tombstones: byID('tombstones').checked && '1'});
    if (to === link(this.#route)) this.#read();
    else location.hash = to;
  }

  // close ends a search, so that the agent stops reading.
  close() {
    this.#request?.abort();
    this.#request = null;
  }

  // open shows the page that a route names. It resolves to false if close has ended the search.
  open(route) {
    const {map, q = '', writer = '', tombstones} = route;
    if (map !== this.#route.map) {
      this.#take(null);
      write(byID('fields'), '');
    }
    this.#route = route;
    byID('q').value = q;
    this.offerWriters([writer]);
    byID('writer').value = writer;
    byID('tombstones').checked = Boolean(tombstones);
    return this.#read();
  }

  // update takes a new status, which was requested at askedAt by performance.now. An open list is read
  // again after a failure, and when the agent has restarted or become ready.
  update(status, askedAt) {
    const before = this.#status ?? status;
    this.#status = status;
    const digest = status.maps.find(m => m.name === this.#route.map)?.digest;
    if (this.#start && askedAt > this.#start.at) this.#outdated = digest !== this.#start.digest;
    const isOtherAgent = status.started !== before.started || status.ready !== before.ready;
    if (this.#request && (this.#failed || isOtherAgent)) this.#read();
  }

  async #read() {
    this.close();
    const {map, q, writer, tombstones, after, before} = this.#route, request = this.#request = new AbortController();
    this.#failed = this.#outdated = false;
    this.#start = null;
    byID('entries').setAttribute('aria-busy', 'true');
    this.#say('Searching …');
    let page = null, unfilled, failure;
    try {
      const described = await ask(mapPath(map), request.signal).then(a => a.json());
      this.#start = {digest: described.digest, at: performance.now()};
      write(byID('fields'), hint(described));
      const answer = await ask(`${mapPath(map)}/search?${query({q, writer, tombstones, after, before, force: '1'})}`, request.signal);
      unfilled = answer.headers.get('Mapgossip-Warning');
      page = await answer.json();
    } catch (error) {
      failure = error;
    }
    if (request.signal.aborted) return false;
    byID('entries').removeAttribute('aria-busy');
    this.#readAt = this.#now();
    this.#take(page);
    if (page) {
      const found = summary(page, q || writer);
      this.#say(unfilled ? `${found} But ${unfilled}.` : found, Boolean(unfilled));
    } else {
      this.#failed = isPassing(failure);
      this.#say(refusal(failure), true);
    }
    return true;
  }

  #say(text, failed = false) {
    write(byID('found'), text);
    byID('found').className = failed ? 'bad' : '';
  }

  #take(page) {
    this.#page = page;
    this.offerWriters(page?.entries.map(e => e.node) ?? []);
    const search = {...this.#route, after: undefined, before: undefined}, shown = page?.entries.length ?? 0;
    const targets = {
      first: page?.matches > 0 && (page.offset > 0 || shown === 0) && search,
      previous: page?.previous && {...search, before: page.previous},
      next: page?.next && {...search, after: page.next},
      last: page?.next && {...search, before: ''},
    };
    for (const [id, to] of Object.entries(targets)) {
      if (to) byID(id).setAttribute('href', link(to));
      else byID(id).removeAttribute('href');
      byID(id).ariaDisabled = !to;
    }
    byID('pager').hidden = !Object.values(targets).some(Boolean);
    this.draw();
    // The pager is below the rows, but the reader goes on at the first row.
    if (byID('pager').contains(document.activeElement)) byID('found').scrollIntoView();
  }

  // draw shows the page with the ages of now.
  draw() {
    const now = this.#now();
    write(byID('found-age'), this.#page ? `Read at ${dated(this.#readAt, now)}${this.#outdated ? ': may be outdated' : ''}.` : '');
    byID('found-age').className = this.#outdated ? 'note worry' : 'note';
    fill(byID('entries').tBodies[0], (this.#page?.entries ?? []).map(e => [
      {text: keyText(e), tone: 'mono', href: link({...this.#route, key: keyOf(e)})},
      e.deleted ? {text: 'deleted', tone: 'note'} : {text: valueText(e), tone: 'mono', title: e.value},
      e.node ? memberCell(e.node) : '',
      {text: e.node ? (e.found ? 'found ' : '') + ago(e.time, now) : '', title: e.time},
      e.pending ? {text: 'not in the kernel map yet', tone: 'worry'} : e.evicted ? {text: 'evicted', tone: 'worry'} : {text: expiry(e, now), title: e.expires},
    ]));
  }

  // offerWriters adds members to the choice of writers. Entries outlive their writer, so no name is removed.
  offerWriters(nodes) {
    const select = byID('writer'), known = new Set([...select.options].map(o => o.value));
    for (const node of nodes) {
      if (!known.has(node)) select.add(new Option(node, node));
      known.add(node);
    }
  }
}

function summary({entries, matches, offset}, filtered) {
  if (matches === 0) return filtered ? 'No entry matches.' : 'The map has no entries.';
  const all = matches === 1 ? `1 ${filtered ? 'match' : 'entry'}` : `${thousands(matches)} ${filtered ? 'matches' : 'entries'}`;
  if (entries.length === 0) return `This page is empty, but other pages have ${all}.`;
  return entries.length === matches ? `${all}.` : `${thousands(offset + 1)} to ${thousands(offset + entries.length)} of ${all}.`;
}

// fieldsOf returns the names of a type's fields. Those of an anonymous struct or union count as its own.
const fieldsOf = layout => (layout?.fields ?? []).flatMap(f => f.name ? [f.name] : fieldsOf(f.layout));

// hint says what can be searched for in a map.
function hint(m) {
  const texts = [['key', m.key_layout], ['value', m.value_layout]].filter(([, l]) => fieldsOf(l).length).map(([part, l]) => `Fields of the ${part}: ${fieldsOf(l).join(', ')}.`);
  if (!m.key_layout && !m.key && !m.profile_key) texts.push("Keys are in hex, because their type is unknown. If they are addresses or ports, set the map's option key.");
  return texts.join(' ');
}
