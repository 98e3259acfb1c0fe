// One member: why it is not in sync, its maps and its last exchanges.

import {isLarge} from './groups.js';
import {link, memberCell} from './route.js';
import {isMeasured, stateCell} from './tables.js';
import {ago, byID, dated, define, fill, list, never, rounded, short, signed, thousands, write} from './text.js';
import {remedies, remediesFor} from './verdict.js';
import {byName, isDown, otherLayout, standing} from './zones.js';

const tones = {alive: 'good', late: 'worry', down: 'bad', left: ''};

// showMember shows the member of that name. views is {members, at}: its answer and that of the page's
// member, and when they came. It is null until then.
export function showMember(node, status, views, now) {
  const named = status.members.find(m => m.node === node), m = named?.brief ? undefined : named;
  byID('member-known').hidden = !m;
  byID('member-verdict').className = `verdict ${m ? tones[standing(m)] : ''}`;
  write(byID('member-title'), m ? `${node} ${headline(m)}` : named ? `Asking about ${node} …` : `${status.node} knows no member named ${node}`);
  const own = m?.self ? [...status.not_ready ?? [], ...status.unhealthy ?? []] : [];
  list(byID('member-why'), m ? [...new Set([...(m.why_not ?? []).map(why => `${node} ${why}`), ...own])] : named ? [] : ['It may have left the cluster, or been removed.']);
  const ways = (status.ways ?? []).filter(w => w.member === node).map(w => w.advice);
  const todo = m ? [...new Set([...(m.self ? remedies(status) : remediesFor(status, m)), ...ways])] : [];
  list(byID('member-todo'), todo);
  byID('member-todo-title').hidden = todo.length === 0;
  if (!m) return;

  const measured = isMeasured(m);
  define(byID('member-facts'), [
    ['State', m.self ? `${m.state}; it serves this page` : stateCell(m).text], ['Role', m.role], ['Zone', m.zone], ['Address', m.addr], ['Version', m.version],
    [`Last exchange with ${status.node}`, !m.self && ago(m.last_sync, now)],
    [`Clock, minus that of ${status.node}`, measured && signed(m.clock_offset_ms)], ['Round trip', measured && rounded(m.rtt_ms)],
  ].filter(([, text]) => text));

  const view = views?.members.find(v => v.node === node), answered = view && !view.error && !isDown(m);
  const silence = answered ? '' : isDown(m) ? `${node} is down.` : !views ? `Asking ${node} …` : view ? `${node} does not answer: ${view.error}.` : `${node} cannot be asked.`;
  write(byID('member-maps-note'), answered ? `${node} answered at ${dated(views.at, now)}.` : `${silence} The table has what ${status.node} last heard.`);
  write(byID('exchanges-note'), silence || exchangesNote(view, status.members));
  showMaps(m, status, answered ? view : null, views?.members.find(v => v.self));
  showExchanges(answered ? view.members ?? [] : [], status.members, now);
}

function exchangesNote(view, members) {
  if (!view.members?.length) return `${view.node} knows no other member.`;
  return isLarge(members) ? `${view.members.length} of its members: those that are not in sync, and the latest exchanges.` : '';
}

function headline(m) {
  if (standing(m) === 'down') return 'is down';
  if (m.state === 'left') return 'has left';
  if (m.state === 'suspect') return 'is late: it does not answer probes';
  return m.in_sync ? 'is in sync' : 'is not in sync';
}

// showMaps compares the digests of two views, because those are of the same moment.
function showMaps(m, status, view, own) {
  const names = new Set([...(view?.maps ?? []).map(a => a.name), ...(m.room ?? []).map(r => r.map), ...m.lacks ?? [], ...m.differ ?? [], ...m.alone ?? []]);
  fill(byID('member-maps').tBodies[0], [...names].sort(byName).map(name => {
    const its = view?.maps?.find(a => a.name === name), ours = own?.maps?.find(a => a.name === name), local = status.maps.find(a => a.name === name);
    const capacity = m.self ? local?.max_entries : m.room?.find(r => r.map === name)?.max_entries;
    const figure = (n, tone = '') => ({text: n === undefined ? '' : thousands(n), tone: `number ${tone}`.trim()});
    let compared = '';
    if (otherLayout(m, name)) compared = {text: `≠ another layout: ${otherLayout(m, name)}`, tone: 'long bad'};
    else if (m.lacks?.includes(name)) compared = {text: 'it lacks the map', tone: 'bad'};
    else if (!local) compared = `${status.node} has no such map`;
    else if (m.self) compared = '';
    else if (its && ours) compared = its.digest === ours.digest ? {text: '= equal', tone: 'good'} : {text: '≠ differs', tone: 'bad'};
    else if (m.differ?.includes(name)) compared = {text: '≠ differed', tone: 'bad'};
    return [
      local ? {text: name, href: link({map: name})} : name,
      figure(its?.entries), figure(capacity), figure(its?.pending_apply, its?.pending_apply ? 'bad' : ''), figure(its?.tombstones),
      {text: short(its?.digest ?? ''), tone: 'digest', title: its?.digest},
      compared,
    ];
  }));
}

// showExchanges lists the members that need attention first, and then the latest exchanges.
function showExchanges(listed, members, now) {
  // A view does not say whether a stopped member counts as down.
  const others = listed.map(o => ({...o, absent: o.state === 'left' && members.some(m => m.node === o.node && m.absent)}));
  const at = o => never(o.last_sync) ? 0 : Date.parse(o.last_sync), isWell = o => o.in_sync || standing(o) === 'left';
  const sorted = [...others].sort((a, b) => isWell(a) - isWell(b) || at(b) - at(a) || byName(a.node, b.node));
  fill(byID('exchanges').tBodies[0], sorted.map(o => [
    memberCell(o.node),
    stateCell(o),
    standing(o) === 'left' ? '' : o.in_sync ? {text: 'yes', tone: 'good'} : {text: 'no', tone: 'bad'},
    {text: ago(o.last_sync, now), title: never(o.last_sync) ? '' : o.last_sync},
  ]));
}
