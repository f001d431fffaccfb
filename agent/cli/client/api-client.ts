import { request as httpRequest, type IncomingMessage, type RequestOptions } from "node:http";
import { request as httpsRequest } from "node:https";

import { BootstrapErrorBody } from "#shared/contract/bootstrap.ts";
import { ACCEPTED_LOSSES_HEADER } from "#shared/contract/dry-run.ts";
import { NativeError } from "#shared/contract/native-api.ts";
import {
  nativeRequest,
  type InputArgs,
  type Method,
  type NativeRequest,
  type ResponseOf,
} from "#shared/contract/native-request.ts";
import { NATIVE_ROUTES, type NativeEndpoint, type RouteSchemas } from "#shared/contract/native-routes.ts";
import { matches, validOrNull } from "#shared/contract/schema-validation.ts";
import { tryParseJson } from "#shared/lib/json.ts";
import { HTTP_RESPONSE_BYTES_MAX } from "#shared/lib/limits.ts";
import { errorCode } from "#shared/lib/system-error-code.ts";

/** An agent's REST API endpoint: `https://HOST:PORT`, `http://HOST:PORT` or `unix:PATH`. */
export interface Target {
  readonly url: string;
  readonly credentials: Credentials | null;
  /** A login token, used instead of `credentials`. */
  readonly token?: string;
  /** Accept an untrusted TLS certificate, such as a new agent's self-signed one. */
  readonly insecure: boolean;
  /** CA certificates to trust instead of the system's. */
  readonly ca?: string;
  /** Deadline of the whole command, in epoch milliseconds. */
  readonly deadlineMs?: number;
  /** If false, the command returns without waiting for its job to finish. */
  readonly waitsForJobs?: boolean;
  /** The digest of the losses that the user was shown. No later request of the command may lose anything else. */
  acceptedLosses?: string;
}

export interface Credentials {
  readonly username: string;
  readonly password: string;
}

export interface ApiResponse {
  readonly status: number;
  readonly text: string;
  /** The parsed body, or null if it is empty or not JSON. */
  readonly json: unknown;
  readonly etag: string | null;
  readonly location?: string;
}

/** An expected CLI failure, such as an unreachable agent. The message is one sentence for the operator. */
export class CliError extends Error {
  override readonly name = "CliError";
}

/** The command's `--timeout` has expired. */
export class CommandTimeoutError extends CliError {}

/** The agent responded, but with an error or in an unexpected format. */
export class ResponseError extends CliError {
  readonly status: number;
  /** The error in the native API's format, or null if the body is anything else. */
  readonly refusal: NativeError["error"] | null;

  constructor(message: string, { status, json }: ApiResponse) {
    super(message);
    this.status = status;
    this.refusal = validOrNull(NativeError, json)?.error ?? null;
  }
}

interface CallOptions {
  readonly timeoutMs?: number;
  readonly ifMatch?: string;
  readonly headers?: Readonly<Record<string, string>>;
}

/** Default request timeout. Leaving the cluster may have to wait for a replacement voter to catch up. */
const RESPONSE_MS_MAX = 30_000;
/** Margin added to the deadline, because a timer can fire slightly early by the wall clock. */
const TIMER_SLACK_MS = 20;
const DOWNLOAD_MS_MAX = 600_000;

/** Calls an agent's REST API. Resolves for any HTTP status; rejects with `CliError` if there is no response. */
export async function call(
  target: Target,
  method: Method,
  path: string,
  body?: unknown,
  { timeoutMs = RESPONSE_MS_MAX, ...more }: CallOptions = {},
): Promise<ApiResponse> {
  try {
    return await read(await request(target, method, path, body, { timeoutMs, ...more }));
  } catch (error) {
    throw connectionError(target, error, timeoutMs);
  }
}

/**
 * Downloads a file, streaming its bytes to `consume`. A non-200 response is returned without calling `consume`. Rejects
 * with `CliError` if the connection fails or breaks, and propagates errors from `consume`.
 */
