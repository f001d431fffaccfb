import { execFileSync } from "node:child_process";
import {
  access,
  appendFile,
  mkdir,
  mkdtemp,
  open,
  readFile,
  rm,
  stat,
  symlink,
  writeFile,
} from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { buffer } from "node:stream/consumers";

import { afterEach, beforeEach, expect, test, vi } from "vitest";

import { pack } from "#agent/instances/storage/archives/tar-writer.ts";
import { DiskTransfers } from "#agent/instances/transfer/disk-transfers.ts";
import type { Transport, Wire } from "#agent/ports/mesh-transport.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { SETTLE_TASK } from "#shared/instances/job-steps.ts";
import { EXPORT_TASK, IMPORT_TASK } from "#shared/instances/operation-plans.ts";
import { jobCommand, type StepSpec } from "#shared/jobs/job-spec.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import { FakeClock } from "#test/support/fakes/fake-clock.ts";
import { FakeStreams } from "#test/support/fakes/fake-streams.ts";
import { makeInstanceSpec, withHosts } from "#test/support/instances/instance-builders.ts";
import type { RegistryLog } from "#test/support/registry-log.ts";

type Handler = Parameters<Transport["onRequest"]>[1];

const UUID = "i-1";
let root: string;
let log: RegistryLog;
const { signal } = new AbortController();
const METHOD = "instances.disks";
const clock = new FakeClock();
const streams = new FakeStreams();
let handlers: Map<string, Handler>;
/** Number of requests that are executed but whose responses are dropped. */
let responsesToDrop: number;
let requestCount: number;
let hosts: Map<string, DiskTransfers>;
/** Log of instance pause and resume events. */
let holds: string[];
/** Resolves once a held instance has stopped. */
let stopped: Promise<void>;
/** Applies the registry updates that hosts receive during a read barrier. */
let applyMissedUpdates: (() => void) | null;

const handlerOf = (peer: string, method = METHOD) => handlers.get(`${peer} ${method}`) as Handler;

function addHost(peer: string): DiskTransfers {
  const transfers = new DiskTransfers({
    registry: {
      state: log.state,
      readBarrier: async () => {
        applyMissedUpdates?.();
        return log.state.index;
      },
    },
    clock,
    directoryOf: (uuid) => join(root, peer, uuid),
    pack: async (uuid) => pack(join(root, peer, uuid)),
    packRetained: () => expect.unreachable(),
    exportOf: (name) => join(root, peer, "exports", name),
    hold: async (uuid) => {
      holds.push(`${uuid} stands still`);
      await stopped;
      return { [Symbol.dispose]: () => void holds.push("goes on") };
    },
    ownerOf: async () => null,
    transport: {
      self: peer,
      streams,
      onRequest: (method, handler) => void handlers.set(`${peer} ${method}`, handler),
      request: async (to, _stream, method, body) => {
        requestCount += 1;
        const response = await handlerOf(to, method)(peer, structuredClone(body), signal);
        if ((responsesToDrop -= 1) >= 0) {
          throw new AppError("peer_timeout", { peer: to });
        }
        return JSON.parse(JSON.stringify(response)) as Wire;
      },
    },
  });
  hosts.set(peer, transfers);
  return transfers;
}

const currentInstance = (): Instance => log.state.instances.get(UUID) as Instance;
const path = (peer: string, ...names: readonly string[]) => join(root, peer, UUID, ...names);

beforeEach(async () => {
  root = await mkdtemp(join(tmpdir(), "muster-transfer-"));
  log = withHosts(3);
  handlers = new Map();
  hosts = new Map();
  holds = [];
  stopped = Promise.resolve();
  [responsesToDrop, requestCount, applyMissedUpdates] = [0, 0, null];
  const disks = [{ uuid: "d", name: null, size: 64 }];
  const spec = makeInstanceSpec(1, { disk_template: "file", disks });
  log.must({ type: "instance.create", ...spec, nics: [], host: "peer-1" });
  log.must({ type: "instance.made", uuid: UUID });
  log.must({ type: "instance.release", uuid: UUID, next: "peer-2" });
  log.must({ type: "instance.released", uuid: UUID, term: currentInstance().term });
  for (const peer of ["peer-1", "peer-2", "peer-3"]) addHost(peer);
  await mkdir(path("peer-1", "home"), { recursive: true });
  await writeFile(path("peer-1", "installed"), "7\n");
  await writeFile(path("peer-1", "home", "letter"), "dear");
  await symlink("letter", path("peer-1", "home", "link"));
  // Create a sparse disk file of 64 MiB.
  await using disk = await open(path("peer-1", "disk-d"), "w");
  await disk.write(Buffer.alloc(2 * 1024 * 1024, "x"), 0, null, 8 * 1024 * 1024);
  await disk.truncate(64 * 1024 * 1024);
});

