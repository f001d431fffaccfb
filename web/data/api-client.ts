import type { NewSession } from "#shared/contract/dashboard.ts";
import {
  NATIVE_PREFIX,
  nativeRequest,
  type ApiRequest,
  type InputArgs,
  type NativeRequest,
  type ResponseOf,
} from "#shared/contract/native-request.ts";
import type { NativeEndpoint } from "#shared/contract/native-routes.ts";

import { Store } from "./observable-store.ts";

const SCRIPT_PATH = new URL(import.meta.url).pathname;
/** The path under which a proxy serves the agent, such as `/muster`. Usually empty. */
const BASE = SCRIPT_PATH.slice(0, SCRIPT_PATH.lastIndexOf(`${NATIVE_PREFIX}/dashboard/`));
/** One origin may serve several agents under different paths. */
const TOKEN_STORAGE_KEY = `muster.session${BASE}`;
/** Request timeout. Exceeds every long poll that the dashboard makes. */
const RESPONSE_MS_MAX = 60_000;

/** Selects the dashboard's top-level screen. */
export const appStage = new Store<"asking" | "unreachable" | "first-run" | "login" | "deployer" | "inside">(
  "asking",
);

/** A failed API request, with a user-facing message. `status` is 0 if there was no response. */
export class ApiError extends Error {
  readonly status: number;
  /** The invalid request field, if the error names one. */
  readonly field: string | undefined;

  constructor(status: number, message: string, field?: string) {
    super(message);
    this.status = status;
    this.field = field;
  }
}

type Headers = Readonly<Record<string, string>>;

interface CallOptions {
  readonly signal?: AbortSignal;
  readonly headers?: Headers;
}

/** Sends a request with the session, and returns the response unread. Rejects with `ApiError` unless it is 2xx. */
export async function send({ method, path, body }: ApiRequest, { signal, headers: more }: CallOptions = {}) {
  const headers = { ...more, "x-muster-session": localStorage.getItem(TOKEN_STORAGE_KEY) ?? "none" };
  return request(path, { method, headers, ...(signal && { signal }) }, body).catch((error: unknown) => {
    if (error instanceof ApiError && error.status === 401 && appStage.value === "inside")
      appStage.set("login");
    throw error;
  });
}

/** Sends a request with the user's password instead of the session, for a route that does not accept a session. */
export async function sendWithPassword<E extends NativeEndpoint>(
  { method, path, body }: NativeRequest<E>,
  user: string,
  password: string,
): Promise<ResponseOf<E>> {
  const login = btoa(String.fromCharCode(...new TextEncoder().encode(`${user}:${password}`)));
  // With `omit`, the browser neither opens its own login dialog nor remembers the password.
  const init = { method, headers: { authorization: `Basic ${login}` }, credentials: "omit" } as const;
  const response = await request(path, init, body).catch((error: unknown) => {
    throw error instanceof ApiError && error.status === 401 ? new ApiError(401, "incorrect password") : error;
  });
  return (await response.json()) as ResponseOf<E>;
}

async function request(
  url: string,
  init: Pick<RequestInit, "signal" | "credentials"> & {
    readonly method: string;
    readonly headers: Headers;
  },
  body: unknown,
): Promise<Response> {
  const response = await fetch(BASE + url, {
    signal: AbortSignal.timeout(RESPONSE_MS_MAX),
    ...init,
    headers: {
      ...init.headers,
      ...(body !== undefined && { "content-type": "application/json" }),
    },
    body: body === undefined ? null : JSON.stringify(body),
  }).catch(() => {
    const caveat = init.method === "GET" ? "" : "; the request may still have taken effect";
    throw new ApiError(0, `the agent is not responding${caveat}`);
  });
  if (response.ok) return response;
  throw toApiError(response.status, (await response.json().catch(() => ({}))) as ErrorBody);
}

/** Calls any API. Use `callApi` or `sendRequest` for a native route. */
export async function call<T = unknown>(sent: ApiRequest, options?: CallOptions): Promise<T> {
  const text = await (await send(sent, options)).text();
  return (text === "" ? null : JSON.parse(text)) as T;
}

/** Calls a native route. The agent that serves the dashboard has the same routes, so the response is not validated. */
export function callApi<E extends NativeEndpoint>(
  endpoint: E,
  ...input: InputArgs<E>
): Promise<ResponseOf<E>> {
  return call(nativeRequest(endpoint, ...input));
}

/** Like `callApi`, for a request that is built already. */
export function sendRequest<E extends NativeEndpoint>(
  sent: NativeRequest<E>,
  options?: CallOptions,
): Promise<ResponseOf<E>> {
  return call(sent, options);
}

/** Union of the error body formats of all API dialects. */
export interface ErrorBody {
  readonly error?: { readonly message?: string; readonly details?: string };
  readonly error_details?: { readonly field?: string };
  readonly description?: string;
  readonly explain?: string;
  readonly message?: string;
}

export function toApiError(
  status: number,
  { error, error_details, description, explain, message }: ErrorBody,
) {
  const text = error?.details || error?.message || description || explain || message;
  return new ApiError(status, text ?? `the agent returned HTTP status ${status}`, error_details?.field);
}

export async function detectAppStage(): Promise<void> {
  try {
    const { user } = await callApi("GET /session");
    appStage.set(user === null ? "first-run" : stageOf(user));
  } catch (error) {
    appStage.set(error instanceof ApiError && error.status === 401 ? "login" : "unreachable");
  }
}

export async function logIn(username: string, password: string): Promise<void> {
  const { token, user } = await callApi("POST /session", { body: { username, password } });
  localStorage.setItem(TOKEN_STORAGE_KEY, token);
  appStage.set(stageOf(user));
}

/** Every page needs the event stream, which describes the whole cluster and is closed to deployers. */
function stageOf({ role }: NewSession["user"]): "deployer" | "inside" {
  return role === "deployer" ? "deployer" : "inside";
}

/** Logs out. Discarding the token makes the session unusable even if the logout request fails. */
export async function logOut(): Promise<void> {
  const ending = callApi("DELETE /session").catch(() => null);
  localStorage.removeItem(TOKEN_STORAGE_KEY);
  await ending;
  appStage.set("login");
}
