import { request as httpRequest, type IncomingMessage, type RequestOptions } from "node:http";
import { request as httpsRequest } from "node:https";
import { pipeline, type Readable } from "node:stream";
import { createBrotliDecompress, createUnzip } from "node:zlib";

import { SOFTWARE_VERSION } from "#shared/lib/version-constants.ts";
import { BlockedAddressError, guardedLookup } from "./ssrf-guard.ts";
import { outboundAddressFilter } from "./address-filter.ts";

const REDIRECTS = new Set([301, 302, 303, 307, 308]);
const REDIRECTS_MAX = 20;
const HEADERS = { "user-agent": `muster/${SOFTWARE_VERSION}`, accept: "*/*", connection: "close" };
/** HTTP content decoders. Object stores send a file's upload encoding, whatever the request accepts. */
const DECODERS = new Map([
  ["gzip", createUnzip],
  ["x-gzip", createUnzip],
  ["deflate", createUnzip],
  ["br", createBrotliDecompress],
]);

interface Download {
  readonly body: Readable;
  /** Download size, or null if the server does not declare it. */
  readonly bytes: number | null;
}

/**
 * Starts downloading a URL. One from this host's settings is trusted, but its redirects are not: they may lead only to
 * allowed outbound addresses or the original server's address. Rejects with a message that completes "URL cannot be
 * fetched: …".
 */
export async function download(source: string, signal: AbortSignal, isUntrusted = false): Promise<Download> {
  let url = new URL(source);
  const isAllowed = outboundAddressFilter([]);
  let response: IncomingMessage;
  try {
    response = await get(url, { signal, ...(isUntrusted && { lookup: guardedLookup(url, isAllowed) }) });
  } catch (error) {
    if (!(error instanceof BlockedAddressError)) throw error;
    throw new Error(`${url.host} is a local or reserved address; upload the file instead`, { cause: error });
  }
  const first = response.socket.remoteAddress;
  for (let count = 0; REDIRECTS.has(response.statusCode ?? 0); count += 1) {
    response.destroy();
    if (count === REDIRECTS_MAX) throw new Error(`the server redirects more than ${REDIRECTS_MAX} times`);
    url = new URL(response.headers.location ?? "", url);
    try {
      response = await get(url, {
        signal,
        lookup: guardedLookup(url, (one) => one === first || isAllowed(one)),
      });
    } catch (error) {
      if (!(error instanceof BlockedAddressError)) throw error;
      const remedy = "if that is intended, replace the configured URL with the redirect target";
      throw new Error(`the server redirects to ${url.host}, a local or reserved address; ${remedy}`, {
        cause: error,
      });
    }
  }
  const { statusCode = 0, headers } = response;
  if (statusCode >= 300) {
    response.destroy();
    throw new Error(`the server responded with HTTP ${statusCode}`);
  }
  const decoder = DECODERS.get(headers["content-encoding"]?.toLowerCase() ?? "");
  if (decoder !== undefined) return { body: pipeline(response, decoder(), () => undefined), bytes: null };
  return { body: response, bytes: Number(headers["content-length"]) || null };
}

function get(url: URL, options: RequestOptions): Promise<IncomingMessage> {
  return new Promise((resolve, reject) => {
    const request = url.protocol === "https:" ? httpsRequest : httpRequest;
    request(url, { ...options, headers: HEADERS }, resolve)
      .on("error", reject)
      .end();
  });
}
