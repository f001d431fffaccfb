import { beforeEach, describe, expect, test } from "vitest";

import { volumeMetrics } from "#agent/telemetry/metrics/volume-metrics.ts";
import { issuesOf } from "#shared/issues/evaluate-rules.ts";
import { awaitingReplicas, outdatedWorkloadsOf } from "#shared/issues/outdated-workloads.ts";
import { rebootObstacles } from "#shared/issues/reboot-obstacles.ts";
import type { ObservedHost } from "#shared/issues/rule-types.ts";
import { epochMs } from "#shared/lib/time.ts";
import { describeDefaults } from "#shared/model/start-defaults.ts";
import type { VolumeReport } from "#shared/model/volume-reports.ts";
import { ownVolumesOf } from "#shared/registry/queries/volumes.ts";
import { makeHostView, withHosts } from "#test/support/instances/instance-builders.ts";
import { addUser, addVolume, makeVolume, type ReplicaSpec } from "#test/support/instances/volume-records.ts";
import type { RegistryLog } from "#test/support/registry-log.ts";

// Host 1 owns the volumes, and host 2 keeps their replicas.

const PEERS = ["peer-1", "peer-2", "peer-3"] as const;
const [A, B, C] = PEERS;
const [SYNCED, BEHIND, NEW] = [
  [B, "mirrored"],
  [B, "behind"],
  [B, "new"],
] as const;
const NO_PROGRAMS = { whyNoReplicas: "cannot replicate volumes" };

interface Host {
  readonly isDown?: boolean;
  readonly memory?: number;
  readonly whyNoReplicas?: string;
  readonly report?: Partial<VolumeReport>;
}
type Hosts = Readonly<Record<string, Host>>;

let log: RegistryLog;
beforeEach(() => {
  log = withHosts(3);
});

function viewOf(hosts: Hosts) {
  const view = (peer: string): ObservedHost => {
    const { isDown = false, report, whyNoReplicas, ...size } = hosts[peer] ?? {};
    const reports = [...log.state.volumes.keys()].map((id): VolumeReport => ({
      id,
      mode: "alone",
      ...report,
    }));
    const instances = [...log.state.instances.values()]
      .filter(({ host }) => host === peer)
      .map(({ uuid }) => ({ uuid, state: "up", why: "", memory: 128, vcpus: 1 }) as const);
    const containerVolumes = { reports, ...(whyNoReplicas !== undefined && { whyNoReplicas }) };
    const offer = { systems: [{ name: "web", kind: "container" as const }], forwardsPorts: true as const };
    const host = makeHostView({ ...offer, instances, containerVolumes }, size);
    const liveness = isDown || !log.state.members.has(peer) ? "dead" : "alive";
    return { ...host, liveness, lastSeenMsAgo: 0, clockOffsetMs: 0, clockAlarm: false };
  };
  return { registry: log.state, membership: { view } };
}

function issuesWith(hosts: Hosts = {}, kinds = /^volume_/, quorum = true, nowMs = 1e6) {
  const consensus = {
    quorum,
    electing: false,
    halted: null,
    ageMs: 0,
    missing: [],
    config: { voters: PEERS },
  };
  const context = { ...viewOf(hosts), consensus, now: epochMs(nowMs), self: C, uptimeMs: 1e6, split: null };
  return issuesOf(context).filter(({ kind }) => kinds.test(kind));
}

function addData(replica?: ReplicaSpec): void {
  addVolume(log, "data", replica && { replica });
  addUser(log, 1, ["data"]);
}

const OWN = { uuid: "d", name: null, size: 1024, mount: "/data" };
function addOwn(replica?: ReplicaSpec): void {
  addUser(log, 1, [], { disks: [OWN], disk_template: "file" });
  makeVolume(log, ownVolumesOf(log.state, "i-1")[0]?.id ?? "", replica);
}

const containing = (text: string) => expect.stringContaining(text) as string;

