import { SystemClock } from "#agent/lib/clock/system-clock.ts";
import { InstanceManager } from "#agent/instances/instance-manager.ts";
import { LeaseManager } from "#agent/host/supervision/lease-manager.ts";
import { uptimeMs } from "#agent/host/supervision/uptime.ts";
import { LocalRegistry } from "#test/support/fakes/in-memory-registry.ts";
import { FakeStreams } from "#test/support/fakes/fake-streams.ts";
import { makeInstanceSpec } from "#test/support/instances/instance-builders.ts";
import { RecordingLog } from "#test/support/fakes/recording-log.ts";
import { makeCluster, makeMember } from "#test/support/registry-log.ts";
import { NO_CIPHER } from "#shared/model/workload-values.ts";
import { FakeMembership } from "#test/support/fakes/fake-membership.ts";

// Runs only the agent's instance management, in a process that a test can suspend: `node hanging-agent.ts DIR`. It runs
// one instance that could fail over to another host.

const SELF = "12D3KooWLocal";
const [, , root = ""] = process.argv;

const registry = new LocalRegistry();
const by = { by: "agent" };
await registry.submit(makeCluster(makeMember(1, { peer: SELF })), by);
const transport = {
  self: SELF,
  streams: new FakeStreams(),
  request: () => Promise.reject(new Error("alone")),
  onRequest: () => undefined,
};
const leaseManager = new LeaseManager({ registry, uptimeMs });
const instances = await InstanceManager.open(
  {
    registry,
    membership: new FakeMembership(SELF),
    leaseManager,
    clock: new SystemClock(),
    log: new RecordingLog(),
    transport,
    cipher: NO_CIPHER,
  },
  {
    dataDir: root,
    imageSettings: [{ name: "web", kind: "process", command: ["sleep", "1000"], user: null }],
    directory: `${root}/disks`,
    exports: `${root}/exports`,
    backups: { place: `${root}/backups`, keepMs: 1 },
    shared: null,
    secretPath: null,
  },
);
await instances.start();
await registry.submit({ type: "instance.create", ...makeInstanceSpec(1), nics: [], host: SELF }, by);
setInterval(() => undefined, 60_000);