export async function download(
  target: Target,
  path: string,
  consume: (bytes: AsyncIterable<Buffer>, headers: IncomingMessage["headers"]) => Promise<void>,
): Promise<ApiResponse> {
  const timeoutMs = DOWNLOAD_MS_MAX;
  let response: IncomingMessage;
  try {
    response = await request(target, "GET", path, undefined, { timeoutMs });
    if (response.statusCode !== 200) return await read(response);
  } catch (error) {
    throw connectionError(target, error, timeoutMs);
  }
  await consume(
    chunksOf(response, (error) => connectionError(target, error, timeoutMs)),
    response.headers,
  );
  return { status: 200, text: "", json: null, etag: null };
}

async function* chunksOf(
  response: IncomingMessage,
  explain: (error: unknown) => Error,
): AsyncGenerator<Buffer> {
  try {
    yield* response as AsyncIterable<Buffer>;
  } catch (error) {
    throw explain(error);
  }
}

/** Sends a request and resolves when the response headers arrive. */
function request(
  { url, credentials, token, insecure, ca, acceptedLosses, deadlineMs = Infinity }: Target,
  method: Method,
  path: string,
  body: unknown,
  { timeoutMs, ifMatch, headers }: CallOptions & { readonly timeoutMs: number },
): Promise<IncomingMessage> {
  const payload =
    body === undefined ? null : Buffer.isBuffer(body) ? body : Buffer.from(JSON.stringify(body));
  const type = Buffer.isBuffer(body) ? "application/octet-stream" : "application/json";
  const unixPath = url.startsWith("unix:") ? url.slice("unix:".length) : null;
  if (unixPath === null && !isWebAddress(url)) {
    throw new CliError(
      `${url} is not a valid agent URL; use https://HOST:PORT, http://HOST:PORT or unix:PATH`,
    );
  }
  const options: RequestOptions = {
    method,
    agent: false,
    headers: {
      accept: "application/json",
      ...headers,
      ...(payload === null ? {} : { "content-type": type, "content-length": payload.length }),
      ...(token !== undefined && { authorization: `Bearer ${token}` }),
      ...(credentials === null ? {} : { authorization: basic(credentials) }),
      ...(acceptedLosses !== undefined && { [ACCEPTED_LOSSES_HEADER]: acceptedLosses }),
      ...(ifMatch === undefined ? {} : { "if-match": ifMatch }),
    },
    signal: AbortSignal.timeout(Math.max(0, Math.min(timeoutMs, deadlineMs + TIMER_SLACK_MS - Date.now()))),
  };
  return new Promise((resolve, reject) => {
    const sent =
      unixPath !== null
        ? httpRequest({ ...options, socketPath: unixPath, path, host: "localhost" }, resolve)
        : url.startsWith("https:")
          ? httpsRequest(new URL(path, url), { ...options, ca, rejectUnauthorized: !insecure }, resolve)
          : httpRequest(new URL(path, url), options, resolve);
    sent.once("error", reject);
    sent.end(payload ?? undefined);
  });
}

/** Calls a native route. Rejects with `CliError` unless the response is 2xx and matches the route's schema. */
export function callApi<E extends NativeEndpoint>(
  target: Target,
  endpoint: E,
  ...input: InputArgs<E>
): Promise<ResponseOf<E>> {
  return sendRequest(target, nativeRequest(endpoint, ...input));
}

/** Like `callApi`, for a request that is built already. */
export async function sendRequest<E extends NativeEndpoint>(
  target: Target,
  sent: NativeRequest<E>,
  options?: CallOptions,
): Promise<ResponseOf<E>> {
  const { endpoint, method, path, body } = sent;
  const response = await call(target, method, path, body, options);
  if (response.status < 200 || response.status >= 300) throw responseError(target, method, path, response);
  const { response: byStatus = {} }: RouteSchemas = NATIVE_ROUTES[endpoint];
  const [schema] = Object.values(byStatus);
  if (schema !== undefined && !matches(schema, response.json))
    throw new ResponseError(`${target.url}${path} returned a response in an unexpected format`, response);
  return response.json as ResponseOf<E>;
}

/** Returns a parser that accepts a response body if it matches the schema. */
export function parserOf<T extends Parameters<typeof validOrNull>[0]>(schema: T) {
  return (body: unknown) => validOrNull(schema, body);
}

