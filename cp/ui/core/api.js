/** Requests to the HTTP API, with the user's token. The token is kept for this tab only, and never put in a URL. */
import { queryString, route, setParams } from "./route.js";

const TOKEN = "raftmesh-token";
const TIMEOUT_MS = 60_000; // the first plan for thousands of proxies takes many seconds
const PROBE_MS = 3000;
const ATTEMPTS = 6; // a load balancer may choose the same bad replica several times in a row

/** The settings that the server wrote into the page (cp/api/administration/gui.py). */
export const config = JSON.parse(document.getElementById("kuma-config").textContent);
export const apiUrl = config.apiUrl.replace(/\/$/, "");

/** refusal: why the API asks for a token; empty while it accepts the user. linkError: why a sign-in link failed. */
export const session = { token: sessionStorage.getItem(TOKEN), refusal: "", linkError: "" };

/** A failed request. status: 0 without a response. body: the API's error document. headers: of the response. */
export class ApiError extends Error {
  constructor(status, body, headers = new Headers()) {
    const faults = (body.invalid_parameters ?? []).map(({ field, reason }) => `${field}: ${reason}`);
    super(faults.join("; ") || [body.title, body.detail].filter(Boolean).join(": "));
    Object.assign(this, { status, body, headers });
  }
}

/** Start again with another token, or without one. The reload drops all that the former user has read. */
export function useToken(token) {
  if (token) sessionStorage.setItem(TOKEN, token);
  else sessionStorage.removeItem(TOKEN);
  location.reload();
}

/** Exchange the code of a sign-in link (`raftmesh gui`) for a token, and remove it from the address. */
export async function signInByLink() {
  const code = route.params["sign-in"];
  if (!code) return;
  setParams({ "sign-in": null });
  try {
    const options = { method: "POST", body: JSON.stringify({ code }), headers: { "Content-Type": "application/json" } };
    session.token = (await call("/login/session", {}, options)).token;
    sessionStorage.setItem(TOKEN, session.token);
  } catch (error) {
    session.linkError = error.message;
  }
}

/** A path of the API from its segments, which may come from the address. */
export function pathOf(...segments) {
  return segments.map((segment) => `/${encodeURIComponent(segment)}`).join("");
}

/** Send a request; `options` are those of fetch. Returns the Response. Throws ApiError. */
export async function request(path, params = {}, options = {}) {
  const headers = { ...options.headers, ...(session.token && { Authorization: `Bearer ${session.token}` }) };
  /** @type {RequestInit} */
  const all = { cache: "no-store", signal: AbortSignal.timeout(TIMEOUT_MS), ...options, headers };
  const response = await fetchFromHealthyReplica(path, params, all).catch(() => {
    throw new ApiError(0, { title: "The control plane is not responding" });
  });
  if (response.ok) return response;
  const body = await response.json().catch(() => ({ title: `Status ${response.status}` }));
  if (response.status === 401) session.refusal = body.detail ?? body.title;
  throw new ApiError(response.status, body, response.headers);
}

/** Repeat a request that has met a stale or lost replica: behind a load balancer, the next one reaches another. */
async function fetchFromHealthyReplica(path, params, options) {
  const send = () => fetch(apiUrl + path + queryString(params), options);
  const isRead = !options.method || Boolean(params.dryRun);
  const isRepeatable = isRead || path === "/login/session" || "X-Raftmesh-Request-Id" in options.headers;
  for (let attempt = 1;; attempt++) {
    const response = await send().catch(() => null);
    // Only a replica's own responses have an index.
    const isLost = !response || (response.status >= 502 && !response.headers.has("X-Raftmesh-Index"));
    // A replica responds with 503 only if it has written nothing.
    const isUseless = isLost ? isRepeatable : isStale(response) && (isRead || response.status === 503);
    if (!isUseless || attempt === ATTEMPTS || options.signal.aborted || !await hasHealthyReplica()) {
      if (!response) throw new Error("no response");
      return response;
    }
    response?.body?.cancel();
  }
}

let healthCheck = null;

/** Whether the API's address leads to a current replica of a cluster. Requests share the result for a while. */
function hasHealthyReplica() {
  healthCheck ??= probeReplicas().finally(() => setTimeout(() => (healthCheck = null), PROBE_MS));
  return healthCheck;
}

async function probeReplicas() {
  for (let attempt = 0; attempt < ATTEMPTS; attempt++) {
    const signal = AbortSignal.timeout(PROBE_MS);
    const response = await fetch(`${apiUrl}/healthy`, { cache: "no-store", signal }).catch(() => null);
    if (response?.ok && !isStale(response)) return response.headers.has("X-Raftmesh-Replicas");
  }
  return false;
}

/** Whether a response or an ApiError is from a replica whose view no quorum confirms. */
export function isStale(response) {
  return response.headers.has("X-Raftmesh-Stale");
}

/** As `request`, but returns the body: parsed if it is JSON, else as text. */
export async function call(path, params, options) {
  const response = await request(path, params, options);
  return response.headers.get("Content-Type")?.includes("json") ? response.json() : response.text();
}

/** The log index at which a response was read. */
export function indexOf(response) {
  return Number(response.headers.get("X-Raftmesh-Index"));
}
