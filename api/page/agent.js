// Requests to the agent.

import {rounded} from './text.js';

const patience = 8000; // ms; an agent that is stuck says so within 10 s

// ask fetches a path. An error has the agent's message, and its status if the agent answered.
export async function ask(path, signal = AbortSignal.timeout(patience)) {
  const answer = await fetch(path, {signal, cache: 'no-store'}).catch(error => {
    throw new Error(error.name === 'TimeoutError' ? `no answer within ${rounded(patience)}` : 'no connection');
  });
  if (!answer.ok) {
    const body = await answer.json().catch(() => ({}));
    throw Object.assign(new Error(body.error ?? `${path}: ${answer.status} ${answer.statusText}`), {status: answer.status});
  }
  return answer;
}

// isPassing reports whether the same request may succeed later: the agent is away or busy, or has not opened the map yet.
export const isPassing = error => ![400, 403].includes(error.status);

// isAway reports whether a request got no answer from the agent. 502 and 504 come from a proxy.
export const isAway = error => [undefined, 502, 504].includes(error.status);

export const mapPath = map => `/v1/maps/${encodeURIComponent(map)}`;

// refusal explains why a request for keys and values failed.
export const refusal = error => error.status === 403 ? `Only operators may see keys and values: ${error.message}.` : error.message;
