import { beforeEach, describe, expect, test } from "vitest";

import { instanceDepartureLosses } from "#shared/instances/data-loss-warnings.ts";
import { volumeDepartureLosses } from "#shared/instances/volumes/volume-losses.ts";
import { jobSpecOf } from "#shared/jobs/operation-plan.ts";
import { Prng } from "#shared/lib/prng.ts";
import { runToCompletion } from "#shared/lib/time-slicing.ts";
import { forecastJob } from "#shared/planner/data-loss-forecast.ts";
import { drainPlan } from "#shared/planner/drain-host.ts";
import { possibleMoves, workloadsOn } from "#shared/planner/host-workloads.ts";
import { usesData } from "#shared/registry/queries/awaited-data.ts";
import { holdOf } from "#shared/registry/queries/held-workloads.ts";
import { ownVolumesOf } from "#shared/registry/queries/volumes.ts";
import type { Job } from "#shared/registry/records/job.ts";
import { clusterViewOf, makeHostView, withHosts } from "#test/support/instances/instance-builders.ts";
import { addUser, addVolume, makeVolume } from "#test/support/instances/volume-records.ts";
import type { RegistryLog } from "#test/support/registry-log.ts";

const [A, B] = ["peer-1", "peer-2"];
const SYNCED = { replica: [B, "mirrored"] } as const;
const HOST = makeHostView({
  systems: [{ name: "web", kind: "container" }],
  forwardsPorts: true,
  containerVolumes: { reports: [] },
});

let log: RegistryLog;
beforeEach(() => {
  log = withHosts(3);
});

describe("a drain", () => {
  const viewOf = () => clusterViewOf(log, [HOST, HOST, HOST]);

  beforeEach(() => {
    for (const name of ["data", "files", "unused"]) addVolume(log, name, SYNCED);
    addUser(log, 1, ["data", "files"]);
    addUser(log, 2, ["files"]);
  });

  test("moves the volumes that no instance takes along, unless it keeps the instances", () => {
    expect(workloadsOn(viewOf(), A, false).map(({ name }) => name)).toEqual(["app1", "app2", "unused"]);
    expect(workloadsOn(viewOf(), A, true)).toEqual([]);
    expect(workloadsOn(viewOf(), B, false)).toEqual([]);
  });

  test("names each volume once in its dry run", () => {
    const [clusterView, reports] = [viewOf(), { statusOf: () => undefined, isInGrace: () => false }];
    const job = jobSpecOf(runToCompletion(possibleMoves(clusterView, A)));
    const { losses } = runToCompletion(
      forecastJob({ clusterView, at: log.state.at, random: new Prng(0) }, job, reports),
    );
    expect(losses.map(({ text }) => text)).toEqual([
      "Volumes data, files move to tnt2.public.i, which restarts app1, app2.",
      "Volume unused moves to tnt2.public.i, and cannot be mounted for a moment.",
    ]);
  });

  test("starts a job for such a volume, and reports it if it stays", () => {
    log.state.members.set(A, {
      ...(log.state.members.get(A) ?? expect.unreachable()),
      outOfService: "drained",
    });
    const round = (attempts: Record<string, number>) =>
      drainPlan(viewOf(), { id: 1 } as Job, {
        what: "drain_host",
        host: A,
        keepsInstances: false,
        running: 0,
        attempts,
      });
    expect(round({}).children?.at(-1)?.ops).toMatchObject([{ steps: [{ order: { what: "move_volume" } }] }]);
    expect(round({ "i-1": 2, "i-2": 2, "v-unused": 2 }).steps).toMatchObject([
      { result: { left: ["app1 was not moved", "app2 was not moved", "the volume unused was not moved"] } },
    ]);
  });
});

describe("a host's removal", () => {
  const lossesOf = (peer: string) =>
    [...instanceDepartureLosses(log.state, peer), ...volumeDepartureLosses(log.state, peer)].map(
      ({ of, text }) => `${of}: ${text.split(" ").slice(0, 5).join(" ")}`,
    );

  test.each([
    [
      "mirrored",
      ["uptime: Instance app1 stops on tnt1.public.i.", "uptime: Instance app2 stops on tnt1.public.i."],
    ],
    [
      "behind",
      [
        "uptime: Instance app1 stops on tnt1.public.i.",
        "data: Instance app2 loses its disks,",
        "data: Volume data is lost, because",
      ],
    ],
  ] as const)("with replicas that are %s", (state, expected) => {
    addVolume(log, "data", { replica: [B, state] });
    addUser(log, 1, ["data"]);
    addUser(log, 2, [], {
      disks: [{ uuid: "d", name: null, size: 64, mount: "/own" }],
      disk_template: "file",
    });
    makeVolume(log, ownVolumesOf(log.state, "i-2")[0]?.id ?? "", [B, state]);
    expect(lossesOf(A)).toEqual(expected);
    expect(lossesOf(B).toSorted()).toEqual([
      "data: Volume app2:/own loses its replica",
      "data: Volume data loses its replica",
    ]);
  });

  test("loses a volume whose replica's host has left before", () => {
    addVolume(log, "data", SYNCED);
    log.state.members.delete(B);
    expect(lossesOf(A)).toEqual(["data: Volume data is lost, because"]);
  });
});

test("after a recovery, the user of a named volume waits for that volume's host", () => {
  addVolume(log, "data", { host: B });
  addUser(log, 1, ["data"]);
  const { state } = log;
  const user = { ...(state.instances.get("i-1") ?? expect.unreachable()), awaitsData: "up" } as const;
  state.cluster &&= { ...state.cluster, incarnation: 2 };
  expect(usesData(state, user)).toBe(true);
  log.must({ type: "member.set_failed", peer: B, failed: true });
  expect(holdOf(state, user)?.missing).toEqual(["the volume data"]);
  log.must({ type: "member.set_failed", peer: B, failed: false });
  expect(holdOf(state, user)).toBeNull();
});
