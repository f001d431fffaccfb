import type { SocketAddress } from "#agent/ports/listen-address.ts";
import type { Log } from "#agent/ports/log.ts";
import { lazyValidator } from "#shared/lib/lazy-validator.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { tryParseJson } from "#shared/lib/json.ts";
import type { DiscoveryMethod } from "./peer-discovery.ts";
import { createSocket, type RemoteInfo, type Socket } from "node:dgram";
import { once } from "node:events";
import { Type } from "typebox";

/** Administratively scoped multicast group (RFC 2365, section 6.1), which routers do not forward. */
const GROUP = "239.255.94.44";
/** UDP port for discovery. It equals the default mesh port, regardless of the port actually configured. */
const PORT = 9444;
/** A TTL of 1 confines announcements to the local network segment. */
const MULTICAST_TTL = 1;
const BYTES_MAX = 512;

const announcementChecker = lazyValidator(
  Type.Object({
    muster: Type.Literal(1),
    peer: Type.String({ minLength: 1, maxLength: 128 }),
    /** The sender's mesh port, at the datagram's source address. */
    port: Type.Integer({ minimum: 1, maximum: 65_535 }),
  }),
);

interface Deps {
  readonly log: Log;
  readonly self: MemberId;
  /** Returns the current non-loopback listen addresses. */
  readonly endpoints: () => readonly SocketAddress[];
  /** Called with a peer's announced address, which is unauthenticated. */
  readonly onAnnouncement: (peer: MemberId, address: string) => void;
}

/**
 * Announces this agent by multicast on the local network and listens for others. Peer ids and addresses are public (the
 * API gives them to joiners), and an announcement only adds an address to dial; the handshake authenticates the peer.
 * Without multicast it simply finds no peers.
 */
export class MulticastDiscovery implements DiscoveryMethod {
  readonly #deps: Deps;
  #receiver: Socket | null = null;
  /** Addresses of the interfaces that have joined the multicast group. */
  readonly #joined = new Set<string>();

  constructor(deps: Deps) {
    this.#deps = deps;
  }

  async discover(): Promise<void> {
    const endpoints = this.#deps.endpoints();
    if (endpoints.length === 0) return;
    await this.#listen(endpoints);
    for (const endpoint of endpoints) await this.#announce(endpoint);
  }

  suspend(): void {
    this.#receiver?.close();
    this.#receiver = null;
    this.#joined.clear();
  }

  async #listen(endpoints: readonly SocketAddress[]): Promise<void> {
    const receiver = this.#receiver ?? (await this.#open());
    for (const { address } of endpoints) {
      if (this.#joined.has(address)) continue;
      this.#joined.add(address);
      try {
        receiver.addMembership(GROUP, address);
      } catch (error) {
        this.#deps.log.debug({ address, err: error }, "no multicast on this interface");
      }
    }
  }

  async #open(): Promise<Socket> {
    // `reuseAddr` lets several agents on one host listen. Binding to the group address excludes unicast datagrams.
    const receiver = createSocket({ type: "udp4", reuseAddr: true });
    receiver.on("message", (bytes, from) => this.#onDatagram(bytes, from));
    receiver.bind({ address: GROUP, port: PORT });
    try {
      await once(receiver, "listening");
    } catch (error) {
      receiver.close();
      throw error;
    }
    receiver.on("error", (error) => this.#deps.log.debug({ err: error }, "multicast socket error"));
    receiver.unref();
    this.#receiver = receiver;
    return receiver;
  }

  async #announce({ address, port }: SocketAddress): Promise<void> {
    const sender = createSocket("udp4");
    try {
      sender.bind({ address, port: 0 });
      await once(sender, "listening");
      sender.setMulticastInterface(address);
      sender.setMulticastTTL(MULTICAST_TTL);
      const bytes = Buffer.from(JSON.stringify({ muster: 1, peer: this.#deps.self, port }));
      await new Promise<void>((resolve, reject) => {
        sender.send(bytes, PORT, GROUP, (error) => (error === null ? resolve() : reject(error)));
      });
    } catch (error) {
      this.#deps.log.debug({ address, err: error }, "failed to send a multicast announcement");
    } finally {
      sender.close();
    }
  }

  #onDatagram(bytes: Buffer, from: RemoteInfo): void {
    if (bytes.length > BYTES_MAX) return;
    const announcement = tryParseJson(bytes.toString("utf8"));
    if (!announcementChecker.Check(announcement) || announcement.peer === this.#deps.self) return;
    this.#deps.onAnnouncement(announcement.peer, `/ip4/${from.address}/tcp/${announcement.port}`);
  }
}
