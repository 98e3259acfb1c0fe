// Asks the agent periodically, and shows its answers in the view that the address names (route.js).
// ?every=SECONDS sets the period (2). The other members are asked every 5 seconds, but only a few of a
// large cluster (roster.js).

import {ask} from './agent.js';
import {Copies} from './copies.js';
import {Entries} from './entries.js';
import {isLarge, memberGroups} from './groups.js';
import {Live} from './live.js';
import {showMatrix} from './matrix.js';
import {showMember} from './member.js';
import {lagBuckets} from './metrics.js';
import {Rates} from './rates.js';
import {compared, expand, find, overviewPath, viewsPath} from './roster.js';
import {current, link, notePlace, returnToPlace, viewOf} from './route.js';
import {explainColumns, showMaps, showMembers} from './tables.js';
import {byID, clock, list, rounded, setLink, thousands, write} from './text.js';
import {notices, verdict} from './verdict.js';
import {byName, sayDown, showZones} from './zones.js';

const every = Math.min(Math.max(Number(new URLSearchParams(location.search).get('every')) || 2, 0.2), 60) * 1000;
const membersEvery = Math.min(5000, every * 2.5);

let skew = 0;         // of the agent's clock to the browser's, ms
let answered = 0;     // when the last status came, by the browser's clock
let silentSince = 0;  // when the latest series of failures began
let status = null;    // the last one
let headline = '';    // of that status
let views = {at: 0};         // {path, members, at}: the members' last answers, and when they came by the agent's clock
let asking = false;          // for them
let route = {};
let hurried = false;         // the next status is needed at once
let wake = () => {};         // ends the pause before it
const now = () => Date.now() + skew;
const rates = new Rates();
const live = new Live(now);
const entries = new Entries(now);
const copies = new Copies(now, membersEvery);
const isStale = () => document.body.classList.contains('stale');

async function look() {
  const askedAt = performance.now();
  let latest;
  try {
    const named = route.member ? [route.member] : found()?.shown.map(m => m.node) ?? [];
    const answer = await ask(overviewPath(named));
    latest = await answer.json();
    if (byID('all').checked) { // The advice stays grouped.
      const whole = await (await ask('/v1/status')).json();
      latest = {...latest, members: whole.members, findings: whole.findings, alike: []};
    }
    if (Array.isArray(latest?.members)) {
      sayDown(latest);
      expand(latest);
    }
    skew = Date.parse(answer.headers.get('Date')) - Date.now() || 0;
  } catch (error) {
    return away(error);
  }
  const metrics = await ask('/metrics?members=few').then(a => a.text()).then(lagBuckets).catch(() => null);
  answered = Date.now();
  silentSince = 0;
  byID('away').hidden = true;
  document.body.classList.remove('stale');
  status = latest;
  status.maps ??= [];
  rates.add(answered, status, metrics);
  showStatus();
  entries.update(status, askedAt);
  showView();
  lookAround();
}

// found returns the result of the search for members, or undefined without a search.
function found() {
  const text = byID('find').value.trim();
  return text && status && viewOf(route) === 'cluster' ? find(status.members, text) : undefined;
}

// hurry shows a change of the subject at once, and asks for what the last answers lack.
function hurry() {
  showView();
  if (!status || !isLarge(status.members)) return;
  hurried = true;
  wake();
}

// fault reports a bug of this page: what it shows can't be trusted.
function fault(error) {
  byID('away').hidden = false;
  write(byID('away'), `This page can't show what the agent answered (${error.message}): use 'mapgossip status' instead, and report it to the project.`);
  document.body.classList.add('stale');
}

const wantedViews = () => viewsPath(status.members, route.member, found()?.shown);

// lookAround asks for the views of members. A silent one takes seconds; nothing else waits for it.
async function lookAround() {
  const path = wantedViews();
  if (asking || viewOf(route) === 'key' || (path === views.path && Math.abs(now() - views.at) < membersEvery)) return;
  asking = true;
  const answer = await ask(path).then(a => a.json()).catch(() => null);
  asking = false;
  views = {path, members: answer?.members ?? [], at: now()};
  showView();
}

// showStatus shows what all views have in common.
function showStatus() {
  write(byID('node'), status.node);
  const up = Math.max(0, now() - Date.parse(status.started));
  write(byID('about'), `cluster ${status.cluster}, ${status.version}, up ${up < 60000 ? 'less than 1m' : rounded(Math.floor(up / 60000) * 60000)}`);
  const v = verdict(status, now());
  byID('verdict').className = `verdict ${v.tone}`;
  headline = v.headline;
  write(byID('headline'), headline);
  list(byID('because'), v.because);
  list(byID('todo'), v.todo);
  byID('todo-title').hidden = v.todo.length === 0;
  byID('why').hidden = v.tone === 'good';
  const noted = notices(status);
  list(byID('notice-list'), noted);
  byID('notices').hidden = noted.length === 0;
  write(byID('asked'), `at ${clock(now(), now())}`);
}

