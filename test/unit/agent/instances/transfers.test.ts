import { execFileSync } from "node:child_process";
import { access, mkdir, mkdtemp, open, readFile, rm, stat, symlink, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";

import { afterEach, beforeEach, expect, test } from "vitest";

import { pack } from "#agent/instances/archive.ts";
import { Transfers } from "#agent/instances/transfers.ts";
import type { Transport, Wire } from "#agent/ports/transport.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { SETTLE } from "#shared/instances/steps.ts";
import { EXPORT, IMPORT } from "#shared/instances/work.ts";
import { jobCommand, type StepWish } from "#shared/jobs/wish.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import { FakeClock } from "#test/support/fake-clock.ts";
import { wantInstance, withHosts } from "#test/support/instances.ts";
import type { RegistryLog } from "#test/support/registry-log.ts";

type Handler = Parameters<Transport["onRequest"]>[1];

const UUID = "i-1";
let root: string;
let log: RegistryLog;
/** Fake clock whose `sleep` returns immediately. */
const clock = Object.assign(new FakeClock(), { sleep: async () => undefined });
let handlers: Map<string, Handler>;
/** Number of requests that are executed but whose responses are dropped. */
let lost: number;
let asked: number;
let hosts: Map<string, Transfers>;
/** Log of instance pause and resume events. */
let holds: string[];
/** Applies the registry updates that hosts receive during a read barrier. */
let news: (() => void) | null;

function host(peer: string): Transfers {
  const made = new Transfers({
    registry: {
      state: log.state,
      readBarrier: async () => {
        news?.();
        return log.state.index;
      },
    },
    clock,
    folderOf: (uuid) => join(root, peer, uuid),
    pack: async (uuid) => pack(join(root, peer, uuid)),
    exportOf: (name) => join(root, peer, "exports", name),
    hold: async (uuid) => {
      holds.push(`${uuid} stands still`);
      return { [Symbol.dispose]: () => void holds.push("goes on") };
    },
    ownerOf: async () => null,
    transport: {
      self: peer,
      onRequest: (_method, handler) => void handlers.set(peer, handler),
      request: async (to, _stream, _method, body) => {
        asked += 1;
        const said = await (handlers.get(to) as Handler)(
          peer,
          structuredClone(body),
          new AbortController().signal,
        );
        if (asked % 2 === 0 && (lost -= 1) >= 0) {
          throw new AppError("peer_timeout", { peer: to });
        }
        return JSON.parse(JSON.stringify(said)) as Wire;
      },
    },
  });
  hosts.set(peer, made);
  return made;
}

const at = (): Instance => log.state.instances.get(UUID) as Instance;
const path = (peer: string, ...names: readonly string[]) => join(root, peer, UUID, ...names);

beforeEach(async () => {
  root = await mkdtemp(join(tmpdir(), "muster-transfer-"));
  log = withHosts(3);
  handlers = new Map();
  hosts = new Map();
  holds = [];
  [lost, asked, news] = [0, 0, null];
  const disks = [{ uuid: "d", name: null, size: 64 }];
  const wish = wantInstance(1, { disk_template: "file", disks });
  log.must({ type: "instance.create", ...wish, nics: [], host: "peer-1" });
  log.must({ type: "instance.made", uuid: UUID });
  log.must({ type: "instance.release", uuid: UUID, next: "peer-2" });
  log.must({ type: "instance.released", uuid: UUID, term: at().term });
  for (const peer of ["peer-1", "peer-2", "peer-3"]) host(peer);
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

const fetchAs = (peer: string) => (hosts.get(peer) as Transfers).fetch(at(), new AbortController().signal);

test("transfers disks intact and sparse despite lost responses", async () => {
  lost = 2;
  await mkdir(path("peer-2"), { recursive: true });
  await writeFile(path("peer-2", "older"), "from another time");
  await fetchAs("peer-2");
  const sum = (peer: string) =>
    execFileSync("cksum", [path(peer, "disk-d")], { encoding: "utf8" }).split(" ", 2);
  expect(sum("peer-2")).toEqual(sum("peer-1"));
  expect((await stat(path("peer-2", "disk-d"))).blocks * 512).toBeLessThan(4 * 1024 * 1024);
  expect(await readFile(path("peer-2", "home", "link"), "utf8")).toBe("dear");
  expect(await readFile(path("peer-2", "installed"), "utf8")).toBe("7\n");
  await expect(access(path("peer-2", "older"))).rejects.toThrow();
  const before = asked;
  await fetchAs("peer-2");
  expect(asked, "they are here already").toBe(before);
});

test("sends disks only to the host named in the registry", async () => {
  await expect(fetchAs("peer-3")).rejects.toThrow("the registry names another host");
  log.must({ type: "instance.arrived", uuid: UUID, term: at().term });
  const late = { ...at(), source: "peer-1" };
  await expect((hosts.get("peer-2") as Transfers).fetch(late, new AbortController().signal)).rejects.toThrow(
    "the registry names another host",
  );
  await expect(access(path("peer-2"))).rejects.toThrow();
});

test("rejects path traversal in instance and export names", async () => {
  const ask = handlers.get("peer-1") as Handler;
  const { signal } = new AbortController();
  const bring = hosts.get("peer-2") as Transfers;
  const before = asked;
  for (const [kind, of] of [
    ["move", "../.."],
    ["instance", "peer-1/i-1"],
    ["export", ".."],
    ["export", "a/../.."],
  ] as const) {
    await expect(ask("peer-2", { kind, of, transfer: "t", piece: 0 }, signal)).rejects.toThrow("malformed");
    const arrival = { into: join(root, "into"), disks: [], signal };
    await expect(bring.bring({ kind, of }, "peer-1", arrival)).rejects.toThrow("malformed");
  }
  expect(asked).toBe(before);
});

/** Submits a job with a single task for the host `peer`. */
function order(work: string, peer: string, params: object): void {
  const step = { do: "hosts", work, timeout_ms: 60_000, tasks: [{ peer, params }] } as StepWish;
  log.must(jobCommand({ ops: [{ name: "TEST", params: {}, steps: [step] }] }, { name: "a" }));
}

const copyTo = (peer: string, wanted: Parameters<Transfers["bring"]>[0]) =>
  (hosts.get(peer) as Transfers).bring(wanted, "peer-1", {
    into: join(root, `copy of ${peer}`),
    disks: at().disks,
    signal: new AbortController().signal,
  });

test("pauses an instance for a copy only if a job authorizes the copy", async () => {
  const wanted = { kind: "instance", of: UUID } as const;
  // These jobs are related, but neither authorizes a copy of this instance.
  order(SETTLE, "peer-3", { uuid: UUID });
  order(EXPORT, "peer-3", { uuid: "i-2", from: "peer-1" });
  await expect(copyTo("peer-3", wanted)).rejects.toThrow("the registry names another host");
  order(EXPORT, "peer-3", { uuid: UUID, from: "peer-1" });
  await expect(copyTo("peer-2", wanted)).rejects.toThrow("the registry names another host");
  expect(holds).toEqual([]);
  await copyTo("peer-3", wanted);
  expect(await readFile(join(root, "copy of peer-3", "home", "letter"), "utf8")).toBe("dear");
  expect(new Set(holds)).toEqual(new Set([`${UUID} stands still`, "goes on"]));
});

test("sends an export only to the host that has a task to import it", async () => {
  const folder = join(root, "peer-1", "exports", "web");
  await mkdir(join(folder, "home"), { recursive: true });
  await writeFile(join(folder, "home", "letter"), "dear");
  order(IMPORT, "peer-2", { uuid: "i-2", export: "web", from: "peer-1" });
  for (const [peer, of] of [
    ["peer-3", "web"],
    ["peer-2", "mail"],
  ] as const)
    await expect(copyTo(peer, { kind: "export", of })).rejects.toThrow("the registry names another host");
  await copyTo("peer-2", { kind: "export", of: "web" });
  expect(await readFile(join(root, "copy of peer-2", "home", "letter"), "utf8")).toBe("dear");
});

test("catches up with the registry before rejecting a request for an unknown job", async () => {
  news = () => order(EXPORT, "peer-3", { uuid: UUID, from: "peer-1" });
  await copyTo("peer-3", { kind: "instance", of: UUID });
  expect(await readFile(join(root, "copy of peer-3", "home", "letter"), "utf8")).toBe("dear");
});

test.each<[string, (ask: () => Promise<unknown>) => unknown]>([
  ["nobody asks for it any more", () => clock.advance(120_000)],
  ["whoever asks has begun anew", (ask) => ask()],
  ["the agent stops", () => (hosts.get("peer-1") as Transfers)[Symbol.dispose]()],
])("resumes an instance paused for a copy when %s", async (_why, happens) => {
  order(EXPORT, "peer-3", { uuid: UUID, from: "peer-1" });
  const ask = (transfer: string) =>
    (handlers.get("peer-1") as Handler)(
      "peer-3",
      { kind: "instance", of: UUID, transfer, piece: 0 },
      new AbortController().signal,
    );
  await expect(ask("first")).resolves.toMatchObject({ last: false });
  expect(holds).toEqual([`${UUID} stands still`]);
  await happens(() => ask("second"));
  expect(holds).toContain("goes on");
});
