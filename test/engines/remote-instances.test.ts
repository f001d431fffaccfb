import { once } from "node:events";
import { existsSync } from "node:fs";
import { chmod, mkdir, mkdtemp, open, readdir, readFile, rm, writeFile } from "node:fs/promises";
import { request } from "node:https";
import { connect } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";

import { afterAll, beforeAll, beforeEach, afterEach, expect, test, vi } from "vitest";

import { SystemClock } from "#agent/clock/system-clock.ts";
import { DomainSecret } from "#agent/instances/remote/domain-secret.ts";
import { identityOf } from "#agent/instances/remote/identity.ts";
import { identify } from "#agent/supervision/identity.ts";
import { AppError } from "#shared/errors/app-error.ts";
import {
  AWAITED,
  prepareInstance,
  RECEIVE,
  receiveInstance,
  SEND,
  sendInstance,
} from "#shared/instances/remote.ts";
import { SETTLE } from "#shared/instances/steps.ts";
import { instanceView } from "#shared/instances/views.ts";
import { createInstance, EXPORT, IMPORT, REMAKE } from "#shared/instances/work.ts";
import type { StepWish } from "#shared/jobs/wish.ts";
import { STRANGERS_MAX } from "#shared/lib/limits.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import type { Job } from "#shared/registry/records/job.ts";
import { GANETI, python } from "#test/support/ganeti-tools.ts";
import { wantInstance } from "#test/support/instances.ts";
import { LONG, LoneHost, SELF } from "#test/support/lone-host.ts";

// Tests moving an instance between clusters, including failures during the move.

const SYSTEMS = [
  { name: "web", kind: "process", command: ["sh", "-c", "echo began >>began; exec sleep 1000"], user: null },
] as const;
const SECRET = "known to both clusters";

let folder: string;
let secretPath: string;
let from: LoneHost;
let to: LoneHost;
/**
 * When set, the source host's clock advances a minute per read, and its sleeps last only until the destination tries to
 * create the instance.
 */
let isHurried: boolean;
let asked: PromiseWithResolvers<void>;
let count: number;

beforeAll(async () => {
  folder = await mkdtemp(join(tmpdir(), "muster-secrets-"));
  secretPath = join(folder, "secret");
});
afterAll(() => rm(folder, { recursive: true }));

beforeEach(async () => {
  // Write the secret with a BOM and CRLF, as a Windows editor would.
  await writeFile(secretPath, `\u{FEFF}${SECRET}\r\n`);
  await chmod(secretPath, 0o600);
  [isHurried, count] = [false, 21];
  asked = Promise.withResolvers();
  const system = new SystemClock();
  let aheadMs = 0;
  const monotonicMs = () => system.monotonicMs() + (aheadMs += isHurried ? 60_000 : 0);
  const sleep = (ms: number, signal?: AbortSignal) => (isHurried ? asked.promise : system.sleep(ms, signal));
  const clock = Object.assign(new SystemClock(), { monotonicMs, sleep });
  from = await LoneHost.create({ systems: SYSTEMS, secretPath, clock });
  to = await LoneHost.create({ systems: SYSTEMS, secretPath });
  const disks = [1, 2].map((n) => ({ uuid: `old-${n}`, name: null, size: 1024 }));
  await from.order(createInstance(from.scene, wantInstance(21, { disk_template: "file", disks })));
  await writeFile(join(from.root, "disks", "i-21", "disk-old-2"), "precious", { flag: "r+" });
});
afterEach(async () => {
  await from[Symbol.asyncDispose]();
  await to[Symbol.asyncDispose]();
});

const here = (): Instance => from.registry.state.instances.get("i-21") as Instance;
const statusHere = () => instanceView(from.scene, here()).status;
const disksThere = () => readdir(join(to.root, "disks"));

interface Prepared {
  readonly handshake: unknown;
  readonly x509_key_name: unknown;
  readonly x509_ca: string;
}

