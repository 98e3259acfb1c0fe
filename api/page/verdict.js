// The verdict, its reasons and what to do, as 'mapgossip status' makes them of the same JSON.

import {laggards} from './groups.js';
import {clock, count, never} from './text.js';
import {isDown, otherLayout} from './zones.js';

// verdict returns {tone, headline, because, todo} of a status.
export function verdict(s, now) {
  const others = s.members.filter(m => !m.self), alive = others.filter(m => m.state === 'alive');
  const behind = alive.filter(m => !m.in_sync).length, down = others.filter(isDown).length;
  const because = laggards(s.members, m => lagging(m, now));
  const seen = new Set();
  for (const text of [...s.splits ?? [], ...s.conflicts ?? [], ...s.not_ready ?? [], ...s.unhealthy ?? [], s.state_error]) {
    if (text && !seen.has(text)) because.push(text);
    seen.add(text);
  }
  const todo = remedies(s);
  const living = 1 + others.filter(m => m.state === 'alive' || m.state === 'suspect').length;
  let headline = living === 2 ? 'Both members are in sync' : `All ${living} members are in sync`, tone = 'good';
  const needsHuman = !s.healthy || s.findings.some(f => !f.notice);
  if (s.splits?.length) {
    headline = 'Not in sync: a seed leads to another cluster';
    tone = 'bad';
  } else if (s.unmatched?.length && !s.maps?.length) {
    headline = 'Not in sync: this member replicates no map';
    because.unshift(...s.unmatched.map(pattern => `pattern ${pattern} matches no map to replicate`));
    tone = 'bad';
  } else if (alive.length === 0) {
    headline = others.some(m => m.state !== 'left' || m.absent) ? 'Alone: no other member is alive' : 'Alone: no other member is known';
    tone = s.in_sync && s.healthy ? 'worry' : 'bad';
  } else if (!s.in_sync) {
    tone = 'bad';
    if (behind > 0) headline = `Not in sync with ${behind} of ${count(alive.length, 'reachable member')}`;
    else if (!s.ready) headline = 'Not in sync: this member is not ready';
    else if (s.members.some(m => m.self && !m.in_sync)) headline = 'Not in sync: this member is not';
    else if (down > 0) headline = `Not in sync: ${count(down, 'member')} ${down === 1 ? 'is' : 'are'} down`;
    else headline = 'Not in sync: some members do not answer';
  } else if (needsHuman) {
    tone = 'worry';
    headline += ', but something needs you';
  }
  return {tone, headline, because, todo};
}

// remedies returns the advice of a status without the notices, which report no fault.
export function remedies(s) {
  return (s.advice ?? []).filter(line => !s.notices?.includes(line));
}

// remediesFor returns those of the remedies that are about one member.
export function remediesFor(s, member) {
  const isAbout = f => f.member === member.node || (f.code === 'layout' && otherLayout(member, f.map));
  const lines = s.findings.filter(isAbout).flatMap(f => [f.evidence, f.remedy, `${f.evidence}: ${f.remedy}`]);
  return remedies(s).filter(line => lines.includes(line));
}

// notices returns the facts of a status that are worth knowing, but do not decide the verdict.
export function notices(s) {
  const texts = [...s.notices ?? []];
  // The agent says so itself, unless it listens only on loopback.
  if (s.encrypted === false && !s.findings.some(f => f.code === 'unencrypted')) texts.push('traffic between members is not encrypted: anyone on their network can read maps and write into them; --keyring prevents that');
  if (s.capture_reason) {
    const why = s.capture_cause ? `${s.capture_cause} (details: 'mapgossip status --wide')` : s.capture_reason;
    texts.push(`captures by ${s.capture || 'nothing'}: ${why}`);
  }
  return [...texts, ...s.refused ?? []];
}

// lagging says why a member is not in sync.
function lagging(m, now) {
  const why = m.why_not.join('; ');
  if (m.self) return `${m.node} (this member) ${why}`;
  return `${m.node} ${why}` + (never(m.last_sync) ? '' : `, last exchange at ${clock(m.last_sync, now)}`);
}
