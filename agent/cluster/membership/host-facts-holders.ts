import type { MemberId } from "#shared/lib/ids.ts";

import { isNewer } from "./host-facts-versions.ts";
import type { Version } from "./message-schemas.ts";

/** Tracks which peers have advertised the newest version of each host report, to avoid gossiping it to them. */
export class FactHolders {
  readonly #held = new Map<MemberId, { readonly version: Version; readonly peers: Set<MemberId> }>();

  record(peer: MemberId, host: MemberId, version: Version): void {
    const held = this.#held.get(host);
    if (held === undefined || isNewer(version, held.version))
      this.#held.set(host, { version, peers: new Set([peer]) });
    else if (!isNewer(held.version, version)) held.peers.add(peer);
  }

  /** Returns whether the peer has this version of the host's report or a newer one. */
  has(peer: MemberId, host: MemberId, version: Version): boolean {
    const held = this.#held.get(host);
    return held !== undefined && !isNewer(version, held.version) && held.peers.has(peer);
  }

  forget(host: MemberId): void {
    this.#held.delete(host);
  }
}