/** Starts an import and waits until the destination listens. Returns its job id and connection details. */
async function awaited(change: (said: Prepared) => Prepared = (said) => said) {
  const { ops } = await from.order(prepareInstance(from.scene, here()));
  const [said] = (ops[0]?.result ?? []) as [Prepared];
  const { handshake, x509_ca: certificate, x509_key_name: key } = change(said);
  const disks = [1, 2].map((n) => ({ uuid: `new-${n}`, name: null, size: 1024 }));
  count += 1;
  const wish = wantInstance(count, { name: here().name, disk_template: "file", disks });
  const id = await to.submit(receiveInstance(to.scene, wish, { handshake, certificate }));
  const line = await vi.waitFor(() => {
    const job = to.registry.state.jobs.get(id) as Job;
    const found = job.log.find(({ text }) => text.startsWith(AWAITED));
    if (found === undefined && job.status === "running") throw new Error("not yet");
    return found?.text.slice(AWAITED.length) ?? "{}";
  }, LONG);
  const place = JSON.parse(line) as { disks: unknown[]; x509_ca: string };
  return { id, to: { disks: place.disks, certificate: place.x509_ca, key } };
}

const reasonOf = (job: Job): string => JSON.stringify(job.ops[0]?.error);

test("a moved instance is removed from the source and runs at the destination with its disks", async () => {
  const before = await from.pidOf("i-21");
  const there = await awaited();
  expect(identify(before), "it runs until somebody can take it").not.toBeNull();
  expect(await disksThere()).toEqual([]);
  const sent = await from.submit(sendInstance(from.scene, here(), there.to, { leaves: true }));
  expect(await to.ended(there.id)).toMatchObject({ status: "success" });
  expect(await from.ended(sent)).toMatchObject({ status: "success" });
  expect(identify(before)).toBeNull();
  expect(from.registry.state.instances.size).toBe(0);
  expect(await to.pidOf("i-22")).not.toBe(0);
  const disks = join(to.root, "disks", "i-22");
  await using disk = await open(join(disks, "disk-new-2"));
  expect((await disk.read(Buffer.alloc(8), 0, 8, 0)).buffer.toString()).toBe("precious");
  await vi.waitFor(
    async () => expect(await readFile(join(disks, "home", "began"), "utf8")).toBe("began\nbegan\n"),
    LONG,
  );
  for (const one of [from, to])
    expect(JSON.stringify([...one.registry.state.jobs.values()])).not.toContain(SECRET);
});

test("if the destination rejects the instance, it runs at the source and the copy is removed", async () => {
  const there = await awaited();
  await to.order(createInstance(to.scene, wantInstance(23, { name: here().name })));
  const sent = await from.order(sendInstance(from.scene, here(), there.to, { leaves: true }));
  expect(reasonOf(sent)).toContain("already");
  expect((await to.ended(there.id)).status).toBe("error");
  await vi.waitFor(() => expect(statusHere()).toBe("running"), LONG);
  expect(await disksThere()).toEqual(["i-23"]);
});

test("if the destination host is down, the instance keeps running at the source", async () => {
  const there = await awaited();
  const before = await from.pidOf("i-21");
  await to.stop();
  const sent = await from.order(sendInstance(from.scene, here(), there.to, { leaves: true }));
  expect(reasonOf(sent)).toContain("nothing has changed here");
  expect(await from.pidOf("i-21"), "it was not even stopped").toBe(before);
  await to.begin();
});

test("the source instance stays down while the outcome of the move is unknown", async () => {
  const there = await awaited();
  const { registry } = to;
  const submit = registry.submit.bind(registry);
  const answers = Promise.withResolvers<void>();
  registry.submit = async (command, options) => {
    if (command.type === "instance.create") {
      asked.resolve();
      await answers.promise;
    }
    return submit(command, options);
  };
  using _watch = from.registry.onChange(() => {
    isHurried ||= here().wanted === "down";
  });
  const sent = await from.order(sendInstance(from.scene, here(), there.to, { leaves: true }));
  expect(reasonOf(sent)).toContain("look there before you start it here");
  expect(statusHere()).toBe("ADMIN_down");
  answers.resolve();
  expect((await to.ended(there.id)).status).toBe("success");
  expect(await to.pidOf("i-22")).not.toBe(0);
});

