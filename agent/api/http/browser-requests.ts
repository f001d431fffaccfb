import type { IncomingHttpHeaders } from "node:http";
import { isIP } from "node:net";

// Classifies browser requests by headers that a web page cannot forge.

/** Returns whether another site's page sent the request; browsers attach cached credentials to those. */
export function isCrossSite({ "sec-fetch-site": site, origin, host = "" }: IncomingHttpHeaders): boolean {
  // `Sec-Fetch-Site` (W3C Fetch Metadata Request Headers) is sent only over HTTPS and to localhost.
  if (site !== undefined) return site !== "same-origin" && site !== "none";
  // `Origin` (RFC 6454, section 7) is sent with every write, even over plain HTTP.
  if (origin === undefined) return false;
  if (!URL.canParse(origin)) return true;
  const page = new URL(origin);
  // Parse both the Origin and Host headers as URLs to drop default ports.
  const target = `${page.protocol}//${host}`;
  return page.host === "" || !URL.canParse(target) || new URL(target).host !== page.host;
}

/** Returns whether a browser is loading a page. `text/html` is not enough: Java's client sends it by default. */
export function isPageNavigation({
  "sec-fetch-dest": destination,
  accept = "",
}: IncomingHttpHeaders): boolean {
  return destination === undefined
    ? accept.startsWith("text/html,application/xhtml+xml")
    : destination === "document";
}

/** Detects a browser by headers that it sends with every write. */
export function isBrowser(headers: IncomingHttpHeaders): boolean {
  return headers.origin !== undefined || headers["sec-fetch-site"] !== undefined;
}

/**
 * Returns whether the Host header is not one of this host's names, to block DNS rebinding. IP addresses cannot be
 * rebound and are allowed. Non-browser clients may use this host's name with any domain.
 */
export function isForeignHost(headers: IncomingHttpHeaders, ownNames: readonly string[]): boolean {
  const { host } = headers;
  if (host === undefined) return false;
  if (!URL.canParse(`http://${host}`)) return true;
  const name = normalizeHost(new URL(`http://${host}`).hostname);
  if (isIP(name) !== 0 || name === "localhost" || name.endsWith(".localhost")) return false;
  const own = ownNames.map(normalizeHost);
  if (own.includes(name)) return false;
  return isBrowser(headers) || !own.some((one) => firstLabel(one) === firstLabel(name));
}

function normalizeHost(name: string): string {
  return name.toLowerCase().replace(/^\[|\]$|\.$/g, "");
}

function firstLabel(name: string): string {
  return name.split(".")[0] ?? name;
}
