import { generateKeyPair } from "@libp2p/crypto/keys";
import { peerIdFromPrivateKey } from "@libp2p/peer-id";
import { readFile } from "node:fs/promises";
import { setTimeout as sleep } from "node:timers/promises";

import { SystemClock } from "#agent/lib/clock/system-clock.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { MeshIdentity } from "#agent/cluster/mesh/peer-key.ts";
import { Mesh } from "#agent/cluster/mesh/mesh-transport.ts";
import type { SocketAddress } from "#agent/ports/listen-address.ts";
import type { PeerAddresses, PeerEvent } from "#agent/ports/mesh-transport.ts";
import { SOFTWARE_VERSION } from "#shared/lib/version-constants.ts";
import { RecordingLog } from "#test/support/fakes/recording-log.ts";

export const CLUSTER = { clusterId: "test-cluster", incarnation: 1 } as const;

/** System clock whose sleeps are 100 times shorter than requested. */
export class ShortSleepClock extends SystemClock {
  override sleep(ms: number, signal?: AbortSignal): Promise<void> {
    return super.sleep(ms / 100, signal);
  }
}

export async function newIdentity(): Promise<MeshIdentity> {
  const privateKey = await generateKeyPair("Ed25519");
  return { peerId: peerIdFromPrivateKey(privateKey).toString(), privateKey };
}

/** Returns two identities sorted by peer id. The smaller id arbitrates between duplicate connections. */
export async function orderedIdentities(): Promise<readonly [MeshIdentity, MeshIdentity]> {
  const [one, two] = [await newIdentity(), await newIdentity()];
  return one.peerId < two.peerId ? [one, two] : [two, one];
}

/** A mesh on loopback with its recorded log and peer events. */
export interface Node {
  readonly mesh: Mesh;
  readonly log: RecordingLog;
  readonly events: PeerEvent[];
}

/** Runs real meshes on 127.0.0.x in this process and closes them on disposal. */
export class MeshHarness implements AsyncDisposable {
  readonly nodes: Node[] = [];

  async add(
    options: {
      readonly identity?: MeshIdentity | undefined;
      readonly listen?: SocketAddress | readonly SocketAddress[];
      readonly clock?: Clock;
      readonly seeds?: readonly { readonly host: string; readonly port: number }[];
      readonly handshakesMax?: number;
      readonly software?: string;
    } = {},
  ): Promise<Node> {
    const log = new RecordingLog();
    const mesh = new Mesh(
      { log, clock: options.clock ?? new SystemClock(), identity: options.identity ?? (await newIdentity()) },
      {
        listen: [options.listen ?? { address: `127.0.0.${this.nodes.length + 1}`, port: 0 }].flat(),
        seeds: options.seeds ?? [],
        ...(options.handshakesMax !== undefined && { handshakesMax: options.handshakesMax }),
        software: options.software ?? SOFTWARE_VERSION,
      },
    );
    const node: Node = { mesh, log, events: [] };
    mesh.onPeer((event) => node.events.push(event));
    await mesh.start();
    this.nodes.push(node);
    return node;
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await Promise.all(this.nodes.map(({ mesh }) => mesh.close()));
  }
}

export function addressOf(mesh: Mesh): PeerAddresses {
  return { peer: mesh.self, meshAddrs: mesh.listenAddrs() };
}

/** Adds all nodes to one cluster in a single tick, so that they dial each other simultaneously. */
export function joinIntoCluster(nodes: readonly Node[]): void {
  const members = nodes.map(({ mesh }) => addressOf(mesh));
  for (const { mesh } of nodes) mesh.setCluster(CLUSTER);
  for (const { mesh } of nodes) mesh.replicas(members);
}

/** Polls a condition that has no event to await. Only the test timeout limits the wait. */
export async function until(holds: () => boolean | Promise<boolean>): Promise<void> {
  while (!(await holds())) await sleep(5);
}

export async function untilMeshed(nodes: readonly Node[]): Promise<void> {
  await until(() => nodes.every(({ mesh }) => mesh.connected().length === nodes.length - 1));
}

/** Counts the established TCP connections that these meshes accepted, according to the kernel. */
export async function acceptedConnections(nodes: readonly Node[]): Promise<number> {
  const ports = new Set(
    nodes.flatMap(({ mesh }) => mesh.listenAddrs().map((address) => Number(address.split("/")[4]))),
  );
  const lines = (await readFile("/proc/net/tcp", "utf8")).split("\n").slice(1);
  const ESTABLISHED = "01";
  return lines.filter((line) => {
    const [, local = "", , state] = line.trim().split(/\s+/);
    return state === ESTABLISHED && ports.has(Number.parseInt(local.split(":")[1] ?? "", 16));
  }).length;
}