test("a source agent restarted after the transfer completes the move without resending", async () => {
  const there = await awaited();
  const { registry } = from;
  const submit = registry.submit.bind(registry);
  const told = Promise.withResolvers<void>();
  registry.submit = (command, options) => {
    if (command.type !== "job.report" || command.outcome === undefined) return submit(command, options);
    told.resolve();
    return Promise.reject(new AppError("quorum_lost", { leader: null, missing: [] }));
  };
  const id = await from.submit(sendInstance(from.scene, here(), there.to, { leaves: true }));
  await told.promise;
  await from.stop();
  registry.submit = submit;
  await from.begin();
  expect((await from.ended(id)).status).toBe("success");
  expect(registry.state.instances.size).toBe(0);
  expect((await to.ended(there.id)).status).toBe("success");
});

test("a destination agent restarted after registering the instance completes the import", async () => {
  const there = await awaited();
  const { registry } = to;
  using _watch = registry.onChange(() => {
    if (registry.state.instances.has("i-22") && !isHurried) {
      isHurried = true;
      void to.stop().then(() => to.begin());
    }
  });
  await from.order(sendInstance(from.scene, here(), there.to, { leaves: true }));
  expect((await to.ended(there.id)).status).toBe("success");
  await using disk = await open(join(to.root, "disks", "i-22", "disk-new-2"));
  expect((await disk.read(Buffer.alloc(8), 0, 8, 0)).buffer.toString()).toBe("precious");
  expect(from.registry.state.instances.get("i-21")?.wanted ?? "gone").not.toBe("up");
});

test("partially received disks are removed after the destination agent restarts", async () => {
  const { id } = await awaited();
  await to.stop();
  for (const uuid of ["i-22", "i-9"])
    await mkdir(join(to.root, "disks", `${uuid}.arriving`), { recursive: true });
  await to.begin();
  expect(await disksThere()).not.toContain("i-9.arriving");
  expect(reasonOf(await to.ended(id))).toContain("restarted while its disks came");
  expect(await disksThere()).toEqual([]);
});

test("the endpoint details in the job log are not enough to upload disks", async () => {
  const there = await awaited();
  const [[host, port, magic]] = there.to.disks as [[string, number, string]];
  const strangers = [{}, identityOf("of somebody else", "x", { from: new Date(0), until: new Date(4e12) })];
  for (const stranger of strangers) {
    const path = `/${magic}`;
    const delivery = request({ host, port, path, method: "PUT", rejectUnauthorized: false, ...stranger });
    delivery.end("anything");
    await expect(once(delivery, "response")).rejects.toThrow();
  }
  const sent = await from.order(sendInstance(from.scene, here(), there.to, { leaves: false }));
  expect(sent.status).toBe("success");
  expect((await to.ended(there.id)).status).toBe("success");
  // The instance was copied rather than moved, so it also runs at the source.
  await vi.waitFor(() => expect(statusHere()).toBe("running"), LONG);
});

test("idle unauthenticated connections are capped and do not block the transfer", async () => {
  const there = await awaited();
  const [[host, port]] = there.to.disks as [[string, number]];
  const strangers = Array.from({ length: 3 * STRANGERS_MAX }, () => {
    const socket = connect(port, host);
    socket.on("error", () => undefined);
    return socket;
  });
  const open = () => strangers.filter(({ readyState }) => readyState === "open").length;
  await vi.waitFor(
    () => expect([open(), strangers.some(({ connecting }) => connecting)]).toEqual([64, false]),
    LONG,
  );
  const sent = await from.order(sendInstance(from.scene, here(), there.to, { leaves: false }));
  expect(sent.status).toBe("success");
  expect((await to.ended(there.id)).status).toBe("success");
  for (const socket of strangers) socket.destroy();
});

