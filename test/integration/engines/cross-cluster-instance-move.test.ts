import { once } from "node:events";
import { existsSync } from "node:fs";
import { chmod, mkdir, mkdtemp, open, readdir, readFile, rm, writeFile } from "node:fs/promises";
import { request } from "node:https";
import { connect } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";

import { afterAll, beforeAll, beforeEach, afterEach, expect, test, vi } from "vitest";

import { SystemClock } from "#agent/lib/clock/system-clock.ts";
import { DomainSecret } from "#agent/instances/transfer/cross-cluster-message-signing.ts";
import { deriveTlsIdentity } from "#agent/instances/transfer/tls-identity.ts";
import { identify } from "#agent/host/supervision/process-identity.ts";
import { AppError } from "#shared/errors/app-error.ts";
import {
  REMOTE_IMPORT_LOG_PREFIX,
  prepareInstance,
  RECEIVE_INSTANCE_TASK,
  receiveInstance,
  SEND_INSTANCE_TASK,
  sendInstance,
} from "#shared/instances/cross-cluster-moves.ts";
import { SETTLE_TASK } from "#shared/instances/job-steps.ts";
import { instanceView } from "#shared/instances/status-views.ts";
import {
  createInstance,
  EXPORT_TASK,
  IMPORT_TASK,
  RECREATE_DISKS_TASK,
} from "#shared/instances/operation-plans.ts";
import type { StepSpec } from "#shared/jobs/job-spec.ts";
import { UNAUTHENTICATED_CONNECTIONS_MAX } from "#shared/lib/limits.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import type { Job } from "#shared/registry/records/job.ts";
import { GANETI, python } from "#test/support/clients/ganeti-tools.ts";
import { makeInstanceSpec } from "#test/support/instances/instance-builders.ts";
import { LONG, SingleHostCluster, SELF } from "#test/support/single-host-cluster.ts";

// Tests moving an instance between clusters, including failures during the move.

const IMAGES = [
  { name: "web", kind: "process", command: ["sh", "-c", "echo began >>began; exec sleep 1000"], user: null },
] as const;
const SECRET = "known to both clusters";

let directory: string;
let secretPath: string;
let from: SingleHostCluster;
let to: SingleHostCluster;
/**
 * When set, the source host's clock advances a minute per read, and its sleeps last only until the destination tries to
 * create the instance.
 */
let isFastForwarding: boolean;
let createRequested: PromiseWithResolvers<void>;
let count: number;

beforeAll(async () => {
  directory = await mkdtemp(join(tmpdir(), "muster-secrets-"));
  secretPath = join(directory, "secret");
});
afterAll(() => rm(directory, { recursive: true }));

beforeEach(async () => {
  // Write the secret with a BOM and CRLF, as a Windows editor would.
  await writeFile(secretPath, `\u{FEFF}${SECRET}\r\n`);
  await chmod(secretPath, 0o600);
  [isFastForwarding, count] = [false, 21];
  createRequested = Promise.withResolvers();
  const image = new SystemClock();
  let aheadMs = 0;
  const monotonicMs = () => image.monotonicMs() + (aheadMs += isFastForwarding ? 60_000 : 0);
  const sleep = (ms: number, signal?: AbortSignal) =>
    isFastForwarding ? createRequested.promise.then(() => image.sleep(1, signal)) : image.sleep(ms, signal);
  const clock = Object.assign(new SystemClock(), { monotonicMs, sleep });
  from = await SingleHostCluster.create({ imageSettings: IMAGES, secretPath, clock });
  to = await SingleHostCluster.create({ imageSettings: IMAGES, secretPath });
  const disks = [1, 2].map((n) => ({ uuid: `old-${n}`, name: null, size: 1024 }));
  await from.runJob(createInstance(from.clusterView, makeInstanceSpec(21, { disk_template: "file", disks })));
  await writeFile(join(from.root, "disks", "i-21", "disk-old-2"), "precious", { flag: "r+" });
});
afterEach(async () => {
  await from[Symbol.asyncDispose]();
  await to[Symbol.asyncDispose]();
});

