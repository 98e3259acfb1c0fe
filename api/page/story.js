// One key across members: who has which version of it.

import {groupBy, isLarge, named} from './groups.js';
import {memberCell} from './route.js';
import {ago, byID, clock, count, expiry, fill, list, rounded, valueText} from './text.js';
import {isDown, standing} from './zones.js';

// show prints the answers of all members. now is in ms. map is the status of the key's map, if this member has it.
export function show(answer, now, members, map) {
  // The agent asks only living members, but one that is down or has just come back must not drop out of the count.
  const asked = new Set(answer.members.map(h => h.node));
  const unasked = members.filter(m => standing(m) !== 'left' && !asked.has(m.node)).map(m => ({node: m.node, error: 'it was not asked'}));
  const member = new Map(members.map(m => [m.node, m]));
  const held = [...answer.members, ...unasked].map(h => describe(h, member.get(h.node), map)), answered = held.filter(h => !h.error);
  const versions = new Map(); // id: {entry, nodes}, newest first
  for (const h of answered) {
    if (!hasVersion(h)) continue;
    const id = order(h.entry);
    if (!versions.has(id)) versions.set(id, {entry: h.entry, nodes: []});
    versions.get(id).nodes.push(h.node);
  }
  const sorted = [...versions].sort(([a], [b]) => a < b ? 1 : -1).map(([, v]) => v);
  const without = answered.filter(h => !hasVersion(h)).map(h => h.node);
  sentences(held, sorted, without, now);
  byID('story').hidden = false;
  const rows = held.map(h => row(h, sorted[0]?.entry, now));
  const groups = isLarge(held) ? groupBy(rows, ([, has, , , , kernel]) => [has.text, kernel.tone, kernel.kind ?? kernel.text].join()) : [{shown: rows}];
  fill(byID('story').tBodies[0], groups.flatMap(({shown, omitted}) => omitted ? [...shown, [{text: `${omitted} more`, tone: 'note'}, shown[0][1], '', '', '', '']] : shown));
}

// describe adds to a member's answer either why it is of no use, or the cell about its kernel map.
function describe(h, member, map) {
  if (!h.error) return {...h, kernel: h.entry ? kernel(h.entry, Boolean(map?.role) && member?.role === 'standby') : ''};
  if (member && isDown(member)) return {...h, failure: 'down'};
  return {...h, failure: h.mismatch ?? 'no answer'};
}

// An entry without a writer is only in the kernel map.
const hasVersion = h => Boolean(h.entry?.node);

// order returns a text that sorts versions as members do: by time in nanoseconds,
// then logical, then node. What was found in a map is older than every change.
function order(e) {
  const [, fraction = ''] = /\.(\d+)/.exec(e.time) ?? [];
  const seconds = e.found ? 0 : Math.floor(Date.parse(e.time) / 1000);
  return `${String(seconds).padStart(12, '0')}.${fraction.padEnd(9, '0')} ${String(e.logical).padStart(10, '0')} ${e.node}`;
}

// ownVersion returns a text that changes with this member's version of the key. It is empty without a version.
export function ownVersion(answer) {
  const own = answer?.members.find(h => h.self);
  return own && hasVersion(own) ? order(own.entry) : '';
}

