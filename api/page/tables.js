// The tables of maps and members.

import {some} from './groups.js';
import {link, memberCell} from './route.js';
import {ago, byID, define, fill, never, rounded, short, signed, thousands} from './text.js';
import {isDown, otherLayout} from './zones.js';

// explainColumns repeats the titles of each table's columns below it, because a touch screen and a keyboard show no titles.
export function explainColumns() {
  for (const table of document.querySelectorAll('table:has(thead th[title])')) {
    const [details, summary, terms] = ['details', 'summary', 'dl'].map(name => document.createElement(name));
    summary.textContent = 'What the columns mean';
    define(terms, [...table.tHead.rows[0].cells].map(th => [th.textContent, th.title]));
    details.append(summary, terms);
    table.parentElement.after(details);
  }
}

export function showMaps(maps, members, now) {
  fill(byID('maps').tBodies[0], maps.map(m => [
    {text: m.role ? `${m.name} (${m.role})` : m.name, href: link({map: m.name}), title: m.role === 'standby' ? `${m.target}, ${m.held} entries are ready for a takeover` : m.target},
    holders(m, members),
    {text: `${thousands(m.entries)} of ${thousands(m.max_entries)}`, tone: m.entries >= m.max_entries ? 'number bad' : m.entries >= 0.9 * m.max_entries ? 'number worry' : 'number', title: m.evict ? `evict=${m.evict}, ${m.evicted} evicted` : ''},
    trouble(m, members),
    notInKernel(m),
    {text: thousands(m.tombstones), tone: 'number', title: m.held_back_by ? `they wait for ${m.held_back_by}` : ''},
    {text: m.unsettled, tone: 'number'},
    {text: m.counters.dropped, tone: m.counters.dropped ? 'number worry' : 'number'},
    {text: m.capture || 'none', title: m.capture_reason},
    ago(m.last_scan, now),
    {text: short(m.digest), tone: 'digest', title: m.digest},
  ]));
}

// downWith returns the members that are down and should have a map. The agent counts only living members, and
// knows of the others only which maps they last reported. One that reported none counts for a map that is for all members.
function downWith(map, members) {
  const isForAll = map.members_expected === map.members_alive;
  return members.filter(m => isDown(m) && (m.room?.length ? m.room.some(r => r.map === map.name) : isForAll));
}

function holders(map, members) {
  const expected = map.members_expected + downWith(map, members).length;
  return {text: `${map.members} of ${expected}`, tone: map.members < expected ? 'number bad' : 'number', title: map.similar ? `no other member has a map of this name: did you mean ${map.similar}?` : ''};
}

// trouble says what is wrong with a map here, and then on other members.
function trouble(map, members) {
  const texts = [map.error || !map.bound && 'this host has no such kernel map', map.layouts].filter(Boolean);
  const add = (found, one, several) => found.length && texts.push(`${some(found.map(m => m.node))} ${found.length === 1 ? one : several}`);
  const living = members.filter(m => !isDown(m) && m.state !== 'left'), others = living.filter(m => !m.self);
  const lists = items => items?.some(item => (item.map ?? item) === map.name);
  add(downWith(map, members), 'is down', 'are down');
  add(others.filter(m => m.state === 'suspect'), 'is slow to answer', 'are slow to answer');
  add(others.filter(m => otherLayout(m, map.name)), 'has another layout', 'have another layout');
  add(others.filter(m => lists(m.lacks) && !otherLayout(m, map.name)), 'lacks the map', 'lack the map');
  add(others.filter(m => lists(m.differ)), 'differs', 'differ');
  add((map.error ? others : living).filter(m => lists(m.missing)), 'lacks entries', 'lack entries');
  add(living.filter(m => lists(m.alone)), 'is alone with the map', 'are alone with the map');
  add(living.filter(m => lists(m.unbacked)), 'has no member to take over', 'have no member to take over');
  return texts.length ? {text: texts.join('; '), tone: 'long bad'} : 'none';
}

// notInKernel counts the entries that the kernel map has not taken, and those that the agent holds back.
function notInKernel(m) {
  const standby = m.role === 'standby', held = m.held ? `${m.held} ${standby ? 'on standby' : 'withheld'}` : '';
  const text = [m.pending_apply, held].filter(Boolean).join(', and ') || 0;
  return {text, tone: m.pending_apply || held && !standby ? 'number bad' : 'number'};
}

const states = {alive: 'good', suspect: 'worry'};

// showMembers shows the result of memberGroups. With zoned, the table has a column for zones.
export function showMembers(groups, zoned, now) {
  byID('zone').hidden = !zoned;
  const rows = groups.flatMap(({shown, omitted}) => [...shown.map(m => memberRow(m, now)), ...omitted ? [omittedRow(shown[0], omitted)] : []]);
  fill(byID('members').tBodies[0], zoned ? rows : rows.map(cells => cells.slice(0, -1)));
}

const withRole = (name, m) => m.role ? `${name} (${m.role})` : name;
export const stateCell = m => isDown(m) ? {text: 'down', tone: 'bad'} : {text: m.state, tone: states[m.state] ?? ''};

// isMeasured reports whether a member's clock and round trip are current.
export const isMeasured = m => !m.self && m.state === 'alive' && m.rtt_ms > 0;

function memberRow(m, now) {
  if (m.self) return [memberCell(m.node, withRole(m.node, m)), stateCell(m), 'this one', '', '', '', m.addr, m.version, m.zone];
  if (m.brief) return [memberCell(m.node, withRole(m.node, m)), ...omittedRow(m, 1).slice(1, -1), m.zone];
  const offset = Math.abs(m.clock_offset_ms) >= 500 ? 'number bad' : 'number', measured = isMeasured(m);
  return [
    memberCell(m.node, withRole(m.node, m)),
    stateCell(m),
    equality(m),
    {text: ago(m.last_sync, now), title: never(m.last_sync) ? '' : m.last_sync},
    {text: measured ? signed(m.clock_offset_ms) : '', tone: offset},
    {text: measured ? rounded(m.rtt_ms) : '', tone: 'number'},
    m.addr,
    m.version,
    m.zone,
  ];
}

// omittedRow stands for further members with the state, verdict and role of m. Their reasons may differ.
function omittedRow(m, omitted) {
  return [{text: withRole(`${omitted} more`, m), tone: 'note'}, stateCell(m), equality({...m, why_not: []}), '', '', '', '', '', ''];
}

function equality(m) {
  if (isDown(m)) return {text: 'no', tone: 'bad'};
  if (m.state === 'left') return '';
  if (m.in_sync) return {text: 'yes', tone: 'good'};
  return {text: (m.why_not ?? []).join('; ') || 'no', tone: 'bad'};
}