const sourceInstance = (): Instance => from.registry.state.instances.get("i-21") as Instance;
const sourceStatus = () => instanceView(from.clusterView, sourceInstance()).status;
const destinationDisks = () => readdir(join(to.root, "disks"));

interface Prepared {
  readonly handshake: unknown;
  readonly x509_key_name: unknown;
  readonly x509_ca: string;
}

/** Starts an import and waits until the destination listens. Returns its job id and connection details. */
async function prepareImport(change: (offer: Prepared) => Prepared = (offer) => offer) {
  const { ops } = await from.runJob(prepareInstance(from.clusterView, sourceInstance()));
  const [offer] = (ops[0]?.result ?? []) as [Prepared];
  const { handshake, x509_ca: certificate, x509_key_name: key } = change(offer);
  const disks = [1, 2].map((n) => ({ uuid: `new-${n}`, name: null, size: 1024 }));
  count += 1;
  const spec = makeInstanceSpec(count, { name: sourceInstance().name, disk_template: "file", disks });
  const id = await to.submit(receiveInstance(to.clusterView, spec, { handshake, certificate }));
  const line = await vi.waitFor(() => {
    const job = to.registry.state.jobs.get(id) as Job;
    const found = job.log.find(({ text }) => text.startsWith(REMOTE_IMPORT_LOG_PREFIX));
    if (found === undefined && job.status === "running") throw new Error("not yet");
    return found?.text.slice(REMOTE_IMPORT_LOG_PREFIX.length) ?? "{}";
  }, LONG);
  const place = JSON.parse(line) as { disks: unknown[]; x509_ca: string };
  return { id, to: { disks: place.disks, certificate: place.x509_ca, key } };
}

const reasonOf = (job: Job): string => JSON.stringify(job.ops[0]?.error);

test("a moved instance is removed from the source and runs at the destination with its disks", async () => {
  const before = await from.pidOf("i-21");
  const destination = await prepareImport();
  expect(identify(before), "it runs until somebody can take it").not.toBeNull();
  expect(await destinationDisks()).toEqual([]);
  const sent = await from.submit(
    sendInstance(from.clusterView, sourceInstance(), destination.to, { leaves: true }),
  );
  expect(await to.waitForJob(destination.id)).toMatchObject({ status: "success" });
  expect(await from.waitForJob(sent)).toMatchObject({ status: "success" });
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
  const destination = await prepareImport();
  await to.runJob(createInstance(to.clusterView, makeInstanceSpec(23, { name: sourceInstance().name })));
  const sent = await from.runJob(
    sendInstance(from.clusterView, sourceInstance(), destination.to, { leaves: true }),
  );
  expect(reasonOf(sent)).toContain("already");
  expect((await to.waitForJob(destination.id)).status).toBe("error");
  await vi.waitFor(() => expect(sourceStatus()).toBe("running"), LONG);
  expect(await destinationDisks()).toEqual(["i-23"]);
});

test("if the destination host is down, the instance keeps running at the source", async () => {
  const destination = await prepareImport();
  const before = await from.pidOf("i-21");
  await to.stop();
  const sent = await from.runJob(
    sendInstance(from.clusterView, sourceInstance(), destination.to, { leaves: true }),
  );
  expect(reasonOf(sent)).toContain("nothing has changed here");
  expect(await from.pidOf("i-21"), "it was not even stopped").toBe(before);
  await to.start();
});

test("the source instance stays down while the outcome of the move is unknown", async () => {
  const destination = await prepareImport();
  const { registry } = to;
  const submit = registry.submit.bind(registry);
  const createUnblocked = Promise.withResolvers<void>();
  registry.submit = async (command, options) => {
    if (command.type === "instance.create") {
      createRequested.resolve();
      await createUnblocked.promise;
    }
    return submit(command, options);
  };
  using _watch = from.registry.onChange(() => {
    isFastForwarding ||= sourceInstance().wanted === "down";
  });
  const sent = await from.runJob(
    sendInstance(from.clusterView, sourceInstance(), destination.to, { leaves: true }),
  );
  expect(reasonOf(sent)).toContain("check there before you start or delete the instance here");
  expect(sourceStatus()).toBe("ADMIN_down");
  createUnblocked.resolve();
  expect((await to.waitForJob(destination.id)).status).toBe("success");
  expect(await to.pidOf("i-22")).not.toBe(0);
});