test("path traversal in task parameters is rejected", async () => {
  const [uuid, name] = ["../outside", "../../outside"];
  for (const [work, params] of [
    [EXPORT, { uuid, from: SELF }],
    [IMPORT, { uuid, export: "a", from: SELF }],
    [IMPORT, { uuid: "i-21", export: name, from: SELF }],
    [REMAKE, { uuid, disks: null }],
    [SETTLE, { uuid }],
    [SEND, { uuid, leaves: true, disks: [], key: "", certificate: "" }],
    [RECEIVE, { create: { uuid, system: "web", disks: [] }, handshake: "", certificate: "" }],
  ] as const) {
    const step: StepWish = { do: "hosts", work, timeout_ms: 10_000, tasks: [{ peer: SELF, params }] };
    expect(reasonOf(await from.order({ steps: [step], locks: [], log: [], host: null })), work).toContain(
      "malformed",
    );
  }
  // Below rules level 3, the registry accepts any string as an instance uuid.
  const wish = { ...wantInstance(7, { disk_template: "file" }), uuid, nics: [], host: SELF };
  await from.registry.submit({ type: "instance.create", ...wish }, { by: "a" });
  expect(await readdir(from.root)).not.toContain("outside");
  from.registry.state.instances.delete(uuid);
});

test("a transfer fails with a wrong, short or world-readable domain secret", async () => {
  const other = async (text: string, mode = 0o600) => {
    await writeFile(secretPath, text);
    await chmod(secretPath, mode);
  };
  const there = await awaited();
  await other("known to somebody else");
  expect(reasonOf(await from.order(sendInstance(from.scene, here(), there.to, { leaves: true })))).toContain(
    "HMAC is wrong",
  );
  const refused = await awaited((said) => ({ ...said, handshake: [100, "00", "00"] }));
  expect(reasonOf(await to.ended(refused.id))).toContain("don't share the same domain secret");
  for (const [text, mode, says] of [
    ["short", 0o600, "shorter than 20 characters"],
    [SECRET, 0o644, "every user of this host may read it"],
  ] as const) {
    await other(text, mode);
    expect(reasonOf(await from.order(prepareInstance(from.scene, here())))).toContain(says);
  }
  expect(statusHere()).toBe("running");
  await to.registry.submit({ type: "job.cancel", id: there.id }, { by: "a" });
  expect((await to.ended(there.id)).status).toBe("canceled");
});

// Python script that verifies muster's signatures with Ganeti's own code.
const JUDGE = `
import json, sys
from ganeti import utils
from ganeti.masterd import instance
secret, said = sys.argv[1], json.loads(sys.argv[2])
utils.LoadSignedX509Certificate(said["certificate"], secret)
places = [instance.CheckRemoteExportDiskInfo(secret, i, one) for i, one in enumerate(said["places"])]
theirs = instance.ComputeRemoteExportHandshake(secret)
print(json.dumps([places, instance.CheckRemoteExportHandshake(secret, said["handshake"]), theirs]))
`;

const isThere = existsSync(GANETI);
test.skipIf(!isThere)(
  "Ganeti verifies the signatures and detects the different transfer protocol (skipped without its modules)",
  async () => {
    const secret = await DomainSecret.read(secretPath);
    const { cert } = secret.identityOf(secret.drawName(Date.now()));
    const place = { host: "192.0.2.1", port: 4711, magic: "ab" };
    const said = {
      handshake: secret.handshake(),
      certificate: secret.signCertificate(cert),
      places: secret.signPlaces(place, 2),
    };
    const { stdout } = await python(["-c", JUDGE, SECRET, JSON.stringify(said)]);
    const [places, verdict, theirs] = JSON.parse(stdout) as [unknown, string, unknown];
    expect(places).toEqual([Object.values(place), Object.values(place)]);
    const other = "Clusters don't have the same remote import/export protocol";
    expect(verdict).toContain(other);
    expect(() => secret.checkHandshake(theirs)).toThrow(other);
  },
);
