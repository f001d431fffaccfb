import { lookup } from "node:dns";
import { isIP, type LookupFunction } from "node:net";

export class BlockedAddressError extends Error {}

/**
 * Returns a DNS `lookup` function that restricts a request to allowed addresses. The checked address is the one
 * connected to, which prevents DNS rebinding. Throws `BlockedAddressError` for a blocked IP literal; for a hostname,
 * the request fails with it.
 */
export function guardedLookup(url: URL, isAllowed: (address: string) => boolean): LookupFunction {
  const host = url.hostname.replaceAll(/^\[|\]$/g, "");
  if (isIP(host) !== 0 && !isAllowed(host)) throw new BlockedAddressError();
  return (name, options, done) => {
    lookup(name, { ...options, all: true }, (error, found) => {
      const allowed = error === null ? found.filter(({ address }) => isAllowed(address)) : [];
      const [first] = allowed;
      if (first === undefined) done(error ?? new BlockedAddressError(), "");
      else if (options.all === true) done(null, allowed);
      else done(null, first.address, first.family);
    });
  };
}
