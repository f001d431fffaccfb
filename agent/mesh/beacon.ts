import type { Log } from "#agent/ports/log.ts";
import { checkerOf } from "#shared/lib/checker.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import type { Search } from "./finder.ts";
import { createSocket, type RemoteInfo, type Socket } from "node:dgram";
import { once } from "node:events";
import { Type } from "typebox";

/** Administratively scoped multicast group (RFC 2365, section 6.1), which routers do not forward. */
const GROUP = "239.255.94.44";
/** UDP port for discovery. It equals the default mesh port, regardless of the port actually configured. */
const PORT = 9444;
/** A TTL of 1 confines announcements to the local network segment. */
const HOPS = 1;
const BYTES_MAX = 512;

const telling = checkerOf(
  Type.Object({
    muster: Type.Literal(1),
    peer: Type.String({ minLength: 1, maxLength: 128 }),
    /** The sender's mesh port, at the datagram's source address. */
    port: Type.Integer({ minimum: 1, maximum: 65_535 }),
  }),
);

/** An IPv4 address at which this agent's mesh listens. */
export interface Place {
  readonly address: string;
  readonly port: number;
}

interface Deps {
  readonly log: Log;
  readonly self: MemberId;
  /** Returns the current non-loopback listen addresses. */
  readonly places: () => readonly Place[];
  /** Called with a peer's announced address, which is unauthenticated. */
  readonly heard: (peer: MemberId, address: string) => void;
}

/**
 * Announces this agent by multicast on the local network and listens for others. Peer ids and addresses are public (the
 * API gives them to joiners), and an announcement only adds an address to dial; the handshake authenticates the peer.
 * Without multicast it simply finds no peers.
 */
export class Beacon implements Search {
  readonly #deps: Deps;
  #ear: Socket | null = null;
  /** Addresses of the interfaces that have joined the multicast group. */
  readonly #joined = new Set<string>();

  constructor(deps: Deps) {
    this.#deps = deps;
  }

  async look(): Promise<void> {
    const places = this.#deps.places();
    if (places.length === 0) return;
    await this.#listen(places);
    for (const place of places) await this.#tell(place);
  }

  rest(): void {
    this.#ear?.close();
    this.#ear = null;
    this.#joined.clear();
  }

  async #listen(places: readonly Place[]): Promise<void> {
    const ear = this.#ear ?? (await this.#open());
    for (const { address } of places) {
      if (this.#joined.has(address)) continue;
      this.#joined.add(address);
      try {
        ear.addMembership(GROUP, address);
      } catch (error) {
        this.#deps.log.debug({ address, err: error }, "no multicast on this interface");
      }
    }
  }

  async #open(): Promise<Socket> {
    // `reuseAddr` lets several agents on one host listen. Binding to the group address excludes unicast datagrams.
    const ear = createSocket({ type: "udp4", reuseAddr: true });
    ear.on("message", (bytes, from) => this.#hear(bytes, from));
    ear.bind({ address: GROUP, port: PORT });
    try {
      await once(ear, "listening");
    } catch (error) {
      ear.close();
      throw error;
    }
    ear.on("error", (error) => this.#deps.log.debug({ err: error }, "multicast socket error"));
    ear.unref();
    this.#ear = ear;
    return ear;
  }

  async #tell({ address, port }: Place): Promise<void> {
    const mouth = createSocket("udp4");
    try {
      mouth.bind({ address, port: 0 });
      await once(mouth, "listening");
      mouth.setMulticastInterface(address);
      mouth.setMulticastTTL(HOPS);
      const bytes = Buffer.from(JSON.stringify({ muster: 1, peer: this.#deps.self, port }));
      await new Promise<void>((resolve, reject) => {
        mouth.send(bytes, PORT, GROUP, (error) => (error === null ? resolve() : reject(error)));
      });
    } catch (error) {
      this.#deps.log.debug({ address, err: error }, "failed to send a multicast announcement");
    } finally {
      mouth.close();
    }
  }

  #hear(bytes: Buffer, from: RemoteInfo): void {
    if (bytes.length > BYTES_MAX) return;
    let said: unknown;
    try {
      said = JSON.parse(bytes.toString("utf8"));
    } catch {
      return;
    }
    if (!telling.Check(said) || said.peer === this.#deps.self) return;
    this.#deps.heard(said.peer, `/ip4/${from.address}/tcp/${said.port}`);
  }
}
