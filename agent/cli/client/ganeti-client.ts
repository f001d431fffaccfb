import { GanetiErrorBody } from "#shared/contract/ganeti-responses.ts";
import type { Method } from "#shared/contract/native-request.ts";
import { validOrNull } from "#shared/contract/schema-validation.ts";

import { call, CliError, ResponseError, responseError, type Target } from "./api-client.ts";

/** Calls Ganeti's remote API, for the `--json` output that was released in its format. */
export async function callGaneti<T>(
  target: Target,
  method: Method,
  path: string,
  read: (body: unknown) => T | null,
  body?: unknown,
): Promise<T> {
  const response = await call(target, method, path, body);
  if (response.status === 404 && path.startsWith("/2/instances/"))
    throw new CliError("the instance does not exist; run `muster instances` to list instances");
  const refusal = response.status === 401 ? null : validOrNull(GanetiErrorBody, response.json);
  if (refusal !== null) throw new ResponseError(unescapeHtml(refusal.message), response);
  const found = response.status === 200 ? read(response.json) : null;
  if (found === null) throw responseError(target, method, path, response);
  return found;
}

const ENTITIES = [
  ["&lt;", "<"],
  ["&gt;", ">"],
  ["&quot;", '"'],
  ["&#x27;", "'"],
  ["&amp;", "&"],
] as const;

function unescapeHtml(text: string): string {
  return ENTITIES.reduce((result, [entity, char]) => result.replaceAll(entity, char), text);
}
