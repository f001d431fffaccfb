import type { Clock } from "#agent/ports/clock.ts";

/** Silence after which a host with a duplicated key counts as gone; exceeds every version's redial interval. */
const EXPIRY_MS = 35_000;

/** One of several live hosts that share a peer key. */
export interface KeyHolder {
  /** Random id of the host's current agent run. */
  readonly boot: string;
  /** The host's advertised listen addresses. */
  readonly meshAddrs: readonly string[];
  /** The address at the other end of the connection: `/ip4/10.0.0.1/tcp/40000`. */
  readonly remoteAddr: string;
}

interface Deps {
  readonly clock: Clock;
  /** Returns whether a host with the duplicated key responds at one of the addresses. */
  readonly isAt: (addresses: readonly string[]) => Promise<boolean>;
}

/**
 * Tracks live hosts that share one peer key. The original cannot be identified, so all are refused until only one
 * remains. Whenever one connects, the others are probed at their advertised addresses.
 */
export class DuplicateIdentities {
  readonly #deps: Deps;
  readonly #known = new Map<string, KeyHolder & { readonly heardMs: number }>();

  constructor(deps: Deps) {
    this.#deps = deps;
  }

  /** Whether several hosts shared this peer key at the last connection attempt. */
  get areKnown(): boolean {
    return this.#known.size > 0;
  }

  add(holder: KeyHolder): void {
    const { boot, meshAddrs, remoteAddr } = holder;
    this.#known.set(boot, { boot, meshAddrs, remoteAddr, heardMs: this.#deps.clock.monotonicMs() });
  }

  /** Returns whether a host besides the connecting one still uses the peer key. Drops hosts that are gone. */
  async hasOther(caller: KeyHolder): Promise<boolean> {
    for (const holder of this.#known.values()) {
      if (holder.boot !== caller.boot && !(await this.#isAlive(holder, caller)))
        this.#known.delete(holder.boot);
    }
    const others = [...this.#known.keys()].filter((boot) => boot !== caller.boot);
    if (others.length > 0) this.add(caller);
    else this.#known.clear();
    return others.length > 0;
  }

  async #isAlive(holder: KeyHolder & { readonly heardMs: number }, caller: KeyHolder): Promise<boolean> {
    if (this.#deps.clock.monotonicMs() - holder.heardMs >= EXPIRY_MS) return false;
    const elsewhere = holder.meshAddrs.filter((address) => !caller.meshAddrs.includes(address));
    if (elsewhere.length > 0) return this.#deps.isAt(elsewhere);
    // Identical addresses from the same host mean that the agent merely restarted.
    return hostOf(holder) !== hostOf(caller);
  }
}

function hostOf({ remoteAddr }: KeyHolder): string | undefined {
  return remoteAddr.split("/")[2];
}