export function responseError(
  target: Target,
  method: Method,
  path: string,
  response: ApiResponse,
): ResponseError {
  return new ResponseError(explainResponse(target, method, path, response), response);
}

function explainResponse(
  { url, credentials, token }: Target,
  method: Method,
  path: string,
  { status, json, text }: ApiResponse,
): string {
  if (status === 401 && token !== undefined) {
    // Each API has its own form of errors, and most pass this message on.
    const expiry = /the login token expired at [\dTZ:-]+/.exec(text)?.[0];
    const reason =
      expiry ??
      `${url} does not accept this login token: it has expired or was revoked, or its user's password has changed`;
    return `${reason}; create a new one with \`muster users tokens create\``;
  }
  if (status === 401)
    return credentials === null
      ? `${url} requires credentials; specify --user and --password-file`
      : `${url} does not accept these credentials`;
  const message =
    validOrNull(NativeError, json)?.error.message ?? validOrNull(BootstrapErrorBody, json)?.description;
  return message ?? `${url} returned HTTP ${status} for ${method} ${path}: ${text.slice(0, 500)}`;
}

function isWebAddress(url: string): boolean {
  return URL.canParse(url) && /^https?:$/.test(new URL(url).protocol);
}

async function read(response: IncomingMessage): Promise<ApiResponse> {
  const chunks: Buffer[] = [];
  let size = 0;
  for await (const chunk of response as AsyncIterable<Buffer>) {
    size += chunk.length;
    if (size > HTTP_RESPONSE_BYTES_MAX)
      throw new Error(`the response exceeds the limit of ${HTTP_RESPONSE_BYTES_MAX} bytes`);
    chunks.push(chunk);
  }
  const text = Buffer.concat(chunks).toString("utf8");
  const { statusCode = 0, headers } = response;
  return {
    status: statusCode,
    text,
    json: tryParseJson(text) ?? null,
    etag: headers.etag ?? null,
    ...(headers.location && { location: headers.location }),
  };
}

function basic({ username, password }: Credentials): string {
  return `Basic ${Buffer.from(`${username}:${password}`).toString("base64")}`;
}

function connectionError(
  { url, deadlineMs = Infinity }: Target,
  error: unknown,
  timeoutMs: number,
): CliError {
  if (Date.now() >= deadlineMs)
    return new CommandTimeoutError("--timeout expired, but submitted jobs keep running; see `muster jobs`");
  if (error instanceof CliError) return error;
  return new CliError(
    `cannot reach ${url}: ${describeFailure(error, timeoutMs)}${connectionHint(url, error)}`,
  );
}

function connectionHint(url: string, error: unknown): string {
  if (!url.startsWith("unix:")) return "";
  switch (errorCode(error) ?? "") {
    case "ECONNREFUSED":
    case "ENOENT":
      return "; start the agent with `systemctl start muster`, or specify another agent with --url";
    case "EACCES":
      return "; run the command as root or as a member of the agent's group (muster)";
    default:
      return "";
  }
}

function describeFailure(error: unknown, timeoutMs: number): string {
  if (!(error instanceof Error)) return String(error);
  switch (errorCode(error) ?? "") {
    case "ECONNREFUSED":
    case "ENOENT":
      return "nothing is listening at that address";
    case "EACCES":
      return "permission denied";
    case "DEPTH_ZERO_SELF_SIGNED_CERT":
    case "SELF_SIGNED_CERT_IN_CHAIN":
      return "the server certificate is self-signed; trust it with --ca FILE, or skip verification with --insecure";
    case "UNABLE_TO_GET_ISSUER_CERT":
    case "UNABLE_TO_GET_ISSUER_CERT_LOCALLY":
    case "UNABLE_TO_VERIFY_LEAF_SIGNATURE":
      return "the server certificate was issued by an untrusted CA; trust the CA with --ca FILE, or skip verification with --insecure";
    default:
      return error.name === "TimeoutError" || error.name === "AbortError"
        ? `timed out after ${timeoutMs} ms`
        : error.message;
  }
}
