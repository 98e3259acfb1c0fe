// Asks the agent periodically, and shows its answers in the view that the address names (route.js).
// ?every=SECONDS sets the period (2). The other members are asked at most every 5 seconds.

import {ask, mapPath, refusal} from './agent.js';
import {Entries} from './entries.js';
import {isLarge, memberGroups} from './groups.js';
import {Live} from './live.js';
import {showMatrix} from './matrix.js';
import {showMember} from './member.js';
import {lagBuckets} from './metrics.js';
import {Rates} from './rates.js';
import {current, link, viewOf} from './route.js';
import {say, show as showStory} from './story.js';
import {explainColumns, showMaps, showMembers} from './tables.js';
import {byID, clock, list, rounded, setLink, write} from './text.js';
import {notices, verdict} from './verdict.js';
import {byName, isDown, sayDown, showZones} from './zones.js';

const every = Math.min(Math.max(Number(new URLSearchParams(location.search).get('every')) || 2, 0.2), 60) * 1000;

let skew = 0;         // of the agent's clock to the browser's, ms
let answered = 0;     // when the last status came, by the browser's clock
let silentSince = 0;  // when the latest series of failures began
let status = null;    // the last one
let headline = '';    // of that status
let views = null;     // null until the members have answered
let viewsAt = -Infinity; // when they came
let asking = false;      // for them
let route = {};
let copies = null;       // the answer for the key of the route
const now = () => Date.now() + skew;
const rates = new Rates();
const live = new Live(now);
const entries = new Entries(now);

async function look() {
  let latest;
  try {
    const answer = await ask('/v1/status');
    latest = await answer.json();
    if (Array.isArray(latest?.members)) sayDown(latest);
    skew = Date.parse(answer.headers.get('Date')) - Date.now() || 0;
  } catch (error) {
    return away(error);
  }
  const metrics = await ask('/metrics').then(a => a.text()).then(lagBuckets).catch(() => null);
  lookAround();
  answered = Date.now();
  silentSince = 0;
  byID('away').hidden = true;
  document.body.classList.remove('stale');
  status = latest;
  status.maps ??= [];
  rates.add(answered, status, metrics);
  showStatus();
  showView();
}

// fault reports a bug of this page: what it shows can't be trusted.
function fault(error) {
  byID('away').hidden = false;
  write(byID('away'), `This page can't show what the agent answered (${error.message}): use 'mapgossip status' instead, and report it to the project.`);
  document.body.classList.add('stale');
}

// lookAround asks for the views of all members. A silent one takes seconds;
// nothing else waits for it.
async function lookAround() {
  if (asking || viewOf(route) === 'key' || performance.now() - viewsAt < Math.min(5000, every * 2.5)) return;
  asking = true;
  const answer = await ask('/v1/convergence').then(a => a.json()).catch(() => null);
  viewsAt = performance.now();
  asking = false;
  views = answer?.members ?? [];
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
  entries.offerWriters(status.members.map(m => m.node).sort(byName));
  write(byID('asked'), `at ${clock(now(), now())}`);
}

// showView shows the view of the route, from the answers that are there.
function showView() {
  if (!status) return;
  const view = viewOf(route), map = view === 'map' ? route.map : '', {members} = status;
  if (!silentSince) document.title = `${status.in_sync ? '✓' : '✗'} ${[route.member || route.map, status.node, 'mapgossip'].filter(Boolean).join(' · ')}`;
  if (view === 'member') return showMember(route.member, status, views, now());
  if (view === 'key') {
    const hasRoles = status.maps.find(m => m.name === route.map)?.role;
    if (copies) showStory(copies, now(), members, Boolean(hasRoles));
    return;
  }
  showMaps(status.maps.filter(m => !map || m.name === map), members, now());
  // The table of members and the matrix show the same members.
  const groups = memberGroups(members, byID('all').checked), omitted = new Set(members.map(m => m.node)), zoned = members.some(m => m.zone);
  for (const m of groups.flatMap(group => group.shown)) omitted.delete(m.node);
  byID('large').hidden = !isLarge(members);
  byID('zones').hidden = !zoned && !isLarge(members);
  if (map) {
    entries.draw();
  } else {
    showZones(members, !isLarge(members));
    showMembers(groups, zoned, now());
  }
  showMatrix(views ?? [], map, omitted, new Set(members.filter(isDown).map(m => m.node)), now());
  rates.show(map, Date.now());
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
  live.choose(view === 'map' ? route.map : '');
  if (view === 'map') entries.open(route);
  else entries.close();
  if (view === 'key') askCopies();
  showView();
  if (subject(route) !== subject(before) && status) { // The link that had the focus is hidden now.
    byID('trail').focus();
    scrollTo(0, 0);
  }
}

// away says that the page shows something old.
function away(error) {
  silentSince ||= Date.now();
  const old = answered ? ` What you see below is of ${clock(answered + skew, now())}.` : '';
  byID('away').hidden = false;
  write(byID('away'), `The agent has not answered since ${clock(silentSince + skew, now())}: ${error.message}.${old} Is it running, and at this address? The page keeps trying.`);
  document.title = '? mapgossip';
  document.body.classList.add('stale');
  byID('verdict').className = 'verdict waiting'; // an old verdict must not look like a current one
  write(byID('headline'), answered ? `Last known: ${headline}` : 'Nothing known: the agent does not answer');
}

// askCopies asks all members for the key of the route. It drops an answer that comes after the route has changed.
async function askCopies() {
  const asked = route;
  copies = null;
  byID('key').value = asked.key;
  write(byID('story-title'), `Key ${asked.key}`);
  say('Asking all members …');
  try {
    const answer = await (await ask(`${mapPath(asked.map)}/entries/${encodeURIComponent(asked.key)}/members`)).json();
    if (asked === route) copies = answer;
  } catch (error) {
    if (asked === route) say(refusal(error));
  }
  showView();
}

byID('story-form').addEventListener('submit', event => {
  event.preventDefault();
  const key = byID('key').value.trim();
  if (key === route.key) navigate();
  else location.hash = link({...route, key});
});
byID('all').addEventListener('change', showView);
byID('skip').addEventListener('click', event => { // The fragment belongs to the route.
  event.preventDefault();
  byID('verdict').focus();
});
addEventListener('hashchange', navigate);

// keepLooking pauses while the page is hidden. It sends a request only after the
// answer to the one before.
async function keepLooking() {
  for (;;) {
    await look().catch(fault);
    await new Promise(done => setTimeout(done, every));
    if (document.hidden) await new Promise(done => document.addEventListener('visibilitychange', done, {once: true}));
  }
}

explainColumns();
navigate();
keepLooking();
