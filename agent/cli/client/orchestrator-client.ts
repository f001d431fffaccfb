import type { Method } from "#shared/contract/native-request.ts";
import { validOrNull } from "#shared/contract/schema-validation.ts";
import { Envelope } from "#shared/contract/tarantool-orchestrator.ts";

import { call, CliError, responseError, type ApiResponse, type Target } from "./api-client.ts";

/** Suggested next steps, keyed by the error names in docs/reference/api/COMMON.md. Other errors include their own advice. */
const ERROR_HINTS: Readonly<Record<string, string>> = {
  zone_exists: "run `muster zones` to list zones",
  zone_not_found: "run `muster zones` to list zones",
  zone_in_use:
    "move the zone's nodes with `muster nodes change`, or remove them with `muster nodes unregister`",
  node_already_registered: "run `muster nodes change` to change the node",
  node_not_discovered: "run `muster nodes` to list nodes",
  node_not_registered: "run `muster nodes register` first",
  node_in_use: "run `muster replicasets remove` to remove the node from its replica set",
  cfg_error:
    "nothing was applied; fix the staged topology with `muster nodes change`, `muster replicasets` or `muster sharding`",
};

/** Hint printed after a staged change, which takes effect only when a version is applied. */
export const APPLY_HINT = "run `muster topology apply` to apply the change";

const CONFLICT_ATTEMPTS_MAX = 5;

/** Calls the orchestrator API and returns its parsed `data`. Rejects with a `CliError` that suggests a fix. */
export async function callOrchestrator<T>(
  target: Target,
  method: Method,
  path: string,
  read: (data: unknown) => T | null,
  body?: unknown,
): Promise<T> {
  const response = await call(target, method, `/api/v1/${withoutLogins(method, path)}`, body);
  return dataOf(target, method, path, read, response);
}

export async function writeOrchestrator(
  target: Target,
  method: Method,
  path: string,
  body?: unknown,
): Promise<void> {
  await callOrchestrator(target, method, path, () => true, body);
}

/** Reads a record through the API, transforms it and writes it back, retrying if it changed concurrently. */
export async function readModifyWrite<T>(
  target: Target,
  path: string,
  {
    read,
    make,
    method = "PUT",
  }: {
    readonly read: (data: unknown) => T | null;
    readonly make: (now: T) => unknown;
    readonly method?: Method;
  },
): Promise<void> {
  const full = `/api/v1/${path}`;
  const masked = `/api/v1/${withoutLogins("GET", path)}`;
  for (let tries = 1; ; tries += 1) {
    const found = await call(target, "GET", masked);
    const body = make(dataOf(target, "GET", path, read, found));
    const condition = found.etag === null ? {} : { ifMatch: found.etag };
    const response = await call(target, method, full, body, condition);
    if (response.status === 412 && tries < CONFLICT_ATTEMPTS_MAX) continue;
    dataOf(target, method, path, () => true, response);
    return;
  }
}

/**
 * Requests masked logins for a GET without a query. Such callers do not need the logins, and the request then succeeds
 * even if they are unreadable.
 */
function withoutLogins(method: Method, path: string): string {
  return method === "GET" && !path.includes("?") ? `${path}?logins=masked` : path;
}

export function dataOf<T>(
  target: Target,
  method: Method,
  path: string,
  read: (data: unknown) => T | null,
  response: ApiResponse,
): T {
  const full = `/api/v1/${path}`;
  const envelope = validOrNull(Envelope, response.json);
  if (response.status === 200) {
    const data = envelope === null ? null : read(envelope.data);
    if (data === null) throw new CliError(`${target.url}${full} returned a response in an unexpected format`);
    return data;
  }
  if (envelope?.error.details === undefined || response.status === 401)
    throw responseError(target, method, full, response);
  const hint = ERROR_HINTS[envelope.error.message];
  throw new CliError(`${envelope.error.details}${hint === undefined ? "" : `; ${hint}`}`);
}
