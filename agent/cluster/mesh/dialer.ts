import type { Connection } from "@libp2p/interface";
import type { Multiaddr } from "@multiformats/multiaddr";
import type { MemberId } from "#shared/lib/ids.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { dialMultiaddr } from "./multiaddrs.ts";
import type { MeshNode } from "./libp2p-node.ts";

/** Addresses of one peer that a single dial tries. */
const DIAL_ADDRESSES_MAX = 16;
const CONNECT_TIMEOUT_MS = 3000;
/** Total timeout for dialing all of a peer's addresses, including time in libp2p's queue. */
const DIAL_MS_MAX = 30_000;

/** Opens outbound connections, trying a peer's addresses in order. */
export class Dialer {
  readonly #node: () => MeshNode | null;
  /** Outbound connections already claimed by a dial. */
  readonly #dialled = new WeakSet<Connection>();

  constructor(node: () => MeshNode | null) {
    this.#node = node;
  }

  /** Dials the peer and returns a dedicated connection, never a shared one. */
  async dial(
    peer: MemberId,
    addresses: readonly string[],
    signal: AbortSignal,
    onConnected?: () => void,
  ): Promise<Connection> {
    const node = this.#node();
    const targets = addresses
      .map((address) => dialMultiaddr(address, peer))
      .filter((target) => target !== null)
      .slice(0, DIAL_ADDRESSES_MAX);
    if (node === null || targets.length === 0) throw new AppError("peer_unreachable", { peer });
    const deadline = AbortSignal.any([signal, AbortSignal.timeout(DIAL_MS_MAX)]);
    let failure: unknown;
    for (const target of targets) {
      try {
        return await this.#dialOne(node, target, deadline, onConnected);
      } catch (error) {
        failure = error;
        if (deadline.aborted) break;
      }
    }
    throw failure;
  }

  /** Dials one address with a short connect timeout, so that a dead address does not delay the next. */
  async #dialOne(
    node: MeshNode,
    target: Multiaddr,
    deadline: AbortSignal,
    onConnected?: () => void,
  ): Promise<Connection> {
    for (;;) {
      const timeout = new AbortController();
      const giveUp = (): void => timeout.abort(new Error("no host responds at that address"));
      const timer = setTimeout(giveUp, CONNECT_TIMEOUT_MS).unref();
      try {
        const connection = await node.dial(target, {
          force: true,
          signal: AbortSignal.any([deadline, timeout.signal]),
          onProgress: ({ type }) => {
            if (type !== "upgrader:encrypt-outbound-connection") return;
            clearTimeout(timer);
            onConnected?.();
          },
        });
        // libp2p shares a connection among concurrent dials, and the first to finish would close it for all.
        if (this.#dialled.has(connection)) continue;
        this.#dialled.add(connection);
        return connection;
      } finally {
        clearTimeout(timer);
      }
    }
  }
}
