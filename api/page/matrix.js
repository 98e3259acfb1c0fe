// Which members are equal. Each pair has one answer, made of the views of both members: it stands in the
// row of each. One map is compared by the digests that the members answered. For all maps, the table has
// what the two found at their last exchange.

import {named} from './groups.js';
import {memberCell} from './route.js';
import {byID, clock, dated, fill, never, short, thousands} from './text.js';
import {isDown, otherLayout, standing} from './zones.js';

// showMatrix gives a row and a column to each member that a view lists, or only to those in the set chosen.
// views has the members' answers, and at says when they came.
export function showMatrix({members: views = [], at}, map, members, chosen, now) {
  const known = new Map(members.map(m => [m.node, m])), view = new Map(views.filter(v => !v.error).map(v => [v.node, v]));
  const listed = new Set(views.flatMap(v => [v.node, ...(v.members ?? []).map(m => m.node)]));
  const sides = [...listed].filter(node => !chosen || chosen.has(node)).sort()
    .map(node => ({node, member: known.get(node) ?? {}, view: view.get(node), error: views.find(v => v.node === node)?.error ?? 'it was not asked'}))
    .filter(side => standing(side.member) !== 'left');
  fill(byID('matrix').tHead, [[map ? 'Member, digest' : 'Member', ...sides.map(side => memberCell(side.node))]], true);
  fill(byID('matrix').tBodies[0], sides.map(a => {
    const mine = digest(a, map), head = {...memberCell(a.node, mine ? `${a.node} ${short(mine)}` : a.node), title: mine};
    return [head, ...sides.map(b => a === b ? down(a) ?? silent(a) ?? '·' : pair(a, b, map, now))];
  }));
  const note = (words, some) => some.length ? ` ${words}: ${named(some.map(side => side.node), members)}.` : '';
  const what = map ? `The table compares the digests of ${map}; while writes flow they may differ for a moment.`
    : 'The table has what each pair found at its last exchange.';
  const when = views.length ? `Asked at ${dated(at, now)}. ${what}` : at ? 'The agent could not ask the members.' : 'Asking the members …';
  const part = chosen ? ` The table has ${sides.length} of ${thousands(members.length)} members.` : '';
  byID('matrix-note').textContent = when + part + note('Down', sides.filter(down)) + note('No answer', sides.filter(side => !down(side) && silent(side)));
}

// pair returns the cell about two members, whatever their order.
function pair(one, other, map, now) {
  const [a, b] = one.node < other.node ? [one, other] : [other, one];
  return down(a) ?? down(b) ?? silent(a) ?? silent(b) ?? unreached(a, b) ?? unreached(b, a) ?? (map ? ofOneMap(a, b, map) : ofAllMaps(a, b, now));
}

const digest = (side, map) => side.view?.maps?.find(m => m.name === map)?.digest ?? '';
const seenBy = (a, b) => a.view.members?.find(m => m.node === b.node);
const down = side => isDown(side.member) ? {text: 'down', tone: 'bad', title: `${side.node} is down`} : undefined;
const silent = side => side.view ? undefined : {text: 'no answer', tone: 'worry', title: `${side.node}: ${side.error}`};

// unreached returns a cell unless a sees b as alive.
function unreached(a, b) {
  const state = seenBy(a, b)?.state;
  if (!state) return {text: 'unknown', tone: 'worry', title: `${a.node} does not know ${b.node}`};
  if (state === 'dead') return {text: 'cut off', tone: 'bad', title: `${a.node} sees ${b.node} as down`};
  return state === 'alive' ? undefined : {text: state, tone: 'worry', title: `${a.node} sees ${b.node} as ${state}`};
}

function ofOneMap(a, b, map) {
  const without = [a, b].find(side => !digest(side, map) || (side.member.lacks?.includes(map) && !otherLayout(side.member, map)));
  if (without) return {text: 'no such map', tone: 'worry', title: `${without.node} has no such map`};
  if (otherLayout(a.member, map) !== otherLayout(b.member, map)) return {text: '≠ layout', tone: 'bad', title: 'their layouts of the map differ'};
  if (digest(a, map) !== digest(b, map)) return {text: '≠ differs', tone: 'bad', title: `${short(digest(a, map))} and ${short(digest(b, map))}`};
  // A digest is about the entries that an agent knows, also those for which its kernel map has no room.
  const incomplete = [a, b].find(side => side.member.missing?.some(lost => lost.map === map));
  if (incomplete) return {text: '≠ in kernel', tone: 'bad', title: `the digests are equal, but the kernel map of ${incomplete.node} lacks entries`};
  return {text: '= equal', tone: 'good', title: digest(a, map)};
}

function ofAllMaps(a, b, now) {
  const seen = [seenBy(a, b), seenBy(b, a)], last = seen.map(m => m.last_sync).find(time => !never(time));
  const title = last ? `last exchange at ${clock(last, now)}` : 'no exchange yet';
  if (seen.every(m => m.in_sync)) return {text: '= equal', tone: 'good', title};
  if (!last) return {text: 'not yet', tone: 'worry', title};
  const differ = (a.view.maps ?? []).map(m => m.name).filter(name => ofOneMap(a, b, name).tone === 'bad');
  return {text: differ.length ? `≠ ${differ.join(', ')}` : '≠ not in sync', tone: 'bad', title};
}
