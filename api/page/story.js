// One key across members: who has which version of it.

import {groupBy, isLarge, named} from './groups.js';
import {memberCell} from './route.js';
import {ago, byID, clock, count, expiry, fill, keyText, list, rounded, valueText, write} from './text.js';
import {isDown} from './zones.js';

// show prints the answers of all members. now is in ms. hasRoles says that the map can be on standby.
export function show(answer, now, members, hasRoles) {
  // The agent asks only living members, but one that is down must not drop out of the count.
  const asked = new Set(answer.members.map(h => h.node));
  const down = members.filter(m => isDown(m) && !asked.has(m.node)).map(m => ({node: m.node, error: 'it was not asked', down: true}));
  const held = [...answer.members, ...down], answered = held.filter(h => !h.error);
  const standbys = new Set(members.filter(m => hasRoles && m.role === 'standby').map(m => m.node)), known = held.find(h => h.entry)?.entry;
  if (known) write(byID('story-title'), `Key ${keyText(known)}`);
  const versions = new Map(); // id: {entry, nodes}, newest first
  for (const h of answered) {
    if (!h.entry) continue;
    const id = order(h.entry);
    if (!versions.has(id)) versions.set(id, {entry: h.entry, nodes: []});
    versions.get(id).nodes.push(h.node);
  }
  const sorted = [...versions].sort(([a], [b]) => a < b ? 1 : -1).map(([, v]) => v);
  const without = answered.filter(h => !h.entry).map(h => h.node);
  sentences(held, sorted, without, now);
  byID('story').hidden = false;
  const rows = held.map(h => row(h, sorted[0]?.entry, now, standbys.has(h.node)));
  const groups = isLarge(held) ? groupBy(rows, ([, has, , , , kernel]) => [has.text, kernel.tone, kernel.kind ?? kernel.text].join()) : [{shown: rows}];
  fill(byID('story').tBodies[0], groups.flatMap(({shown, omitted}) => omitted ? [...shown, [{text: `${omitted} more`, tone: 'note'}, shown[0][1], '', '', '', '']] : shown));
}

// order returns a text that sorts versions as members do: by time in nanoseconds,
// then logical, then node. What was found in a map is older than every change.
function order(e) {
  const [, fraction = ''] = /\.(\d+)/.exec(e.time) ?? [];
  const seconds = e.found ? 0 : Math.floor(Date.parse(e.time) / 1000);
  return `${String(seconds).padStart(12, '0')}.${fraction.padEnd(9, '0')} ${String(e.logical).padStart(10, '0')} ${e.node}`;
}

function sentences(held, versions, without, now) {
  const texts = [], all = held.length;
  const did = e => `${e.found ? 'found' : e.deleted ? 'deleted' : 'written'} by ${e.node} at ${clock(e.time, now)}`;
  if (versions.length === 0) texts.push('No member that answered has this key.');
  else if (versions.length === 1 && versions[0].nodes.length === all) texts.push(`All ${count(all, 'member')} have the same: ${did(versions[0].entry)}.`);
  else versions.forEach((v, i) => {
    const behind = i > 0 && !v.entry.found ? Date.parse(versions[0].entry.time) - Date.parse(v.entry.time) : 0;
    texts.push(`${i === 0 ? 'Newest' : `Older${behind > 0 ? ' by ' + rounded(behind) : ''}`}: ${did(v.entry)}. ${named(v.nodes, held)} ${v.nodes.length === 1 ? 'has' : 'have'} it.`);
  });
  if (versions.length > 0 && without.length > 0) texts.push(`${named(without, held)} ${without.length === 1 ? 'has' : 'have'} nothing.`);
  const down = held.filter(h => h.down).map(h => h.node), silent = held.filter(h => h.error && !h.down).map(h => h.node);
  if (silent.length > 0) texts.push(`No answer from ${named(silent, held)}.`);
  if (down.length > 0) texts.push(`${named(down, held)} ${down.length === 1 ? 'is' : 'are'} down.`);
  list(byID('story-verdict'), texts);
}

function row(h, newest, now, standby) {
  const name = memberCell(h.node, h.self ? `${h.node} (this one)` : h.node);
  if (h.error) return [name, {text: h.down ? 'down' : 'no answer', tone: 'bad', title: h.error}, {text: h.error, tone: 'long bad'}, '', '', ''];
  const e = h.entry;
  if (!e) return [name, {text: 'nothing', tone: newest ? 'bad' : ''}, '', '', '', ''];
  const latest = order(e) === order(newest);
  return [
    name,
    latest ? {text: e.deleted ? 'tombstone' : 'newest', tone: 'good'} : {text: e.deleted ? 'older tombstone' : 'older', tone: 'bad'},
    {text: e.deleted ? 'deleted' : valueText(e), tone: 'mono', title: e.value},
    e.node ? memberCell(e.node) : '',
    {text: `${e.found ? 'found ' : ''}${clock(e.time, now)}, ${ago(e.time, now)}${e.expires ? `; ${expiry(e, now)}` : ''}`, title: `${e.time}, logical ${e.logical}`},
    kernel(e, standby),
  ];
}

// kernel compares the kernel map with the entry. A cell that quotes a value has a kind, by which rows are grouped.
function kernel(e, standby) {
  if (e.pending) return {text: 'not yet: it waits to be written', tone: 'bad'};
  if (e.evicted) return {text: 'evicted to make room', tone: 'worry'};
  const k = e.kernel;
  if (!k) return 'unknown';
  if (e.deleted) return k.present ? {kind: 'still there', text: `still there: ${k.value_text || k.value}`, tone: 'mono bad'} : {text: 'gone, too', tone: 'good'};
  if (!k.present) return standby ? 'waits for a takeover' : {text: 'not there', tone: 'bad'};
  return k.alike || k.value === e.value ? {text: 'the same value', tone: 'good'} : {kind: 'another value', text: `another value: ${k.value_text || k.value}`, tone: 'mono bad'};
}

// say shows one sentence in place of the table.
export function say(text) {
  byID('story').hidden = true;
  list(byID('story-verdict'), [text]);
}
