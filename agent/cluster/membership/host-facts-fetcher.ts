import type { Log } from "#agent/ports/log.ts";
import type { Transport, Wire } from "#agent/ports/mesh-transport.ts";
import { AppError } from "#shared/errors/app-error.ts";
import type { MemberId } from "#shared/lib/ids.ts";

import { isNewer } from "./host-facts-versions.ts";
import { type Version, PULL_FACTS } from "./message-schemas.ts";

const PULL_TIMEOUT_MS = 5000;

interface ReportStore {
  needs(host: MemberId, version: Version): boolean;
  /** Stores the valid, newer host reports from a peer's response and returns their hosts. */
  accept(from: MemberId, response: Wire): ReadonlySet<MemberId>;
}

/** Fetches advertised host reports, with one request per peer at a time and no report from two peers at once. */
export class FactsFetcher {
  readonly #deps: { readonly transport: Transport; readonly log: Log; readonly store: ReportStore };
  /** Host report versions advertised by each peer. A peer has an entry while it is being fetched from. */
  readonly #offers = new Map<MemberId, Map<MemberId, Version>>();
  /** Host reports being fetched, so that none is requested from two peers. */
  readonly #inFlight = new Map<MemberId, Version>();

  constructor(deps: { readonly transport: Transport; readonly log: Log; readonly store: ReportStore }) {
    this.#deps = deps;
  }

  onOffer(from: MemberId, versions: Readonly<Record<MemberId, Version>>): void {
    const offers = this.#offers.get(from);
    if (offers !== undefined) {
      for (const [host, version] of Object.entries(versions)) offers.set(host, version);
      return;
    }
    this.#offers.set(from, new Map(Object.entries(versions)));
    void this.#pullAll(from).finally(() => this.#offers.delete(from));
  }

  /** Fetches all missing host reports that a peer advertises, even meanwhile. Stops if it returns none. */
  async #pullAll(from: MemberId): Promise<void> {
    for (;;) {
      const missing = [...(this.#offers.get(from) ?? [])].filter(([host, version]) =>
        this.#lacks(host, version),
      );
      if (missing.length === 0) return;
      for (const [host, version] of missing) this.#inFlight.set(host, version);
      const hosts = missing.map(([host]) => host);
      const got = await this.#pull(from, hosts);
      for (const host of hosts) this.#inFlight.delete(host);
      if (got === 0) return;
    }
  }

  /** Fetches host reports and returns how many of the requested ones arrived. */
  async #pull(from: MemberId, missing: readonly MemberId[]): Promise<number> {
    const { transport, log, store } = this.#deps;
    try {
      const options = { timeoutMs: PULL_TIMEOUT_MS };
      const response = await PULL_FACTS.send(transport, from, { peers: missing }, options);
      const got = store.accept(from, response);
      return missing.filter((host) => got.has(host)).length;
    } catch (error) {
      if (!(error instanceof AppError)) throw error;
      log.debug({ from, err: error }, "failed to pull host facts");
      return 0;
    }
  }

  #lacks(host: MemberId, version: Version): boolean {
    const inFlight = this.#inFlight.get(host);
    return this.#deps.store.needs(host, version) && (inFlight === undefined || isNewer(version, inFlight));
  }
}
