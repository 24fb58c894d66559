// Calls the node's JSON gateway.

/** @import { Responses, WatchMessage } from "./protocol.js" */

const TIMEOUT_MS = 60_000;

export class ApiError extends Error {
  /** @param {{ code: string, message: string }} error */
  constructor({ code, message }) {
    super(message);
    this.code = code;
  }
}

/** The access token lasts as long as the browser tab. */
export const token = {
  get: () => sessionStorage.getItem("token"),
  /** @param {string} value */
  set: (value) => sessionStorage.setItem("token", value),
  clear: () => sessionStorage.removeItem("token"),
};

/**
 * @template {keyof Responses} Method
 * @param {Method} method
 * @param {object} [request]
 * @returns {Promise<Responses[Method]>}
 */
export async function call(method, request = {}) {
  const response = await post(method, request, AbortSignal.timeout(TIMEOUT_MS));
  return response.json();
}

/**
 * @param {object} request
 * @param {AbortSignal} signal
 * @returns {AsyncGenerator<WatchMessage>}
 */
export async function* watch(request, signal) {
  const { body } = await post("Ownership/Watch", request, signal);
  if (!body) return;

  const reader = body.pipeThrough(new TextDecoderStream()).getReader();
  let rest = "";
  for (let chunk = await reader.read(); !chunk.done; chunk = await reader.read()) {
    const lines = (rest + chunk.value).split("\n");
    rest = lines.pop() ?? "";
    for (const line of lines) yield JSON.parse(line);
  }
}

/** @param {unknown} error */
export function messageOf(error) {
  return error instanceof Error ? error.message : String(error);
}

/**
 * @param {string} method
 * @param {object} request
 * @param {AbortSignal} signal
 */
async function post(method, request, signal) {
  const headers = new Headers({ "content-type": "application/json" });
  if (token.get()) headers.set("authorization", `Bearer ${token.get()}`);

  const response = await fetch(`api/${method}`, {
    method: "POST",
    headers,
    body: JSON.stringify(request),
    signal,
  }).catch((cause) => {
    throw new Error(`no response from ${location.host}`, { cause });
  });
  if (response.ok) return response;

  // A starting node and a proxy respond with text.
  if (!response.headers.get("content-type")?.includes("json"))
    throw new Error((await response.text()).slice(0, 200) || `HTTP ${response.status}`);
  throw new ApiError((await response.json()).error);
}

/**
 * @param {string} group
 * @param {string} name TOPIC/INDEX.
 */
export async function findPartition(group, name) {
  const [, topic, index] = /^(.+)\/(\d{1,9})$/.exec(name) ?? [];
  if (!topic) return undefined;

  // A recreated topic has partitions of the same name.
  const { partitions } = await call("Ownership/QueryGroup", { group, topic, index: Number(index), limit: 100 });
  return partitions.find(({ replaced }) => !replaced) ?? partitions.at(0);
}
