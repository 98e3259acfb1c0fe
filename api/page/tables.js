// The tables of maps and members.

import {ago, byID, fill, never, rounded, short, signed} from './text.js';

export function showMaps(maps, now) {
  fill(byID('maps').tBodies[0], maps.map(m => [
    {text: m.role ? `${m.name} (${m.role})` : m.name, title: m.role === 'standby' ? `${m.target}, ${m.held} entries are ready for a takeover` : m.target},
    {text: `${m.members} of ${m.members_expected || m.members_alive}`, tone: m.members < (m.members_expected || m.members_alive) ? 'number bad' : 'number', title: m.similar ? `no other member has a map of this name: did you mean ${m.similar}?` : ''},
    {text: `${m.entries} of ${m.max_entries}`, tone: m.entries >= m.max_entries ? 'number bad' : m.entries >= 0.9 * m.max_entries ? 'number worry' : 'number', title: m.evict ? `evict=${m.evict}, ${m.evicted} evicted` : ''},
    notInKernel(m),
    {text: m.tombstones, tone: 'number', title: m.held_back_by ? `they wait for ${m.held_back_by}` : ''},
    {text: m.unsettled, tone: 'number'},
    {text: m.counters.dropped, tone: m.counters.dropped ? 'number worry' : 'number', title: 'changes that found the ring full; a scan finds them'},
    {text: m.capture || 'none', title: m.capture_reason},
    ago(m.last_scan, now),
    {text: short(m.digest), tone: 'digest', title: m.digest},
    m.error ? {text: m.error, tone: 'long bad'} : m.bound ? 'none' : {text: 'not bound', tone: 'long bad'},
  ]));
}

// notInKernel counts the entries that the kernel map has not taken, and those that the agent holds back.
function notInKernel(m) {
  const standby = m.role === 'standby', held = m.held ? `${m.held} ${standby ? 'on standby' : 'withheld'}` : '';
  const text = [m.pending_apply, held].filter(Boolean).join(', and ') || 0;
  return {text, tone: m.pending_apply || held && !standby ? 'number bad' : 'number'};
}

const states = {alive: 'good', suspect: 'worry', dead: 'bad'};

// showMembers shows the result of memberGroups. With zoned, the table has a column for zones.
export function showMembers(groups, zoned, now) {
  byID('zone').hidden = !zoned;
  const rows = groups.flatMap(({shown, omitted}) => [...shown.map(m => memberRow(m, now)), ...omitted ? [omittedRow(shown[0], omitted)] : []]);
  fill(byID('members').tBodies[0], zoned ? rows : rows.map(cells => cells.slice(0, -1)));
}

const withRole = (name, m) => m.role ? `${name} (${m.role})` : name;
const state = m => ({text: m.state, tone: states[m.state] ?? ''});

function memberRow(m, now) {
  if (m.self) return [withRole(m.node, m), state(m), 'this one', '', '', '', m.addr, m.version, m.zone];
  const offset = Math.abs(m.clock_offset_ms) >= 500 ? 'number bad' : 'number';
  return [
    withRole(m.node, m),
    state(m),
    equality(m),
    {text: ago(m.last_sync, now), title: never(m.last_sync) ? '' : m.last_sync},
    {text: m.rtt_ms > 0 ? signed(m.clock_offset_ms) : '', tone: offset},
    {text: m.rtt_ms > 0 ? rounded(m.rtt_ms) : '', tone: 'number'},
    m.addr,
    m.version,
    m.zone,
  ];
}

// omittedRow stands for further members with the state, verdict and role of m. Their reasons may differ.
function omittedRow(m, omitted) {
  return [{text: withRole(`${omitted} more`, m), tone: 'note'}, state(m), equality({...m, why_not: []}), '', '', '', '', '', ''];
}

function equality(m) {
  if (m.state === 'left') return '';
  if (m.state === 'dead') return {text: 'no answer', tone: 'bad'};
  if (m.in_sync) return {text: 'yes', tone: 'good'};
  return {text: (m.why_not ?? []).join('; ') || 'no', tone: 'bad'};
}