function sentences(held, versions, without, now) {
  const texts = [], all = held.length;
  const did = e => `${e.found ? 'found' : e.deleted ? 'deleted' : 'written'} by ${e.node} at ${clock(e.time, now)}`;
  const tell = (isAbout, sentence) => {
    const nodes = held.filter(isAbout).map(h => h.node);
    if (nodes.length > 0) texts.push(sentence(named(nodes, held), nodes.length === 1));
  };
  tell(h => h.kernel?.fault === 'missing', names => `The entry is not in the kernel map of ${names}.`);
  tell(h => h.kernel?.fault === 'other', names => `Programs read something else from the kernel map of ${names}.`);
  const equal = texts.length > 0 ? `The version is equal on ${count(all, 'member')}` : `All ${count(all, 'member')} have the same`;
  if (versions.length === 0) texts.push('No member that answered has an entry for this key.');
  else if (versions.length === 1 && versions[0].nodes.length === all) texts.push(`${equal}: ${did(versions[0].entry)}.`);
  else versions.forEach((v, i) => {
    const behind = i > 0 && !v.entry.found ? Date.parse(versions[0].entry.time) - Date.parse(v.entry.time) : 0;
    texts.push(`${i === 0 ? 'Newest' : `Older${behind > 0 ? ' by ' + rounded(behind) : ''}`}: ${did(v.entry)}. ${named(v.nodes, held)} ${v.nodes.length === 1 ? 'has' : 'have'} it.`);
  });
  if (versions.length > 0 && without.length > 0) texts.push(`${named(without, held)} ${without.length === 1 ? 'has' : 'have'} nothing.`);
  tell(h => h.failure === 'other layout', (names, one) => `${names} ${one ? 'has' : 'have'} another layout of the map.`);
  tell(h => h.failure === 'no such map', (names, one) => `${names} ${one ? 'has' : 'have'} no such map.`);
  tell(h => h.failure === 'held back', (names, one) => `${names} ${one ? 'holds' : 'hold'} the map back.`);
  tell(h => h.failure === 'no answer', names => `No answer from ${names}.`);
  tell(h => h.failure === 'down', (names, one) => `${names} ${one ? 'is' : 'are'} down.`);
  list(byID('story-verdict'), texts);
}

function row(h, newest, now) {
  const name = memberCell(h.node, h.self ? `${h.node} (this one)` : h.node);
  const tone = h.failure === 'no such map' ? 'note' : 'bad'; // A map may be meant for some members only.
  if (h.error) return [name, {text: h.failure, tone, title: h.error}, {text: h.error, tone: `long ${tone}`}, '', '', ''];
  const e = h.entry;
  if (!hasVersion(h)) return [name, {text: 'nothing', tone: newest ? 'bad' : ''}, '', '', '', h.kernel];
  const latest = order(e) === order(newest);
  const version = latest ? (e.deleted ? 'tombstone' : 'newest') : (e.deleted ? 'older tombstone' : 'older');
  // On a narrow screen, the column about the kernel map is out of sight.
  const fault = {missing: ', not in kernel', other: ', kernel differs'}[h.kernel.fault] ?? '';
  return [
    name,
    {text: version + fault, tone: latest && !fault ? 'good' : 'bad'},
    {text: e.deleted ? 'deleted' : valueText(e), tone: 'mono', title: e.value},
    memberCell(e.node),
    {text: `${e.found ? 'found ' : ''}${clock(e.time, now)}, ${ago(e.time, now)}${e.expires ? `; ${expiry(e, now)}` : ''}`, title: `${e.time}, logical ${e.logical}`},
    h.kernel,
  ];
}

// kernel compares the kernel map with the entry. A cell that quotes a value has a kind, by which rows are grouped.
// fault says whether the kernel map is missing the entry, or holds something other.
function kernel(e, standby) {
  if (e.pending) return {fault: e.deleted ? 'other' : 'missing', text: 'not yet: it waits to be written', tone: 'bad'};
  if (e.evicted) return {fault: 'missing', text: 'evicted to make room', tone: 'worry'};
  const k = e.kernel;
  if (!k) return 'unknown';
  if (!e.node) return {fault: 'other', kind: 'not captured', text: `not captured yet: ${k.value_text || k.value}`, tone: 'mono worry'};
  if (k.alike && (e.deleted || !k.present)) return {text: 'the same, except for local fields', tone: 'good'};
  if (e.deleted) return k.present ? {fault: 'other', kind: 'still there', text: `still there: ${k.value_text || k.value}`, tone: 'mono bad'} : {text: 'gone, too', tone: 'good'};
  if (!k.present) return standby ? 'waits for a takeover' : {fault: 'missing', text: 'not there', tone: 'bad'};
  return k.alike || k.value === e.value ? {text: 'the same value', tone: 'good'} : {fault: 'other', kind: 'another value', text: `another value: ${k.value_text || k.value}`, tone: 'mono bad'};
}

// say shows one sentence in place of the table.
export function say(text) {
  byID('story').hidden = true;
  list(byID('story-verdict'), [text]);
}
