import type { Connection } from "@libp2p/interface";
import { type Multiaddr, multiaddr } from "@multiformats/multiaddr";
import type { Log } from "#agent/ports/log.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import type { DiscoveryMethod } from "./peer-discovery.ts";
import { lookup } from "node:dns/promises";

const ADDRESSES_PER_SEED_MAX = 4;
const DIAL_TIMEOUT_MS = 5000;

/** Host name or IP address, and port, at which a member may be found. */
export interface Seed {
  readonly host: string;
  readonly port: number;
}

interface Deps {
  readonly log: Log;
  /** Connects to the address, accepting any peer id. */
  readonly dial: (address: Multiaddr, signal: AbortSignal) => Promise<Connection>;
  /** Called with the peer that authenticated at an address. */
  readonly onFound: (peer: MemberId, address: string) => void;
}

/**
 * Identifies the peers at operator-configured seed addresses. Names are resolved on every attempt, so dynamic DNS
 * works. The connection is closed as soon as the handshake has authenticated the peer id.
 */
export class SeedDiscovery implements DiscoveryMethod {
  readonly #deps: Deps;
  readonly #seeds: readonly Seed[];

  constructor(deps: Deps, options: { readonly seeds: readonly Seed[] }) {
    this.#deps = deps;
    this.#seeds = options.seeds;
  }

  /** Tries the seeds sequentially, because DNS lookups share a small thread pool with disk I/O. */
  async discover(): Promise<void> {
    for (const seed of this.#seeds) {
      for (const address of await this.#resolve(seed)) await this.#identify(address);
    }
  }

  suspend(): void {
    // Nothing stays open between discovery attempts.
  }

  async #resolve({ host, port }: Seed): Promise<readonly string[]> {
    try {
      const found = await lookup(host, { all: true });
      return found
        .slice(0, ADDRESSES_PER_SEED_MAX)
        .map(({ address, family }) => `/ip${family === 6 ? 6 : 4}/${address}/tcp/${port}`);
    } catch (error) {
      this.#deps.log.debug({ host, err: error }, "failed to resolve a mesh seed");
      return [];
    }
  }

  async #identify(address: string): Promise<void> {
    try {
      const connection = await this.#deps.dial(multiaddr(address), AbortSignal.timeout(DIAL_TIMEOUT_MS));
      const peer = connection.remotePeer.toString();
      connection.abort(new Error("identity probe finished"));
      this.#deps.onFound(peer, address);
    } catch (error) {
      this.#deps.log.debug({ address, err: error }, "mesh seed is unreachable");
    }
  }
}
