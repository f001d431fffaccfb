import { SystemClock } from "#agent/lib/clock/system-clock.ts";
import { loadIdentity } from "#agent/cluster/mesh/peer-key.ts";
import { Mesh } from "#agent/cluster/mesh/mesh-transport.ts";
import type { PeerAddresses } from "#agent/ports/mesh-transport.ts";
import { SOFTWARE_VERSION } from "#shared/lib/version-constants.ts";
import { RecordingLog } from "#test/support/fakes/recording-log.ts";
import { CLUSTER } from "./harness.ts";

// Runs one mesh in a child process that tests can kill. Sends its address and receives the member list over IPC.
// Usage: node peer-process.ts DIR ADDRESS PORT
const [, , dir = "", address = "", port] = process.argv;
const identity = await loadIdentity(dir);
const mesh = new Mesh(
  { log: new RecordingLog(), clock: new SystemClock(), identity },
  { listen: [{ address, port: Number(port) }], software: SOFTWARE_VERSION },
);
mesh.onRequest("never", () => new Promise(() => undefined));
await mesh.start();
mesh.setCluster(CLUSTER);
process.on("message", (members) => mesh.replicas(members as PeerAddresses[]));
process.send?.({ peer: mesh.self, meshAddrs: mesh.listenAddrs() });
