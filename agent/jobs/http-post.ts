import { request as httpRequest, type IncomingMessage } from "node:http";
import { request as httpsRequest } from "node:https";

import { guardedLookup } from "#agent/lib/outbound/ssrf-guard.ts";
import { SOFTWARE_VERSION } from "#shared/lib/version-constants.ts";

interface Options {
  /** Whether the agent may connect to an address. See `outboundAddressFilter`. */
  readonly isAllowed: (address: string) => boolean;
  readonly signal: AbortSignal;
}

/**
 * POSTs a JSON body and returns the status, without reading the response or following redirects. Rejects with
 * `BlockedAddressError` or the request error.
 */
export async function postJson(url: URL, body: object, { isAllowed, signal }: Options): Promise<number> {
  const lookup = guardedLookup(url, isAllowed);
  const payload = JSON.stringify(body);
  const headers = {
    "user-agent": `muster/${SOFTWARE_VERSION}`,
    "content-type": "application/json",
    "content-length": Buffer.byteLength(payload),
    connection: "close",
  };
  const response = await new Promise<IncomingMessage>((resolve, reject) => {
    const request = url.protocol === "https:" ? httpsRequest : httpRequest;
    const options = { method: "POST", agent: false, headers, signal, lookup } as const;
    request(url, options, resolve).on("error", reject).end(payload);
  });
  response.on("error", () => undefined).destroy();
  return response.statusCode ?? 0;
}
