import type { NewSession, Session } from "#shared/contract/dashboard.ts";

import { Store } from "./observable-store.ts";

export const NATIVE = "/muster/v1";
const TOKEN_STORAGE_KEY = "muster.session";
/** Request timeout. Exceeds every long poll that the dashboard makes. */
const RESPONSE_MS_MAX = 60_000;

/** Selects the dashboard's top-level screen. */
export const appStage = new Store<"asking" | "unreachable" | "first-run" | "login" | "inside">("asking");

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

/** Template tag that builds a URL path, percent-encoding the interpolated values. */
export function path(fixed: TemplateStringsArray, ...segments: readonly (string | number)[]): string {
  return String.raw({ raw: fixed }, ...segments.map(encodeURIComponent));
}

export async function send(method: string, url: string, body?: unknown, signal?: AbortSignal) {
  const response = await fetch(url, {
    method,
    headers: {
      "x-muster-session": localStorage.getItem(TOKEN_STORAGE_KEY) ?? "none",
      ...(body !== undefined && { "content-type": "application/json" }),
    },
    body: body === undefined ? null : JSON.stringify(body),
    signal: signal ?? AbortSignal.timeout(RESPONSE_MS_MAX),
  }).catch(() => {
    const caveat = method === "GET" ? "" : "; the request may still have taken effect";
    throw new ApiError(0, `the agent is not responding${caveat}`);
  });
  if (response.ok) return response;
  if (response.status === 401 && appStage.value === "inside") appStage.set("login");
  throw toApiError(response.status, (await response.json().catch(() => ({}))) as ErrorBody);
}

export async function call<T = unknown>(method: string, url: string, body?: unknown): Promise<T> {
  const text = await (await send(method, url, body)).text();
  return (text === "" ? null : JSON.parse(text)) as T;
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
    const { user } = await call<Session>("GET", `${NATIVE}/session`);
    appStage.set(user === null ? "first-run" : "inside");
  } catch (error) {
    appStage.set(error instanceof ApiError && error.status === 401 ? "login" : "unreachable");
  }
}

export async function logIn(username: string, password: string): Promise<void> {
  const { token } = await call<NewSession>("POST", `${NATIVE}/session`, { username, password });
  localStorage.setItem(TOKEN_STORAGE_KEY, token);
  appStage.set("inside");
}

/** Logs out. Discarding the token makes the session unusable even if the logout request fails. */
export async function logOut(): Promise<void> {
  const request = call("DELETE", `${NATIVE}/session`).catch(() => null);
  localStorage.removeItem(TOKEN_STORAGE_KEY);
  await request;
  appStage.set("login");
}