afterEach(async () => {
  for (const one of hosts.values()) one[Symbol.dispose]();
  await rm(root, { recursive: true });
});

const fetchAs = (peer: string) =>
  (hosts.get(peer) as DiskTransfers).fetch(currentInstance(), new AbortController().signal);

test("transfers disks intact and sparse despite lost responses", async () => {
  responsesToDrop = 2;
  await mkdir(path("peer-2"), { recursive: true });
  await writeFile(path("peer-2", "older"), "from another time");
  const fetching = fetchAs("peer-2");
  for (const count of [1, 2]) {
    await expect.poll(() => requestCount).toBe(count);
    await clock.advance(1000);
  }
  await fetching;
  const checksum = (peer: string) =>
    execFileSync("cksum", [path(peer, "disk-d")], { encoding: "utf8" }).split(" ", 2);
  expect(checksum("peer-2")).toEqual(checksum("peer-1"));
  expect((await stat(path("peer-2", "disk-d"))).blocks * 512).toBeLessThan(4 * 1024 * 1024);
  expect(await readFile(path("peer-2", "home", "link"), "utf8")).toBe("dear");
  expect(await readFile(path("peer-2", "installed"), "utf8")).toBe("7\n");
  await expect(access(path("peer-2", "older"))).rejects.toThrow();
  const before = requestCount;
  await fetchAs("peer-2");
  expect(requestCount, "they are here already").toBe(before);
});

test("sends disks only to the host named in the registry", async () => {
  await expect(fetchAs("peer-3")).rejects.toThrow("the registry does not list the requesting host");
  log.must({ type: "instance.arrived", uuid: UUID, term: currentInstance().term });
  const late = { ...currentInstance(), source: "peer-1" };
  await expect(
    (hosts.get("peer-2") as DiskTransfers).fetch(late, new AbortController().signal),
  ).rejects.toThrow("the registry does not list the requesting host");
  await expect(access(path("peer-2"))).rejects.toThrow();
});

test("rejects path traversal in instance and export names", async () => {
  const request = handlerOf("peer-1");
  const bring = hosts.get("peer-2") as DiskTransfers;
  const before = requestCount;
  for (const [kind, of] of [
    ["move", "../.."],
    ["instance", "peer-1/i-1"],
    ["export", ".."],
    ["export", "a/../.."],
  ] as const) {
    await expect(request("peer-2", { kind, of }, signal)).rejects.toThrow("malformed");
    const arrival = { into: join(root, "into"), disks: [], signal };
    await expect(bring.download({ kind, of }, "peer-1", arrival)).rejects.toThrow("malformed");
  }
  expect(requestCount).toBe(before);
});

/** Submits a job with a single task for the host `peer`. */
function submitTask(work: string, peer: string, params: object): void {
  const step = { do: "hosts", work, timeout_ms: 60_000, tasks: [{ peer, params }] } as StepSpec;
  log.must(jobCommand({ ops: [{ name: "TEST", params: {}, steps: [step] }] }, { name: "a" }));
}

const copyTo = (peer: string, desired: Parameters<DiskTransfers["download"]>[0]) =>
  (hosts.get(peer) as DiskTransfers).download(desired, "peer-1", {
    into: join(root, `copy of ${peer}`),
    disks: currentInstance().disks,
    signal: new AbortController().signal,
  });