test("a source agent restarted after the transfer completes the move without resending", async () => {
  const destination = await prepareImport();
  const { registry } = from;
  const submit = registry.submit.bind(registry);
  const reportAttempted = Promise.withResolvers<void>();
  registry.submit = (command, options) => {
    if (command.type !== "job.report" || command.outcome === undefined) return submit(command, options);
    reportAttempted.resolve();
    return Promise.reject(new AppError("quorum_lost", { leader: null, missing: [] }));
  };
  const id = await from.submit(
    sendInstance(from.clusterView, sourceInstance(), destination.to, { leaves: true }),
  );
  await reportAttempted.promise;
  await from.stop();
  registry.submit = submit;
  await from.start();
  expect((await from.waitForJob(id)).status).toBe("success");
  expect(registry.state.instances.size).toBe(0);
  expect((await to.waitForJob(destination.id)).status).toBe("success");
});

test("a destination agent restarted after registering the instance completes the import", async () => {
  const destination = await prepareImport();
  const { registry } = to;
  using _watch = registry.onChange(() => {
    if (registry.state.instances.has("i-22") && !isFastForwarding) {
      isFastForwarding = true;
      void to.stop().then(() => to.start());
    }
  });
  await from.runJob(sendInstance(from.clusterView, sourceInstance(), destination.to, { leaves: true }));
  expect((await to.waitForJob(destination.id)).status).toBe("success");
  await using disk = await open(join(to.root, "disks", "i-22", "disk-new-2"));
  expect((await disk.read(Buffer.alloc(8), 0, 8, 0)).buffer.toString()).toBe("precious");
  expect(from.registry.state.instances.get("i-21")?.wanted ?? "gone").not.toBe("up");
});

test("partially received disks are removed after the destination agent restarts", async () => {
  const { id } = await prepareImport();
  await to.stop();
  for (const uuid of ["i-22", "i-9"])
    await mkdir(join(to.root, "disks", `${uuid}.arriving`), { recursive: true });
  await to.start();
  expect(await destinationDisks()).not.toContain("i-9.arriving");
  expect(reasonOf(await to.waitForJob(id))).toContain("restarted during the disk transfer");
  expect(await destinationDisks()).toEqual([]);
});

test("the endpoint details in the job log are not enough to upload disks", async () => {
  const destination = await prepareImport();
  const [[host, port, magic]] = destination.to.disks as [[string, number, string]];
  const outsiders = [
    {},
    deriveTlsIdentity("of somebody else", "x", { from: new Date(0), until: new Date(4e12) }),
  ];
  for (const outsider of outsiders) {
    const path = `/${magic}`;
    const delivery = request({ host, port, path, method: "PUT", rejectUnauthorized: false, ...outsider });
    delivery.end("anything");
    await expect(once(delivery, "response")).rejects.toThrow();
  }
  const sent = await from.runJob(
    sendInstance(from.clusterView, sourceInstance(), destination.to, { leaves: false }),
  );
  expect(sent.status).toBe("success");
  expect((await to.waitForJob(destination.id)).status).toBe("success");
  // The instance was copied rather than moved, so it also runs at the source.
  await vi.waitFor(() => expect(sourceStatus()).toBe("running"), LONG);
});

test("idle unauthenticated connections are capped and do not block the transfer", async () => {
  const destination = await prepareImport();
  const [[host, port]] = destination.to.disks as [[string, number]];
  const outsiders = Array.from({ length: 3 * UNAUTHENTICATED_CONNECTIONS_MAX }, () => {
    const socket = connect(port, host);
    socket.on("error", () => undefined);
    return socket;
  });
  const open = () => outsiders.filter(({ readyState }) => readyState === "open").length;
  await vi.waitFor(
    () => expect([open(), outsiders.some(({ connecting }) => connecting)]).toEqual([64, false]),
    LONG,
  );
  const sent = await from.runJob(
    sendInstance(from.clusterView, sourceInstance(), destination.to, { leaves: false }),
  );
  expect(sent.status).toBe("success");
  expect((await to.waitForJob(destination.id)).status).toBe("success");
  for (const socket of outsiders) socket.destroy();
});