describe("restart-outdated", () => {
  const PLAIN = { report: { mode: "plain" } } as const;
  const listedWith = (owner: Host) =>
    outdatedWorkloadsOf(log.state, [[A, awaitingReplicas(viewOf({ [A]: owner }), A)]]).map(
      ({ name, defaults = [] }) => `${name}: ${describeDefaults(defaults).join()}`,
    );

  test.each<[string, Host, string[]]>([
    ["was started without replication", PLAIN, ["app1: replicas of its volumes"]],
    ["is replicated", {}, []],
    ["still lacks the programs", { ...PLAIN, ...NO_PROGRAMS }, []],
    ["has failed to be replicated", { report: { mode: "plain", why: "no /dev/fuse" } }, []],
  ])("with a volume that %s", (_what, owner, expected) => {
    addOwn();
    expect(listedWith(owner)).toEqual(expected);
  });

  test("omits the users of a shared volume, whose restarts in turn would not help", () => {
    addData();
    addUser(log, 2, ["data"]);
    expect(listedWith(PLAIN)).toEqual([]);
  });
});

describe("status", () => {
  test.each<[string, ReplicaSpec | undefined, Hosts, string | null, string?]>([
    ["is in sync", SYNCED, {}, null],
    ["is about to get a replica", undefined, {}, null],
    ["is resynced after a failure", BEHIND, { [A]: { report: { resynced: 5, why: "refused" } } }, null],
    ["fails over", SYNCED, { [A]: { isDown: true } }, null],
    ["fails to resync", BEHIND, { [A]: { report: { why: "refused" } } }, "unmirrored", "journalctl"],
    ["has lost its replica's host", BEHIND, { [B]: { isDown: true } }, "unmirrored", "systemctl"],
    ["is on a host without the programs", undefined, { [A]: NO_PROGRAMS }, "unmirrored", "apt-get"],
    ["finds no host with them", undefined, { [B]: NO_PROGRAMS, [C]: NO_PROGRAMS }, "unmirrored", "apt-get"],
    [
      "was started without them",
      undefined,
      { [A]: { report: { mode: "plain" } } },
      "single_copy",
      "restart app1",
    ],
    ["cannot be served", SYNCED, { [A]: { report: { why: "its file is lost" } } }, "faulty", "journalctl"],
    ["is nearly full", SYNCED, { [A]: { report: { usedMib: 900 } } }, "filling", "volumes grow data"],
    [
      "fails to be backed up",
      SYNCED,
      { [A]: { report: { backupError: "denied" } } },
      "backup_failed",
      "volumes backups",
    ],
    ["is half full", SYNCED, { [A]: { report: { usedMib: 512 } } }, null],
    ["has a standby without memory", SYNCED, { [B]: { memory: 100 } }, "standby_short", "muster instances"],
    ["is stranded", BEHIND, { [A]: { isDown: true } }, "unavailable", "systemctl"],
    [
      "has lost both hosts",
      SYNCED,
      { [A]: { isDown: true }, [B]: { isDown: true } },
      "unavailable",
      "systemctl",
    ],
  ])("of a volume that %s", (_name, replica, hosts, kind, command = "") => {
    addData(replica);
    const expected = { kind: `volume_${kind}`, summary: containing("data"), command: containing(command) };
    expect(issuesWith(hosts)).toMatchObject(kind === null ? [] : [expected]);
  });

  test("a single host fails no check, and one copy by choice is not listed", () => {
    log = withHosts(1);
    for (const name of ["one", "two"]) addVolume(log, name);
    addVolume(log, "cache", { replicas: 1 });
    expect(issuesWith({}, /^volume/)).toMatchObject([
      {
        advisory: true,
        summary: "Volumes one, two have only one current copy: the cluster has only one host",
      },
    ]);
  });

  test.each([
    [47, 24, []],
    [
      49,
      24,
      [
        {
          summary: "There is no recent backup of the volume data",
          remedy: containing("volumes snapshot data"),
        },
      ],
    ],
    [49, 0, []],
  ])("of a backup that is %i hours old, at an interval of %i", (hours, interval, expected) => {
    addData(SYNCED);
    log.must({ type: "volume.change", id: "v-data", backup_interval_h: interval });
    const hosts = { [A]: { report: { newestBackupAt: 0 } } };
    expect(issuesWith(hosts, /^disks_/, true, hours * 3_600_000)).toMatchObject(expected);
  });

  test("lists the volume of a container that also has disks", () => {
    addUser(log, 1, [], { disks: [{ uuid: "r", name: null, size: 1024 }, OWN], disk_template: "file" });
    expect(issuesWith()).toMatchObject([{ kind: "volume_single_copy", summary: containing("app1:/data") }]);
  });

  test.each<[string, ReplicaSpec, Hosts, boolean, boolean]>([
    ["an outdated replica", BEHIND, {}, true, true],
    ["an incomplete replica", NEW, {}, true, false],
    ["a replica whose host is down", BEHIND, { [B]: { isDown: true } }, true, false],
    ["a registry that may be stale", BEHIND, {}, false, false],
  ])("offers force only where it works: %s", (_name, replica, hosts, quorum, isOffered) => {
    addData(replica);
    const issues = issuesWith({ ...hosts, [A]: { isDown: true } }, /./, quorum);
    expect(JSON.stringify(issues).includes("muster volumes move data --force")).toBe(isOffered);
  });

  test.each<[string, (replica?: ReplicaSpec) => void, ReplicaSpec, string[]]>([
    ["a named volume", addData, NEW, ["muster volumes restore data --force", "muster volumes"]],
    ["an own volume", addOwn, NEW, ["muster instances restore app1 --force"]],
    [
      "an own volume with a replica",
      addOwn,
      BEHIND,
      ["muster volumes move app1:/data --force", "muster volumes"],
    ],
    ["an own volume that fails over", addOwn, SYNCED, ["muster instances show app1"]],
  ])("the remedy after the removal of the host of %s", (_name, add, replica, commands) => {
    add(replica);
    log.state.members.delete(A);
    expect(issuesWith({}, /^(?:volume|instance)_/).map(({ command }) => command)).toEqual(commands);
  });
});

