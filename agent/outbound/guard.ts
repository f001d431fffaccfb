import { lookup } from "node:dns";
import { isIP, type LookupFunction } from "node:net";

/** The address is not one that this agent may call. */
export class ClosedAddress extends Error {}

/**
 * The `lookup` option of a request that may reach open addresses only. The address that was checked is the one that is called, whatever the
 * name resolves to a moment later. Throws ClosedAddress for a literal address; for a name, the request fails with it.
 */
export function guardedLookup(url: URL, isOpen: (address: string) => boolean): LookupFunction {
  const host = url.hostname.replaceAll(/^\[|\]$/g, "");
  if (isIP(host) !== 0 && !isOpen(host)) throw new ClosedAddress();
  return (name, options, done) => {
    lookup(name, { ...options, all: true }, (error, found) => {
      const open = error === null ? found.filter(({ address }) => isOpen(address)) : [];
      const [first] = open;
      if (first === undefined) done(error ?? new ClosedAddress(), "");
      else if (options.all === true) done(null, open);
      else done(null, first.address, first.family);
    });
  };
}
