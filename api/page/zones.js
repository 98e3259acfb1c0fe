// One picture of all members, by zone: who is alive, late or missed.

import {link} from './route.js';
import {byID, setLink, write} from './text.js';

// Each standing has a sign, because a colour must not stand alone.
const signs = {alive: '✓', late: '!', missed: '✗', left: '–'};

export const isMissed = m => m.absent || m.state === 'dead';

// standing returns one of the names of signs.
export function standing(m) {
  if (isMissed(m)) return 'missed';
  if (m.state === 'left') return 'left';
  return m.state === 'alive' && m.in_sync ? 'alive' : 'late';
}

// byName sorts lb-2 before lb-10.
export const byName = new Intl.Collator('en', {numeric: true}).compare;

// showZones draws the members. With named, each tile has room for its member's name. It reuses elements, so the focus stays.
export function showZones(members, named) {
  const zones = [...new Set(members.map(m => m.zone ?? ''))].sort((a, b) => !a - !b || byName(a, b)), picture = byID('zone-list');
  resize(picture, zones.length, () => byID('zone-template').content.firstElementChild.cloneNode(true));
  zones.forEach((zone, i) => {
    const [name, counts, tiles] = ['b', 'small', '.tiles'].map(selector => picture.children[i].querySelector(selector));
    const inZone = members.filter(m => (m.zone ?? '') === zone).sort((a, b) => byName(a.node, b.node));
    const numbers = Object.keys(signs).map(word => [inZone.filter(m => standing(m) === word).length, word]);
    write(name, zone || (zones.length > 1 ? 'no zone' : 'all members'));
    write(counts, numbers.filter(([n]) => n > 0).map(pair => pair.join(' ')).join(', '));
    resize(tiles, inZone.length, () => document.createElement('a'));
    inZone.forEach((m, j) => {
      const tile = tiles.children[j], is = standing(m);
      setLink(tile, named ? `${signs[is]} ${m.node}` : signs[is], link({member: m.node}));
      tile.className = `tile ${is}`;
      tile.title = tile.ariaLabel = `${m.node}: ${[is, ...m.why_not ?? []].join('; ')}`;
    });
  });
}

function resize(parent, length, create) {
  while (parent.children.length > length) parent.lastElementChild.remove();
  while (parent.children.length < length) parent.append(create());
}
