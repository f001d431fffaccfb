import { request as httpRequest, type IncomingMessage } from "node:http";
import { request as httpsRequest } from "node:https";

import { SOFTWARE_VERSION } from "#shared/lib/version-constants.ts";
import { guardedLookup } from "./ssrf-guard.ts";

interface Options {
  /** Whether the agent may connect to an address. See `outboundAddressFilter`. */
  readonly isAllowed: (address: string) => boolean;
  readonly signal: AbortSignal;
}

/**
 * POSTs a JSON body, or sends a GET without one, and follows no redirects. The caller must read or destroy the response.
 * Rejects with `BlockedAddressError` or the request error.
 */
export async function callWebhook(
  url: URL,
  body: object | null,
  { isAllowed, signal }: Options,
): Promise<IncomingMessage> {
  const lookup = guardedLookup(url, isAllowed);
  const payload = body === null ? undefined : JSON.stringify(body);
  const headers = {
    "user-agent": `muster/${SOFTWARE_VERSION}`,
    ...(payload !== undefined && {
      "content-type": "application/json",
      "content-length": Buffer.byteLength(payload),
    }),
    connection: "close",
  };
  const response = await new Promise<IncomingMessage>((resolve, reject) => {
    const request = url.protocol === "https:" ? httpsRequest : httpRequest;
    const options = {
      method: body === null ? "GET" : "POST",
      agent: false,
      headers,
      signal,
      lookup,
    } as const;
    request(url, options, resolve).on("error", reject).end(payload);
  });
  return response.on("error", () => undefined);
}