describe("a reboot", () => {
  const obstaclesOf = (peer: string, hosts: Hosts = {}) =>
    rebootObstacles(
      { ...viewOf(hosts), voters: PEERS, currentVoters: new Set(PEERS), statusOf: () => undefined },
      log.state.members.get(peer) ?? expect.unreachable(),
    ).map(({ text, remedy }) => `${remedy === null ? "wait" : "fail"}: ${text}`);
  const [OUTAGE, LAG] = [
    containing("fail: instance app1"),
    containing("wait: the replica of the volume data"),
  ];

  test.each<[string, ReplicaSpec | undefined, Hosts, string[]]>([
    ["is in sync", SYNCED, {}, []],
    ["is behind", BEHIND, {}, [LAG]],
    ["is yet to be placed", undefined, {}, [LAG]],
    ["is on a host that is down", SYNCED, { [B]: { isDown: true } }, [containing("wait: host tnt2")]],
    ["is on a host without memory", SYNCED, { [B]: { memory: 100 } }, [OUTAGE]],
    ["cannot exist", undefined, { [A]: NO_PROGRAMS }, [OUTAGE]],
    ["needs a restart", undefined, { [A]: { report: { mode: "plain" } } }, [OUTAGE]],
  ])("of the owner, if the replica %s", (_name, replica, hosts, expected) => {
    addData(replica);
    expect(obstaclesOf(A, hosts)).toEqual(expected);
  });

  test("of the replica's host waits for the resync", () => {
    addData(BEHIND);
    expect(obstaclesOf(B)).toEqual([LAG]);
  });

  test("takes down the user of two volumes, if one has no replica", () => {
    addVolume(log, "data", { replica: SYNCED });
    addVolume(log, "cache", { replicas: 1 });
    addUser(log, 1, ["data", "cache"]);
    expect(obstaclesOf(A)).toEqual([OUTAGE]);
  });
});

test("metrics count all volumes, and measure this host's", async () => {
  addData(SYNCED);
  addVolume(log, "other", { host: C, replica: BEHIND });
  const { membership } = viewOf({ [A]: { report: { usedMib: 1 } } });
  const metrics = volumeMetrics({ registry: log, membership: membership as never, self: A });
  const values = await Promise.all(metrics.map(async (one) => (await one.get()).values));
  expect(values.flat().filter(({ value }) => value > 0)).toEqual([
    { labels: { state: "redundant" }, value: 1 },
    { labels: { state: "syncing" }, value: 1 },
    { labels: { name: "data" }, value: 2 ** 30 },
    { labels: { name: "data" }, value: 2 ** 20 },
  ]);
});
