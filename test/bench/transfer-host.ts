import { createHash } from "node:crypto";
import { once } from "node:events";
import { createReadStream, createWriteStream } from "node:fs";
import type { AddressInfo } from "node:net";
import { join } from "node:path";
import { pipeline } from "node:stream/promises";
import { connect, createServer } from "node:tls";

import { DATABASE_BACKUPS } from "#agent/databases/backups/peer-transfer.ts";
import { ImageStore } from "#agent/instances/images/image-store.ts";
import { ImageTransfer } from "#agent/instances/images/image-transfer.ts";
import { pack } from "#agent/instances/storage/archives/tar-writer.ts";
import { DiskTransfers } from "#agent/instances/transfer/disk-transfers.ts";
import { DirectoryStore } from "#agent/lib/backup-store/directory-store.ts";
import { fetchBackup } from "#agent/lib/backup-store/download.ts";
import { MeshBackups } from "#agent/lib/backup-store/mesh-backups.ts";
import { SystemClock } from "#agent/lib/clock/system-clock.ts";
import type { Registry } from "#agent/ports/registry.ts";
import { limitHeapGrowth } from "#agent/wiring/heap-tuning.ts";
import type { StoredBackup } from "#shared/model/stored-backups.ts";
import { CLUSTER, MeshHarness, until } from "#test/integration/mesh/harness.ts";
import { issueTestCertificate } from "#test/support/certificates.ts";

// One host of transfer-rate.ts: the agent's mesh and transfer code, and a plain TLS server.
// Usage: node transfer-host.ts DIRECTORY CHECKSUM BYTES

export interface HostAddress {
  readonly peer: string;
  readonly meshPort: number;
  readonly tlsPort: number;
  readonly certificate: string;
}
export type Copy = keyof typeof COPIES;

const [, , directory = "", checksum = "", size] = process.argv;
const bytes = Number(size);
const { signal } = new AbortController();
const clock = new SystemClock();
const { mesh: transport } = await new MeshHarness().add();
const { certificate, key } = await issueTestCertificate({ name: "bench" });
const server = createServer({ cert: certificate, key }, (socket) => {
  void pipeline(createReadStream(join(directory, checksum), { highWaterMark: 2 ** 20 }), socket);
});
await once(server.listen(0, "127.0.0.1"), "listening");
const meshPort = Number(transport.listenAddrs()[0]?.split("/")[4]);
const tlsPort = (server.address() as AddressInfo).port;
process.send?.({ peer: transport.self, meshPort, tlsPort, certificate } satisfies HostAddress);
const [other] = (await once(process, "message")) as [HostAddress];

const store = new ImageStore({ clock }, directory);
const images = new ImageTransfer({ transport, store });
const backups = new MeshBackups(DATABASE_BACKUPS, { transport });
const source = new DirectoryStore(DATABASE_BACKUPS, { directory, dataDir: directory });
backups.serve({ source, list: async () => [], listsForPeers: () => true });
const instances = new Map([["data", { host: other.peer, source: transport.self }]]);
const disks = new DiskTransfers({
  registry: { state: { instances } } as unknown as Registry,
  transport,
  clock,
  pack: async (uuid) => pack(join(directory, uuid)),
  packRetained: async (id) => pack(join(directory, id)),
  directoryOf: () => directory,
  exportOf: () => directory,
  hold: async () => new DisposableStack(),
  ownerOf: async () => null,
});

async function copyOverTls(onData?: (chunk: Buffer) => void): Promise<void> {
  const trust = { ca: other.certificate, checkServerIdentity: () => undefined };
  const socket = connect({ host: "127.0.0.1", port: other.tlsPort, ...trust });
  if (onData) socket.on("data", onData);
  await pipeline(socket, createWriteStream(join(directory, "copy"), { highWaterMark: 2 ** 22, flush: true }));
}

const COPIES = {
  "plain TLS copy": () => copyOverTls(),
  "plain TLS copy with SHA-256": () => {
    const hash = createHash("sha256");
    return copyOverTls((chunk) => hash.update(chunk));
  },
  image: async () => {
    const file = await images.open(other.peer, { checksum, offset: 0 }, signal);
    if (!(await store.writeAll(checksum, { size: bytes, offset: 0 }, file.content)))
      throw new Error("the image is incomplete");
  },
  backup: () => {
    const backup = { id: "data", files: [{ name: "disk-0", bytes, sha256: checksum }] } as StoredBackup;
    return fetchBackup(backups.sourceAt(other.peer), backup, directory, signal);
  },
  "disk move": () => {
    const disk = { uuid: "0", name: null, size: Math.ceil(bytes / 2 ** 20) };
    return disks.download({ kind: "move", of: "data" }, other.peer, {
      into: directory,
      disks: [disk],
      signal,
    });
  },
};

limitHeapGrowth();
transport.setCluster(CLUSTER);
transport.replicas([{ peer: other.peer, meshAddrs: [`/ip4/127.0.0.1/tcp/${other.meshPort}`] }]);
await until(() => transport.connected().length > 0);
process.on("message", (copy: Copy) => void COPIES[copy]().then(() => process.send?.("done")));
process.on("disconnect", () => process.exit());
process.send?.("connected");
