import { createHash } from "node:crypto";
import { once } from "node:events";
import { request as requestHttp, type IncomingHttpHeaders, type IncomingMessage } from "node:http";
import { request as requestHttps } from "node:https";

import aws4 from "aws4";

import type { Clock } from "#agent/ports/clock.ts";
import type { BucketSetting } from "#agent/ports/backup-store.ts";
import type { S3Credentials } from "#shared/lib/s3-credentials.ts";
import { readS3Credentials } from "./s3-key-file.ts";
import { elementsIn, parseXml, textIn, type XmlNode } from "./s3-xml.ts";

const REQUEST_MS_MAX = 900_000;
const IDLE_MS_MAX = 30_000;
const RESPONSE_BYTES_MAX = 8 * 2 ** 20;
const RETRY_DELAYS_MS = [500, 2000, 8000] as const;
const TRANSIENT_STATUSES = new Set([429, 500, 502, 503, 504]);
/** S3 error codes of transient failures, which may come with HTTP status 200 or 400. */
const TRANSIENT_CODES = new Set(["InternalError", "RequestTimeout", "ServiceUnavailable", "SlowDown"]);
const TEXT_CHARS_MAX = 300;

export type Method = "GET" | "PUT" | "POST" | "DELETE";

export interface RequestOptions {
  readonly query?: Readonly<Record<string, string>>;
  readonly body?: Uint8Array | string;
  readonly headers?: Readonly<Record<string, string>>;
}

interface BucketResponse {
  readonly headers: IncomingHttpHeaders;
  readonly body: Buffer;
}

export class BucketError extends Error {
  override readonly name = "BucketError";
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

  /** Sends an S3 request, retrying transient failures. Rejects with `BucketError` or on timeout. */
  async request(
    method: Method,
    key: string,
    options: RequestOptions,
    signal: AbortSignal,
  ): Promise<BucketResponse> {
    const access = await this.#readAccessKey();
    for (let tries = 0; ; tries += 1) {
      signal.throwIfAborted();
      try {
        return await this.#requestOnce(method, key, options, { access, signal });
      } catch (error) {
        const isTransient =
          !(error instanceof BucketError) ||
          TRANSIENT_STATUSES.has(error.status) ||
          TRANSIENT_CODES.has(error.code);
        const waitMs = RETRY_DELAYS_MS[tries];
        if (!isTransient || waitMs === undefined || signal.aborted) throw error;
        await this.#clock.sleep(waitMs, signal);
      }
    }
  }

  async #requestOnce(
    method: Method,
    key: string,
    options: RequestOptions,
    { access, signal }: { readonly access: S3Credentials; readonly signal: AbortSignal },
  ): Promise<BucketResponse> {
    const { endpoint, region, bucket, inHostName } = this.#setting;
    const path = [...(inHostName ? [] : [bucket]), ...(key === "" ? [] : key.split("/"))]
      .map(uriEncode)
      .join("/");
    const query = Object.entries(options.query ?? {}).map((pair) => pair.map(uriEncode).join("="));
    const host = inHostName ? `${bucket}.${endpoint.host}` : endpoint.host;
    // An S3 bucket with Object Lock refuses uploads without a Content-MD5 header.
    const checksum = method === "PUT" && {
      "content-md5": createHash("md5")
        .update(options.body ?? "")
        .digest("base64"),
    };
    const signed = aws4.sign(
      {
        service: "s3",
        region,
        method,
        host,
        path: `/${path}${query.length === 0 ? "" : `?${query.join("&")}`}`,
        headers: { "content-type": "application/octet-stream", ...checksum, ...options.headers },
        ...(options.body === undefined ? {} : { body: options.body as string }),
      },
      access,
    );
    const deadline = AbortSignal.timeout(REQUEST_MS_MAX);
    const isSecure = endpoint.protocol === "https:";
    const request = (isSecure ? requestHttps : requestHttp)({
      method,
      hostname: (inHostName ? `${bucket}.` : "") + endpoint.hostname.replaceAll(/[[\]]/g, ""),
      port: endpoint.port === "" ? (isSecure ? 443 : 80) : endpoint.port,
      path: signed.path,
      headers: signed.headers as Record<string, string>,
      timeout: IDLE_MS_MAX,
      signal: AbortSignal.any([signal, deadline]),
    });
    request.once("timeout", () => request.destroy(new Error(`the request to ${host} timed out`)));
    request.end(options.body);
    const [response] = (await once(request, "response")) as [IncomingMessage];
    const chunks: Buffer[] = [];
    let bytes = 0;
    for await (const chunk of response) {
      bytes += (chunk as Buffer).length;
      if (bytes > RESPONSE_BYTES_MAX)
        throw new BucketError(`the response from ${host} exceeds ${RESPONSE_BYTES_MAX} bytes`, 400);
      chunks.push(chunk as Buffer);
    }
    const body = Buffer.concat(chunks);
    const { statusCode: status = 0, headers } = response;
    // Google Cloud Storage returns 404 for deleting a missing key, where S3 returns 204.
    if (method === "DELETE" && status === 404) return { headers, body };
    if (method === "GET" && status < 300) return { headers, body };
    // An S3 write may fail after status 200 was sent, so look for an error in the body.
    const xml = parseXml(body);
    if (status >= 300 || elementsIn(xml, "Error").length > 0) throw this.#errorOf(status, xml);
    return { headers, body };
  }

  #errorOf(status: number, xml: XmlNode): BucketError {
    const [code, message] = [textIn(xml, "Code"), textIn(xml, "Message")];
    const { endpoint, bucket } = this.#setting;
    const reason = `bucket ${bucket} at ${endpoint.host} returned ${code || `status ${status}`}: ${message}`;
    return new BucketError(reason.slice(0, TEXT_CHARS_MAX), status, code);
  }

  /** Reads the access key for each request, so that a rotated key takes effect immediately. */
  async #readAccessKey(): Promise<S3Credentials> {
    const { keyFile, credentials } = this.#setting;
    return credentials ?? readS3Credentials(keyFile);
  }
}

/** Percent-encodes per RFC 3986, as the AWS signature requires. */
function uriEncode(text: string): string {
  return encodeURIComponent(text).replaceAll(
    /[!'()*]/g,
    (letter) => `%${letter.charCodeAt(0).toString(16).toUpperCase()}`,
  );
}
