// A large cluster's members are grouped by cause, as in 'mapgossip status'.

const maxUngrouped = 32, rowsPerGroup = 3;

export const isLarge = members => members.length > maxUngrouped;

// some returns "a", "a and b" or, of many names, "a, b and 5 others".
export function some(names) {
  if (names.length > 3) return `${names[0]}, ${names[1]} and ${names.length - 2} others`;
  return [names.slice(0, -1).join(', '), names.at(-1)].filter(Boolean).join(' and ');
}

// named lists all names in a small cluster, and the first few in a large cluster.
export const named = (names, members) => isLarge(members) ? some(names) : names.join(', ');

// likeness mirrors Likeness of internal/operator/finding.
const likeness = m => JSON.stringify([m.self, m.state, m.absent, m.why_not.length, m.differ, m.lacks, m.other_layouts, m.alone, m.without, m.unbacked, m.unproven,
  m.missing?.map(lost => [lost.map, lost.waiting > 0, lost.evicted > 0, lost.unresolved > 0])]);

// laggards returns a line for each member that is not in sync, or in a large cluster for each group of like members.
export function laggards(members, lineOf) {
  const behind = members.filter(m => m.why_not?.length);
  if (!isLarge(members)) return behind.map(lineOf);
  const groups = new Map();
  for (const m of behind) {
    const key = likeness(m);
    if (!groups.has(key)) groups.set(key, []);
    groups.get(key).push(m);
  }
  return [...groups.values()].map(([first, ...rest]) => lineOf(first) + (rest.length ? ` (likewise ${some(rest.map(m => m.node))})` : ''));
}

// memberGroups returns [{shown, omitted}]: the first members of each state, verdict and role, and the number of the
// others. With all, and in a small cluster, one group shows every member.
export function memberGroups(members, all) {
  if (all || !isLarge(members)) return [{shown: members, omitted: 0}];
  return groupBy(members, m => [m.self, m.state, Boolean(m.absent), m.in_sync, m.role].join());
}

// groupBy returns [{shown, omitted}]: the first items of each key, and the number of the others.
export function groupBy(items, keyOf) {
  const groups = new Map();
  for (const item of items) {
    const key = keyOf(item);
    if (!groups.has(key)) groups.set(key, {shown: [], omitted: 0});
    const group = groups.get(key);
    if (group.shown.length < rowsPerGroup) group.shown.push(item);
    else group.omitted++;
  }
  return [...groups.values()];
}
