// One picture of all members, by zone: who is alive, late or down.

import {link} from './route.js';
import {byID, setLink, thousands, write} from './text.js';

// Each standing has a sign, because a colour must not stand alone.
const signs = {alive: '✓', late: '!', down: '✗', left: '–'};

// In a cluster of more than mostDrawn members, only those that need attention have a tile: up to mostPerZone in a zone.
const mostDrawn = 512, mostPerZone = 64;

// isDown reports whether a member has failed, or was this member's last partner and was stopped.
export const isDown = m => m.absent || m.state === 'dead';

// otherLayout describes a member's layout of a map if that differs from the layout on this page's member, or returns ''.
export const otherLayout = (m, map) => m?.other_layouts?.find(o => o.map === map)?.layout ?? '';

// sayDown changes the sentences of a status, so that the page has one word for a member that is down.
// The agent's own sentences stay, because scripts read them.
export function sayDown(status) {
  const words = {dead: 'is down', left: 'is down after a clean stop'};
  const down = status.members.filter(isDown);
  for (const m of down.filter(m => m.state in words && m.why_not?.length)) m.why_not[0] = words[m.state]; // The first reason is the state.
  for (const f of status.findings.filter(f => f.code === 'member-silent' && down.some(m => m.node === f.member))) {
    const said = f.evidence;
    f.evidence = `${f.member} is down`;
    status.advice = status.advice.map(line => line.startsWith(`${said}:`) ? f.evidence + line.slice(said.length) : line);
  }
}

// standing returns one of the names of signs.
export function standing(m) {
  if (isDown(m)) return 'down';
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
    const inZone = members.filter(m => (m.zone ?? '') === zone);
    const numbers = Object.keys(signs).map(word => [inZone.filter(m => standing(m) === word).length, word]);
    const sorted = some => some.sort((a, b) => byName(a.node, b.node));
    const drawn = members.length <= mostDrawn ? sorted(inZone) : sorted(inZone.filter(m => ['late', 'down'].includes(standing(m)))).slice(0, mostPerZone);
    write(name, zone || (zones.length > 1 ? 'no zone' : 'all members'));
    write(counts, numbers.filter(([n]) => n > 0).map(([n, word]) => `${thousands(n)} ${word}`).join(', '));
    resize(tiles, drawn.length, () => document.createElement('a'));
    drawn.forEach((m, j) => {
      const tile = tiles.children[j], is = standing(m);
      setLink(tile, named ? `${signs[is]} ${m.node}` : signs[is], link({member: m.node}));
      tile.className = `tile ${is}`;
      tile.title = tile.ariaLabel = `${m.node}: ${[is, ...!m.brief && m.why_not || []].join('; ')}`;
    });
  });
}

function resize(parent, length, create) {
  while (parent.children.length > length) parent.lastElementChild.remove();
  while (parent.children.length < length) parent.append(create());
}