test("path traversal in task parameters is rejected", async () => {
  const [uuid, name] = ["../outside", "../../outside"];
  for (const [work, params] of [
    [EXPORT_TASK, { uuid, from: SELF }],
    [IMPORT_TASK, { uuid, export: "a", from: SELF }],
    [IMPORT_TASK, { uuid: "i-21", export: name, from: SELF }],
    [RECREATE_DISKS_TASK, { uuid, disks: null }],
    [SETTLE_TASK, { uuid }],
    [SEND_INSTANCE_TASK, { uuid, leaves: true, disks: [], key: "", certificate: "" }],
    [RECEIVE_INSTANCE_TASK, { create: { uuid, system: "web", disks: [] }, handshake: "", certificate: "" }],
  ] as const) {
    const step: StepSpec = { do: "hosts", work, timeout_ms: 10_000, tasks: [{ peer: SELF, params }] };
    expect(reasonOf(await from.runJob({ steps: [step], locks: [], log: [], host: null })), work).toContain(
      "malformed",
    );
  }
});

test("a transfer fails with a wrong, short or world-readable domain secret", async () => {
  const other = async (text: string, mode = 0o600) => {
    await writeFile(secretPath, text);
    await chmod(secretPath, mode);
  };
  const destination = await prepareImport();
  await other("known to somebody else");
  expect(
    reasonOf(
      await from.runJob(sendInstance(from.clusterView, sourceInstance(), destination.to, { leaves: true })),
    ),
  ).toContain("HMAC is wrong");
  const refused = await prepareImport((offer) => ({ ...offer, handshake: [100, "00", "00"] }));
  expect(reasonOf(await to.waitForJob(refused.id))).toContain("don't share the same domain secret");
  for (const [text, mode, expectedError] of [
    ["short", 0o600, "must have at least 20 characters"],
    [SECRET, 0o644, "accessible to every user of this host"],
  ] as const) {
    await other(text, mode);
    expect(reasonOf(await from.runJob(prepareInstance(from.clusterView, sourceInstance())))).toContain(
      expectedError,
    );
  }
  expect(sourceStatus()).toBe("running");
  await to.registry.submit({ type: "job.cancel", id: destination.id }, { by: "a" });
  expect((await to.waitForJob(destination.id)).status).toBe("canceled");
});

// Python script that verifies muster's signatures with Ganeti's own code.
const VERIFY_SCRIPT = `
import json, sys
from ganeti import utils
from ganeti.masterd import instance
secret, said = sys.argv[1], json.loads(sys.argv[2])
utils.LoadSignedX509Certificate(said["certificate"], secret)
places = [instance.CheckRemoteExportDiskInfo(secret, i, one) for i, one in enumerate(said["places"])]
theirs = instance.ComputeRemoteExportHandshake(secret)
print(json.dumps([places, instance.CheckRemoteExportHandshake(secret, said["handshake"]), theirs]))
`;

const hasGaneti = existsSync(GANETI);
test.skipIf(!hasGaneti)(
  "Ganeti verifies the signatures and detects the different transfer protocol (skipped without its modules)",
  async () => {
    const secret = await DomainSecret.read(secretPath);
    const { cert } = await secret.identityOf(secret.generateKeyName(Date.now()));
    const place = { host: "192.0.2.1", port: 4711, magic: "ab" };
    const offer = {
      handshake: secret.handshake(),
      certificate: secret.signCertificate(cert),
      places: secret.signEndpoints(place, 2),
    };
    const { stdout } = await python(["-c", VERIFY_SCRIPT, SECRET, JSON.stringify(offer)]);
    const [places, verdict, theirs] = JSON.parse(stdout) as [unknown, string, unknown];
    expect(places).toEqual([Object.values(place), Object.values(place)]);
    const other = "Clusters don't have the same remote import/export protocol";
    expect(verdict).toContain(other);
    expect(() => secret.checkHandshake(theirs)).toThrow(other);
  },
);