// showView shows the view of the route, from the answers that are there.
function showView() {
  if (!status) return;
  const view = viewOf(route), map = view === 'map' ? route.map : '', {members} = status;
  if (!isStale()) document.title = `${status.in_sync ? '✓' : '✗'} ${[route.member || route.map, status.node, 'mapgossip'].filter(Boolean).join(' · ')}`;
  if (view === 'member') return showMember(route.member, status, views.path === wantedViews() ? views : null, now());
  if (view === 'key') return copies.draw(status, showView);
  showMaps(status.maps.filter(m => !map || m.name === map), members, now());
  const matches = found(), zoned = members.some(m => m.zone);
  byID('find-form').hidden = !isLarge(members) && !matches;
  byID('zones').hidden = !zoned && !isLarge(members);
  if (map) {
    entries.offerWriters(members.map(m => m.node).sort(byName));
    entries.draw();
  } else {
    write(byID('find-note'), matches ? foundWords(matches) : '');
    showZones(members, !isLarge(members));
    showMembers(matches ? [{shown: matches.shown, omitted: 0}] : memberGroups(members, byID('all').checked), zoned, now());
  }
  showMatrix(views, map, members, isLarge(members) ? new Set(compared(members, matches?.shown)) : null, now());
  rates.show(map, Date.now());
}

function foundWords({shown, omitted}) {
  if (omitted) return `The first ${shown.length} of ${thousands(shown.length + omitted)} matches.`;
  return ['No member has such a name.', '1 match.'][shown.length] ?? `${shown.length} matches.`;
}

// navigate changes to the view that the address names.
function navigate() {
  const subject = r => link({member: r.member, map: r.map, key: r.key}), before = route;
  route = current();
  const view = document.body.dataset.view = viewOf(route);
  for (const part of document.querySelectorAll('[data-views]')) part.classList.toggle('elsewhere', !part.dataset.views.split(' ').includes(view));
  setLink(byID('trail-map'), route.map ?? '', link({...route, key: ''}));
  write(byID('trail-here'), {member: `member ${route.member}`, map: `map ${route.map}`, key: 'one key', cluster: ''}[view]);
  write(byID('maps-title'), view === 'map' ? `Map ${route.map}` : 'Maps');
  live.choose(route.map);
  entries.close();
  copies.close();
  if (view === 'map') entries.open(route).then(shown => shown && returnToPlace());
  if (view === 'key') copies.open(route);
  hurry();
  if (subject(route) !== subject(before) && status) { // The link that had the focus is hidden now.
    byID('trail').focus();
    scrollTo(0, 0);
  }
  returnToPlace();
}

// away says that the page shows something old.
function away(error) {
  silentSince ||= Date.now();
  const old = answered ? ` What you see below is of ${clock(answered + skew, now())}.` : '';
  byID('away').hidden = false;
  write(byID('away'), `The agent has not answered since ${clock(silentSince + skew, now())}: ${error.message}.${old} Is it running, and at this address? The page keeps trying.`);
  markStale();
  showView(); // The ages go on counting.
}

// markStale keeps an old verdict from looking like a current one, also in the title of the tab.
function markStale() {
  document.title = '? mapgossip';
  document.body.classList.add('stale');
  byID('verdict').className = 'verdict waiting';
  write(byID('headline'), answered ? `Last known: ${headline}` : 'Nothing known: the agent does not answer');
}

byID('story-form').addEventListener('submit', event => {
  event.preventDefault();
  copies.submit(showView);
  route = current();
});
byID('find').addEventListener('input', hurry);
byID('find-form').addEventListener('submit', event => {
  event.preventDefault();
  const first = found()?.shown[0];
  if (first) location.hash = link({member: first.node});
});
byID('all').addEventListener('change', hurry);
byID('skip').addEventListener('click', event => { // The fragment belongs to the route.
  event.preventDefault();
  byID('verdict').focus();
});
addEventListener('click', notePlace);
addEventListener('hashchange', navigate);

// keepLooking pauses while the page is hidden. It sends a request only after the
// answer to the one before.
async function keepLooking() {
  for (;;) {
    hurried = false;
    await look().catch(fault);
    if (!hurried) await new Promise(done => setTimeout(wake = done, every));
    if (!document.hidden) continue;
    markStale();
    await new Promise(done => document.addEventListener('visibilitychange', done, {once: true}));
  }
}

history.scrollRestoration = 'manual'; // The browser would scroll before the view has changed.
explainColumns();
navigate();
keepLooking();
