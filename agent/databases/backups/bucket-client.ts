import { createHash } from "node:crypto";
import { once } from "node:events";
// oxlint-disable-next-line no-restricted-imports -- reads the operator's key file
import { readFile } from "node:fs/promises";
import { request as requestHttp, type IncomingHttpHeaders, type IncomingMessage } from "node:http";
import { request as requestHttps } from "node:https";

import aws4 from "aws4";

import type { Clock } from "#agent/ports/clock.ts";
import type { BucketSetting } from "#agent/ports/database-backups.ts";
import { bucketKeyIn, type BucketKey } from "#shared/lib/bucket-key.ts";

/** Total timeout and idle timeout of an S3 request. */
const REQUEST_MS_MAX = 900_000;
const SILENT_MS_MAX = 30_000;
const ANSWER_BYTES_MAX = 8 * 2 ** 20;
/** Delays before each retry of a request after a transient failure. */
const WAITS_MS = [500, 2000, 8000] as const;
/** HTTP statuses to retry: throttling and server errors. */
const PASSING = new Set([429, 500, 502, 503, 504]);
/** Error codes of transient failures, which may come with status 200 or 400. */
const TRANSIENT_CODES = new Set(["InternalError", "RequestTimeout", "ServiceUnavailable", "SlowDown"]);
const TEXT_CHARS_MAX = 300;

type Method = "GET" | "PUT" | "POST" | "DELETE";

interface Wish {
  readonly query?: Readonly<Record<string, string>>;
  readonly body?: Uint8Array | string;
  readonly headers?: Readonly<Record<string, string>>;
}

interface Answer {
  readonly headers: IncomingHttpHeaders;
  readonly body: Buffer;
}

/** An error response from the S3 server. */
export class BucketRefused extends Error {
  override readonly name = "BucketRefused";
  readonly status: number;
  /** The S3 error code; empty if the response has none. */
  readonly code: string;

  constructor(message: string, status: number, code = "") {
    super(message);
    this.status = status;
    this.code = code;
  }
}

/**
 * Client for one bucket of an S3-compatible store. Each request's signature covers the payload checksum, which the
 * server must verify. Redirects are not followed.
 */
export class BucketClient {
  readonly #clock: Clock;
  readonly #setting: BucketSetting;

  constructor(deps: { readonly clock: Clock }, setting: BucketSetting) {
    this.#clock = deps.clock;
    this.#setting = setting;
  }

  /** Sends a request, retrying transient failures. Rejects with `BucketError` or on timeout. */
  async ask(method: Method, key: string, wish: Wish, signal: AbortSignal): Promise<Answer> {
    const access = await this.#key();
    for (let tries = 0; ; tries += 1) {
      signal.throwIfAborted();
      try {
        return await this.#ask(method, key, wish, { access, signal });
      } catch (error) {
        const mayPass =
          !(error instanceof BucketRefused) || PASSING.has(error.status) || TRANSIENT_CODES.has(error.code);
        const waitMs = WAITS_MS[tries];
        if (!mayPass || waitMs === undefined || signal.aborted) throw error;
        await this.#clock.sleep(waitMs, signal);
      }
    }
  }

  async #ask(
    method: Method,
    key: string,
    wish: Wish,
    { access, signal }: { readonly access: BucketKey; readonly signal: AbortSignal },
  ): Promise<Answer> {
    const { endpoint, region, bucket, inHostName } = this.#setting;
    const path = [...(inHostName ? [] : [bucket]), ...(key === "" ? [] : key.split("/"))]
      .map(escaped)
      .join("/");
    const query = Object.entries(wish.query ?? {}).map((pair) => pair.map(escaped).join("="));
    const host = inHostName ? `${bucket}.${endpoint.host}` : endpoint.host;
    // A bucket with Object Lock refuses uploads without this header.
    const checksum = method === "PUT" && {
      "content-md5": createHash("md5")
        .update(wish.body ?? "")
        .digest("base64"),
    };
    const signed = aws4.sign(
      {
        service: "s3",
        region,
        method,
        host,
        path: `/${path}${query.length === 0 ? "" : `?${query.join("&")}`}`,
        headers: { "content-type": "application/octet-stream", ...checksum, ...wish.headers },
        ...(wish.body === undefined ? {} : { body: wish.body as string }),
      },
      access,
    );
    const late = AbortSignal.timeout(REQUEST_MS_MAX);
    const isSecure = endpoint.protocol === "https:";
    const request = (isSecure ? requestHttps : requestHttp)({
      method,
      hostname: (inHostName ? `${bucket}.` : "") + endpoint.hostname.replaceAll(/[[\]]/g, ""),
      port: endpoint.port === "" ? (isSecure ? 443 : 80) : endpoint.port,
      path: signed.path,
      headers: signed.headers as Record<string, string>,
      timeout: SILENT_MS_MAX,
      signal: AbortSignal.any([signal, late]),
    });
    request.once("timeout", () => request.destroy(new Error(`${host} is silent`)));
    request.end(wish.body);
    const [response] = (await once(request, "response")) as [IncomingMessage];
    const pieces: Buffer[] = [];
    let bytes = 0;
    for await (const piece of response) {
      bytes += (piece as Buffer).length;
      if (bytes > ANSWER_BYTES_MAX) throw new BucketRefused(`${host} answers too much`, 400);
      pieces.push(piece as Buffer);
    }
    const body = Buffer.concat(pieces);
    const { statusCode: status = 0, headers } = response;
    // Google Cloud Storage returns 404 for deleting a missing key, where S3 returns 204.
    if (method === "DELETE" && status === 404) return { headers, body };
    // A write may fail after status 200 was sent.
    const hasFailed = status >= 300 || (method !== "GET" && /<Error[\s>]/.test(body.toString("utf8")));
    if (hasFailed) throw this.#refusal(status, body.toString("utf8"));
    return { headers, body };
  }

  #refusal(status: number, text: string): BucketRefused {
    const [code] = textsIn(text, "Code");
    const [message = ""] = textsIn(text, "Message");
    const { endpoint, bucket } = this.#setting;
    const reason = `the bucket ${bucket} at ${endpoint.host} answers ${code ?? `status ${status}`}: ${message}`;
    return new BucketRefused(reason.slice(0, TEXT_CHARS_MAX), status, code);
  }

  /** Reads the access key for each request, so that a rotated key takes effect immediately. */
  async #key(): Promise<BucketKey> {
    const { keyFile } = this.#setting;
    const key = bucketKeyIn(await readFile(keyFile));
    if (typeof key === "string") throw new Error(`${keyFile} ${key}`);
    return key;
  }
}

const ENTITIES: Readonly<Record<string, string>> = { lt: "<", gt: ">", quot: '"', apos: "'", amp: "&" };

/** Returns the decoded text of all XML leaf elements called `name`. */
export function textsIn(xml: string, name: string): readonly string[] {
  return [...xml.matchAll(new RegExp(`<${name}>([^<]*)</${name}>`, "g"))].map(([, text = ""]) =>
    text.replaceAll(
      /&(?:#x([\da-f]+)|#(\d+)|(\w+));/gi,
      (whole, hex?: string, code?: string, named?: string) => {
        if (named !== undefined) return ENTITIES[named] ?? whole;
        return String.fromCodePoint(hex === undefined ? Number(code) : Number.parseInt(hex, 16));
      },
    ),
  );
}

/** Percent-encodes per RFC 3986, as the AWS signature requires. */
function escaped(text: string): string {
  return encodeURIComponent(text).replaceAll(
    /[!'()*]/g,
    (letter) => `%${letter.charCodeAt(0).toString(16).toUpperCase()}`,
  );
}
