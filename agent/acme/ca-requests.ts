import { request } from "node:https";
import type { IncomingMessage } from "node:http";

import { outboundAddressFilter } from "#agent/lib/outbound/address-filter.ts";
import { BlockedAddressError, guardedLookup } from "#agent/lib/outbound/ssrf-guard.ts";
import { errorMessage } from "#shared/lib/error-message.ts";
import { SOFTWARE_VERSION } from "#shared/lib/version-constants.ts";

const REQUEST_MS_MAX = 20_000;
const RESPONSE_BYTES_MAX = 64 * 1024;
const HEADERS = { "user-agent": `muster/${SOFTWARE_VERSION}`, "content-type": "application/jose+json" };

export interface CaTrust {
  readonly directory: string;
  /** The only certificates to trust, in PEM. Null trusts the public CAs. */
  readonly roots: readonly string[] | null;
}

export interface CaResponse {
  readonly status: number;
  readonly headers: IncomingMessage["headers"];
  readonly text: string;
}

/**
 * Sends one request by HTTPS, and follows no redirect. The URL comes from the registry or from the CA, so it may be a
 * local address only on the directory's host, and only if root has provided that server's CA.
 */
export async function requestFromCa(
  { directory, roots }: CaTrust,
  { method, url: target, body }: { readonly method: string; readonly url: string; readonly body?: string },
): Promise<CaResponse> {
  const url = URL.parse(target);
  if (url?.protocol !== "https:") throw new Error(`the CA names ${target}, which is not an https URL`);
  const isOwn = roots !== null && url.hostname === URL.parse(directory)?.hostname;
  const signal = AbortSignal.timeout(REQUEST_MS_MAX);
  try {
    const guard = isOwn ? {} : { lookup: guardedLookup(url, outboundAddressFilter([])) };
    const options = { method, headers: HEADERS, signal, ...guard, ...(roots && { ca: [...roots] }) };
    const response = await new Promise<IncomingMessage>((resolve, reject) => {
      request(url, options, resolve).on("error", reject).end(body);
    });
    return { status: response.statusCode ?? 0, headers: response.headers, text: await readBody(response) };
  } catch (error) {
    throw new Error(`the request to ${url.host} failed: ${explain(error, signal)}`, { cause: error });
  }
}

async function readBody(response: AsyncIterable<Buffer>): Promise<string> {
  const chunks: Buffer[] = [];
  let bytes = 0;
  for await (const chunk of response) {
    bytes += chunk.length;
    if (bytes > RESPONSE_BYTES_MAX) throw new Error(`the response has more than ${RESPONSE_BYTES_MAX} bytes`);
    chunks.push(chunk);
  }
  return Buffer.concat(chunks).toString();
}

function explain(error: unknown, deadline: AbortSignal): string {
  if (error instanceof BlockedAddressError)
    return "it is a local or reserved address, which only the directory may have, with acme.ca_file";
  if (deadline.aborted) return `no response within ${REQUEST_MS_MAX / 1000} s`;
  // A name with several addresses fails with an error for each, and no message.
  return errorMessage(error instanceof AggregateError ? error.errors[0] : error);
}
