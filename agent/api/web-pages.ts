import type { IncomingHttpHeaders } from "node:http";
import { isIP } from "node:net";

// What browsers tell of the page that makes a request. No page can write these headers itself.

/** Whether the request comes from a page of another site, which gets along what the user once typed here. */
export function isForeignPage({ "sec-fetch-site": site, origin, host = "" }: IncomingHttpHeaders): boolean {
  // W3C, Fetch Metadata Request Headers: sent over HTTPS, and to this host itself.
  if (site !== undefined) return site !== "same-origin" && site !== "none";
  // RFC 6454, section 7: sent with every change, over plain HTTP, too.
  if (origin === undefined) return false;
  if (!URL.canParse(origin)) return true;
  const page = new URL(origin);
  // Both without the port that goes without saying.
  const asked = `${page.protocol}//${host}`;
  return page.host === "" || !URL.canParse(asked) || new URL(asked).host !== page.host;
}

/** Whether a browser is to show the answer as a page. `text/html` alone does not tell: Java's client asks for that by default. */
export function wantsPage({ "sec-fetch-dest": place, accept = "" }: IncomingHttpHeaders): boolean {
  return place === undefined ? accept.startsWith("text/html,application/xhtml+xml") : place === "document";
}

/** Whether a browser has made the request; it says so with every change. */
export function isBrowser(headers: IncomingHttpHeaders): boolean {
  return headers.origin !== undefined || headers["sec-fetch-site"] !== undefined;
}

/**
 * Whether a request is for a name that is none of this host's. Whoever owns a name can let it lead here ("DNS rebinding"): to the browser
 * his page is then one of this host's own. An address cannot be made to lead elsewhere. Scripts may use this host's name with any domain.
 */
export function isForeignHost(headers: IncomingHttpHeaders, ownNames: readonly string[]): boolean {
  const { host } = headers;
  if (host === undefined) return false;
  if (!URL.canParse(`http://${host}`)) return true;
  const name = plain(new URL(`http://${host}`).hostname);
  if (isIP(name) !== 0 || name === "localhost" || name.endsWith(".localhost")) return false;
  const own = ownNames.map(plain);
  if (own.includes(name)) return false;
  return isBrowser(headers) || !own.some((one) => firstLabel(one) === firstLabel(name));
}

/** Without brackets, the dot at the end, and capitals. */
function plain(name: string): string {
  return name.toLowerCase().replace(/^\[|\]$|\.$/g, "");
}

function firstLabel(name: string): string {
  return name.split(".")[0] ?? name;
}