test("pauses an instance for a copy only if a job authorizes the copy", async () => {
  const desired = { kind: "instance", of: UUID } as const;
  // These jobs are related, but neither authorizes a copy of this instance.
  submitTask(SETTLE_TASK, "peer-3", { uuid: UUID });
  submitTask(EXPORT_TASK, "peer-3", { uuid: "i-2", from: "peer-1" });
  await expect(copyTo("peer-3", desired)).rejects.toThrow("the registry does not list the requesting host");
  submitTask(EXPORT_TASK, "peer-3", { uuid: UUID, from: "peer-1" });
  await expect(copyTo("peer-2", desired)).rejects.toThrow("the registry does not list the requesting host");
  expect(holds).toEqual([]);
  await copyTo("peer-3", desired);
  expect(await readFile(join(root, "copy of peer-3", "home", "letter"), "utf8")).toBe("dear");
  expect(new Set(holds)).toEqual(new Set([`${UUID} stands still`, "goes on"]));
});

test("sends an export only to the host that has a task to import it", async () => {
  const directory = join(root, "peer-1", "exports", "web");
  await mkdir(join(directory, "home"), { recursive: true });
  await writeFile(join(directory, "home", "letter"), "dear");
  submitTask(IMPORT_TASK, "peer-2", { uuid: "i-2", export: "web", from: "peer-1" });
  for (const [peer, of] of [
    ["peer-3", "web"],
    ["peer-2", "mail"],
  ] as const)
    await expect(copyTo(peer, { kind: "export", of })).rejects.toThrow(
      "the registry does not list the requesting host",
    );
  await copyTo("peer-2", { kind: "export", of: "web" });
  expect(await readFile(join(root, "copy of peer-2", "home", "letter"), "utf8")).toBe("dear");
});

test("catches up with the registry before rejecting a request for an unknown job", async () => {
  applyMissedUpdates = () => submitTask(EXPORT_TASK, "peer-3", { uuid: UUID, from: "peer-1" });
  await copyTo("peer-3", { kind: "instance", of: UUID });
  expect(await readFile(join(root, "copy of peer-3", "home", "letter"), "utf8")).toBe("dear");
});

/** Starts to copy the instance to the third host, and returns the stream. */
async function openCopy(abort = new AbortController()) {
  const response = await handlerOf("peer-1")("peer-3", { kind: "instance", of: UUID, stream: true }, signal);
  return streams.read("peer-1", (response as { ticket: string }).ticket, {
    stallMs: 0,
    signal: abort.signal,
  });
}

test.each<[string, (abort: AbortController) => unknown]>([
  ["the stream ends", (abort) => abort.abort()],
  ["the receiver starts over", async () => (await openCopy()).next()],
  ["the agent stops", () => (hosts.get("peer-1") as DiskTransfers)[Symbol.dispose]()],
])("resumes an instance paused for a copy when %s, and fails that copy", async (_why, trigger) => {
  submitTask(EXPORT_TASK, "peer-3", { uuid: UUID, from: "peer-1" });
  const abort = new AbortController();
  const stream = await openCopy(abort);
  await stream.next();
  expect(holds).toEqual([`${UUID} stands still`]);
  await trigger(abort);
  expect(holds).toContain("goes on");
  await expect(buffer(stream)).rejects.toThrow(/aborted|sent again/);
});

test("sends empty chunks while an instance is slow to stop", async () => {
  submitTask(EXPORT_TASK, "peer-3", { uuid: UUID, from: "peer-1" });
  stopped = new Promise(() => {});
  const offer = vi.spyOn(streams, "offer");
  await openCopy();
  const content = offer.mock.lastCall?.[1](signal) as AsyncGenerator<Buffer>;
  const first = content.next();
  await expect.poll(() => holds).toHaveLength(1);
  await clock.advance(15_000);
  expect((await first).value).toHaveLength(0);
});

test.each<[string, () => unknown, string]>([
  ["a file changes while it is read", () => appendFile(path("peer-1", "disk-d"), "more"), "a file changed"],
  [
    "its receiver is no longer the destination",
    () => log.must({ type: "instance.arrived", uuid: UUID, term: currentInstance().term }),
    "the registry does not list the requesting host",
  ],
])("a transfer fails if %s", async (_why, change, message) => {
  const response = await handlerOf("peer-1")("peer-2", { kind: "move", of: UUID, stream: true }, signal);
  const stream = streams.read("peer-1", (response as { ticket: string }).ticket, { stallMs: 0, signal });
  // The disk's data begins within these bytes, and is larger than what the pipe holds.
  for (let bytes = 0; bytes < 100_000;) bytes += (await stream.next()).value.length;
  await change();
  await expect(buffer(stream)).rejects.toThrow(message);
});
