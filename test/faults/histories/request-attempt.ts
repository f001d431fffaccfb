import { AUTH } from "#test/support/fleet/agent-processes.ts";
import { call, type ApiResponse } from "#test/support/clients/http-client.ts";

import type { Action, Call, Result } from "./history-format.ts";

export interface TargetAgent {
  readonly name: string;
  readonly plainUrl: string;
}

export interface ClientRequest {
  readonly action: Action;
  /** Consistency options of a read, or null for a write. */
  readonly read: Call["read"];
  /** Idempotency key. A write that has one can safely be retried while its outcome is unknown. */
  readonly key: string | null;
}

/** The client timeout is shorter than an agent may take to respond, so some outcomes stay unknown. */
const REQUEST_TIMEOUT_MS = 4000;

/** Errors that the registry returns when it applies a command. They count as definite results. */
const REGISTRY_ERRORS: ReadonlySet<string> = new Set([
  "zone_exists",
  "zone_not_found",
  "zone_in_use",
  "node_already_registered",
  "node_not_registered",
]);
/** Errors that guarantee that nothing was written (docs/reference/api/COMMON.md). */
const NO_EFFECT: ReadonlySet<string> = new Set([
  "quorum_lost",
  "overloaded",
  "not_in_cluster",
  "index_not_reached",
]);
/** Errors after which the write may or may not have been applied. */
const INDETERMINATE: ReadonlySet<string> = new Set(["outcome_unknown", "request_expired"]);
/** Error codes meaning that the connection was never established. */
const NOT_CONNECTED: ReadonlySet<unknown> = new Set(["ECONNREFUSED", "EHOSTUNREACH", "ENETUNREACH"]);

/** Sends one request and classifies its outcome. Never rejects: a missing response is also an outcome. */
export async function attempt(
  agent: TargetAgent,
  { action, read, key }: ClientRequest,
  timeoutMs: number | null,
): Promise<Call["outcome"]> {
  const { method, path, body } = toRequest(action);
  const query = read === null ? "" : `?consistency=${read.consistency}&min_index=${read.min_index}&wait=2s`;
  try {
    const response = await call(`${agent.plainUrl}/api/v1/${path}${query}`, {
      method,
      auth: AUTH,
      timeoutMs: timeoutMs ?? REQUEST_TIMEOUT_MS,
      headers: key === null ? {} : { "idempotency-key": key },
      ...(body !== undefined && { body }),
    });
    return toOutcome(action, response);
  } catch (error) {
    const code = error instanceof Error && "code" in error ? error.code : String(error);
    return { type: NOT_CONNECTED.has(code) ? "refused" : "unknown", reason: String(code) };
  }
}

function toRequest(action: Action): { method: string; path: string; body?: unknown } {
  switch (action.type) {
    case "create_zone":
      return { method: "POST", path: "zone", body: { name: action.name } };
    case "delete_zone":
      return { method: "DELETE", path: `zone/${action.zone}` };
    case "read_zones":
      return { method: "GET", path: "zone" };
    case "register_node": {
      const { node, zone, uri } = action;
      return { method: "POST", path: "registry/node", body: { uuid: node, zone_id: zone, uri } };
    }
    case "unregister_node":
      return { method: "DELETE", path: `registry/node/${action.node}` };
    case "move_node":
      return { method: "PUT", path: `registry/node/${action.node}`, body: { zone_id: action.zone } };
    case "set_uri":
      return { method: "PUT", path: `registry/node/${action.node}`, body: { uri: action.uri } };
    case "read_node":
      return { method: "GET", path: `registry/node/${action.node}` };
  }
}

function toOutcome(action: Action, { status, headers, json, text }: ApiResponse): Call["outcome"] {
  const header = headers["x-muster-index"];
  const index = header === undefined ? null : Number(header);
  if (status === 200) return { type: "answered", index, result: toResult(action, json.data) };
  const name = String(json?.error?.message);
  if (action.type === "read_node" && name === "node_not_registered") {
    return { type: "answered", index, result: { type: "node", node: null } };
  }
  if (REGISTRY_ERRORS.has(name)) return { type: "answered", index, result: { type: "error", error: name } };
  if (NO_EFFECT.has(name)) return { type: "refused", reason: name };
  if (INDETERMINATE.has(name)) return { type: "unknown", reason: name };
  return { type: "unknown", reason: `unexpected ${status} ${text.slice(0, 200)}` };
}

function toResult(action: Action, data: ApiResponse["json"]): Result {
  if (action.type === "create_zone") return { type: "id", id: data.id };
  if (action.type === "read_zones") return { type: "zones", zones: data };
  if (action.type !== "read_node") return { type: "done" };
  const { zone, uri } = data[action.node];
  return { type: "node", node: { zone, uri } };
}
