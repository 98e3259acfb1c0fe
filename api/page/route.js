// The fragment of the address says which view is shown, so each view can be shared:
//
//   #                  the cluster
//   #member=NODE       a member
//   #map=NAME          a map and its entries; q, writer, tombstones, after and before are those of /v1/maps/NAME/search
//   #map=NAME&key=KEY  one key on each member

import {keyText} from './text.js';

// current returns the parameters of the view.
export const current = () => Object.fromEntries(new URLSearchParams(location.hash.slice(1)));

// viewOf returns the name of the view that a route shows.
export const viewOf = route => route.member ? 'member' : !route.map ? 'cluster' : route.key ? 'key' : 'map';

// query encodes the parameters that have a value. An empty before is a value: it asks for the last page.
export const query = route => String(new URLSearchParams(Object.entries(route).filter(([name, value]) => value || name === 'before' && value === '')));

// link returns the address of a view.
export const link = route => '#' + query(route);

export const memberCell = (node, text = node) => ({text, href: link({member: node})});

const address = /^(\d+(\.\d+){3}|[\da-f]*:[\da-f:.]+)(\/\d+)?$/;

// keyOf returns an entry's key for a link: an address or a prefix as it is shown, and any other key in hex, because
// its text may leave out bytes. Without 0x, the hex of a port could be taken for a decimal number.
export const keyOf = entry => address.test(keyText(entry)) ? keyText(entry) : '0x' + entry.key;

// notePlace stores in the browser's history from where a link leaves the view.
export function notePlace(event) {
  const a = event.target.closest('a[href^="#"]');
  if (a) history.replaceState({y: scrollY, href: a.getAttribute('href')}, '');
}

// returnToPlace restores the position and the focus, if Back or Forward has led to this view.
export function returnToPlace() {
  if (!history.state) return;
  const {y, href} = history.state;
  [...document.links].find(a => a.getAttribute('href') === href && a.offsetParent)?.focus({preventScroll: true});
  scrollTo(0, y);
}
