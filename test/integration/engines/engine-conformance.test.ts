import { randomUUID } from "node:crypto";
import { chmod, cp, mkdtempDisposable, stat, truncate } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";

import { afterEach, beforeEach, describe, expect, test, vi } from "vitest";

import type { DesiredEngineState, Login } from "#agent/databases/engines/engine-interface.ts";
import { createLeaseHandlers } from "#agent/databases/engines/lease-handlers.ts";
import { DRIVERS } from "#agent/databases/engines/supported-engines.ts";
import { memoryBytesToLoad } from "#agent/databases/backups/verify-dump.ts";
import { ClientTls } from "#agent/databases/proxy/client-tls.ts";
import { ReplicaSetPort } from "#agent/databases/proxy/replica-set-listener.ts";
import { WorkloadPath } from "#agent/lib/files/workload-path.ts";
import { runTool } from "#agent/lib/run-tool.ts";
import { connectionUrlOf } from "#shared/databases/connection-url.ts";
import { ENGINE_LOGIC } from "#shared/databases/engines/engine-logic.ts";
import { isLoading } from "#shared/databases/ha/readiness.ts";
import { holdsData } from "#shared/databases/ha/replica-set-view.ts";
import { EngineKind, ENGINES } from "#shared/model/engine-kinds.ts";
import type { Primary } from "#shared/registry/records/replica-set-primary.ts";
import { freePort } from "#test/support/fleet/free-port.ts";
import { APPLICATION } from "#test/support/instances/application-login.ts";
import { engineSuite } from "#test/support/suites/database-engines.ts";
import { FIXTURES } from "./conformance-fixtures.ts";
import { HostedInstance } from "./hosted-database-fixture.ts";

// Every engine passes the same tests, with its real program. `engineSuite` covers configuration, replication and
// fencing, and the models pass it too. The tests here cover the rest of the driver, and hold the traits against the engine.

const HOST = "127.0.0.1";
const LONG = { timeout: 30_000 };
const SET = "5d2a1a4e-3f0c-4b8e-9a51-0c6f7e1b2d3a";
const STANDALONE: DesiredEngineState = {
  user: APPLICATION,
  replUser: { name: "copier", password: "kept-by-the-copier" },
  cfg: {},
  replicaSet: null,
};
const NO_PRIMARY = { former: null } as Primary;

type SetFields = Partial<NonNullable<DesiredEngineState["replicaSet"]>>;

/** `MUSTER_TEST_ENGINE` selects one, to repeat the tests with another of its releases. */
const KINDS = EngineKind.enum.filter((kind) => kind === (process.env["MUSTER_TEST_ENGINE"] ?? kind));

for (const kind of KINDS) engineSuite(kind, FIXTURES[kind].harness);

describe.each(KINDS)("%s, as the agent hosts it", (kind) => {
  const [traits, logic, driver] = [ENGINES[kind], ENGINE_LOGIC[kind], DRIVERS[kind]];
  let stack: AsyncDisposableStack;

  beforeEach(async () => {
    stack = new AsyncDisposableStack();
    await driver.load();
  });
  afterEach(() => stack.disposeAsync());

  const urlOf = (port: number, { name: user, password }: Login = APPLICATION): string =>
    connectionUrlOf(kind, `${HOST}:${port}`, { user, password, isSecure: false })
      // All logins name the application's database.
      .replace(/\/[^/@]+$/, `/${APPLICATION.name}`);
  const connect = async (port: number, login?: Login) =>
    stack.use(await FIXTURES[kind].connect(urlOf(port, login)));
  const succeeds = (work: Promise<unknown>): Promise<boolean> =>
    work.then(
      () => true,
      () => false,
    );

  /** Starts a database. Its uuid is new unless given. */
  async function start(uuid: string = randomUUID(), before?: (workDir: string) => Promise<void>) {
    const port = await freePort();
    const one = stack.use(
      await HostedInstance.start({ engine: kind, uuid, listen: { address: HOST, port } }, before),
    );
    const self = { uuid, address: `${HOST}:${port}` };
    const asPrimary = (fields: SetFields = {}): DesiredEngineState => ({
      ...STANDALONE,
      replicaSet: { uuid: SET, master: self, peers: [], ...fields },
    });
    return { one, port, self, asPrimary };
  }

  /** Starts the primary of a new set, and writes the key `first`. */
  async function startPrimary(fields?: SetFields) {
    const started = await start();
    const { one, port, asPrimary } = started;
    await vi.waitFor(() => one.engine.configure(asPrimary(fields)), LONG);
    await one.engine.promote({ after: null, timeoutMs: LONG.timeout });
    const client = await connect(port);
    await client.write("first", "1");
    return { ...started, client };
  }

  async function addReplica(primary: Awaited<ReturnType<typeof startPrimary>>) {
    const replica = await start();
    await primary.one.engine.configure(primary.asPrimary({ peers: [replica.self] }));
    const desired = replica.asPrimary({ master: primary.self, peers: [primary.self] });
    await vi.waitFor(() => replica.one.engine.configure(desired), LONG);
    await vi.waitFor(async () => expect(await (await connect(replica.port)).read("first")).toBe("1"), LONG);
    return { ...replica, desired };
  }

  /** Returns the report of a restarted database, once it has loaded its data. */
  const loadedReport = (one: HostedInstance, desired: DesiredEngineState) =>
    vi.waitFor(async () => {
      await one.engine.load(desired);
      const report = await one.engine.report();
      expect(isLoading(report)).toBe(false);
      return report;
    }, LONG);

  /** Dumps a database, and returns a private copy of the files. */
  async function copyOfDump({ engine }: HostedInstance) {
    const { directory: from, files, memoryBytes } = await vi.waitUntil(() => engine.dump(), LONG);
    const { path: directory } = stack.use(await mkdtempDisposable(join(tmpdir(), "muster-dump-")));
    for (const name of files) {
      await cp(join(from, name), join(directory, name));
      await chmod(join(directory, name), 0o644);
    }
    await engine.releaseDump();
    return {
      directory,
      files,
      memoryBytes: memoryBytesToLoad(memoryBytes),
      signal: AbortSignal.timeout(LONG.timeout),
    };
  }

  test("the installed program's release is the one that its database reports", async () => {
    const { one } = await startPrimary();
    const { stdout } = await runTool([(await driver.findProgram())?.path ?? "", "--version"], LONG);
    const { version, product = kind } = await one.engine.report();
    expect(driver.parseRelease(stdout)).toEqual({ version, product });
    expect(driver.parseRelease("command not found")).toBeNull();
    expect(logic.canRead({ version, product }, { version, product })).toBe(true);
    expect(logic.canRead({ version, product }, { version: "999.0", product })).toBe(false);
  });

  test("the engine's client logs in with the connection URL", async () => {
    const { port, client } = await startPrimary();
    expect(await client.read("first")).toBe("1");
    await expect(connect(port, { ...APPLICATION, password: "wrong" })).rejects.toThrow();
  });

  test("further logins and former passwords work if the trait says so", async () => {
    const { one, port, asPrimary } = await startPrimary();
    const further = { name: "reports", password: "for-the-reports", role: "read-only" } as const;
    const former = { ...APPLICATION, password: "former", untilMs: Date.now() + 3_600_000 };
    await one.engine.configure({ ...asPrimary(), logins: [further], previousPasswords: [former] });
    expect(await succeeds(connect(port, further))).toBe(traits.hasFurtherLogins);
    expect(await succeeds(connect(port, former))).toBe(traits.hasPasswordGrace);
  });

  test("the memory option has the stated default, and takes bytes", async () => {
    const one = await stack.use(await FIXTURES[kind].harness()).start();
    const { option, defaultBytes } = traits.memory;
    await one.engine.configure(STANDALONE);
    expect(Number(await one.option(option)) || null).toBe(defaultBytes);
    const larger = { ...STANDALONE, cfg: { [option]: 2 ** 30 } };
    await one.engine.configure(larger);
    if ((await one.engine.report()).pendingOptions !== undefined) {
      await one.restart();
      await one.engine.configure(larger);
    }
    expect(Number(await one.option(option))).toBe(2 ** 30);
  });

  test("a safe primary itself waits for its replica to have a write, if the trait says so", async () => {
    const primary = await startPrimary();
    const replica = await addReplica(primary);
    await primary.one.engine.configure(primary.asPrimary({ peers: [replica.self], promise: "safe" }));
    await vi.waitFor(() => primary.client.write("replicated", "1"), LONG);
    replica.one.signal("SIGSTOP");
    stack.defer(() => replica.one.kill());
    expect(await succeeds(primary.client.write("alone", "1"))).toBe(!traits.hasQuorum);
  });

  test("positions order a primary and the replica that has missed a write", async () => {
    const primary = await startPrimary();
    const replica = await addReplica(primary);
    const behind = await replica.one.engine.report();
    await replica.one.kill();
    await primary.client.write("missed", "1");
    const ahead = await primary.one.engine.report();
    const { reaches } = traits.comparator;
    expect([reaches(ahead.position, behind.position), reaches(behind.position, ahead.position)]).toEqual([
      true,
      false,
    ]);
    const reported = [ahead, behind].map((report) => ({ node: report.uuid ?? "", report }));
    const [first, second] = logic.withPositions(reported, NO_PRIMARY);
    expect(first?.end).toBeGreaterThan(second?.end ?? Infinity);
    expect(logic.isPositionExact(ahead)).toBe(true);
    expect(logic.hasDiverged(behind, ahead)).toBe(false);
  });

  test("a crashed primary loads flushed data read-only, and keeps its position if the trait says so", async () => {
    const primary = await startPrimary();
    const { one, port, client } = primary;
    const replica = await addReplica(primary);
    const desired = primary.asPrimary({ peers: [replica.self] });
    await replica.one.kill();
    await vi.waitUntil(() => one.engine.flush(), LONG);
    const { position } = await one.engine.report();
    await client.write("unreported", "1");
    await one.kill();
    await one.reopen();
    const report = await loadedReport(one, desired);
    expect([report.takesWrites, holdsData(report, kind)]).toEqual([false, true]);
    const { progress, survivesCrash } = traits.comparator;
    expect(progress(report.position) > progress(position)).toBe(survivesCrash);
    expect(logic.isPositionExact(report)).toBe(survivesCrash);
    await one.engine.configure(desired);
    expect(await (await connect(port)).read("first")).toBe("1");
  });

  test("a former primary's clients are disconnected once another node accepts writes", async () => {
    const former = await startPrimary();
    const next = await addReplica(former);
    const position = await former.one.engine.fenceWrites();
    await next.one.engine.promote({ after: position, timeoutMs: LONG.timeout });
    await next.one.engine.configure(next.asPrimary({ peers: [former.self] }));
    await former.one.engine.disconnectWriters();
    await former.one.engine.configure(former.asPrimary({ master: next.self, peers: [next.self] }));
    await vi.waitFor(() => expect(former.client.read("first")).rejects.toThrow(), LONG);
  });

  test("a replica whose data files are removed starts empty", async () => {
    const { one, desired } = await addReplica(await startPrimary());
    const { directory, names } = await one.hosted.data();
    await one.kill();
    await one.engine.resetDataState();
    for (const name of (await one.hosted.data()).names) await directory.below(name).remove();
    await one.hosted.clearUpstream();
    await one.reopen();
    expect(names).not.toEqual([]);
    expect(holdsData(await loadedReport(one, desired), kind)).toBe(false);
  });

  test("the driver has the optional parts that the traits announce", async () => {
    const { hosted } = (await startPrimary()).one;
    expect(hosted.sharding !== null).toBe(traits.shards);
    expect(driver.imports !== null).toBe(traits.hasRdbFormat);
    expect(hosted.leaseRecipient.engine).toBe(kind);
    await hosted.completeUpgrade?.({
      isReconfiguration: false,
      desired: () => undefined,
      appendLog: () => {},
    });
    // `engineSuite` lets leases expire without a watchdog, unless the harness can start one.
    const tested = await stack.use(await FIXTURES[kind].harness()).start();
    const { enforcement } = createLeaseHandlers(() => () => {}).handlers[kind];
    expect(enforcement !== null).toBe("startWatchdog" in tested);
  });

  const { protocol } = traits;
  if (protocol !== null)
    test("the protocol's read filter passes reads to a primary, and no writes", async () => {
      const { port: target, client } = await startPrimary({ hasReadPort: true });
      const port = await freePort();
      const readOnly = { protocol, login: APPLICATION };
      const proxy = new ReplicaSetPort(
        { admit: () => () => {}, onChange: () => {}, tls: new ClientTls() },
        { replicaset: SET, port, target: { host: HOST, port: target }, term: 0, safe: null, readOnly },
      );
      stack.defer(() => proxy.close());
      proxy.listen([HOST]);
      const reader = await connect(port);
      await expect(reader.write("first", "2")).rejects.toThrow();
      expect([await reader.read("first"), await client.read("first")]).toEqual(["1", "1"]);
    });

  if (!traits.hasDumps) return;

  test("a dump passes verification, and another database starts from it", async () => {
    const { one: original } = await startPrimary();
    for (const fitsInMemory of [true, false])
      await driver.verifyDump(await copyOfDump(original), fitsInMemory);
    const dump = await copyOfDump(original);
    const [uuid, replicaset] = [randomUUID(), randomUUID()];
    await driver.rewriteIdentity(dump, { uuid, replicaset });
    const { one, port, asPrimary } = await start(uuid, (workDir) =>
      cp(dump.directory, workDir, { recursive: true }),
    );
    await vi.waitFor(() => one.engine.configure(asPrimary({ uuid: replicaset })), LONG);
    await one.engine.promote({ after: null, timeoutMs: LONG.timeout });
    expect(await (await connect(port)).read("first")).toBe("1");
    expect(await driver.uuidOf(one.workDir)).toBe(traits.storesSetUuid ? uuid : null);
  });

  test.each([true, false])(
    "a truncated dump fails verification (fits in memory: %s)",
    async (fitsInMemory) => {
      const dump = await copyOfDump((await startPrimary()).one);
      for (const path of dump.files.map((name) => join(dump.directory, name)))
        await truncate(path, Math.floor((await stat(path)).size / 2));
      await expect(driver.verifyDump(dump, fitsInMemory)).rejects.toThrow("cannot be opened");
    },
  );

  const { imports } = driver;
  if (imports === null) return;

  test("the engine's own dump and server can be imported", async () => {
    const { one } = await startPrimary();
    const { directory, files } = await copyOfDump(one);
    expect(
      await imports.describeDump(new WorkloadPath(directory).below(...(files as [string]))),
    ).not.toBeNull();
    const external = await stack.use(await FIXTURES[kind].harness()).start();
    const source = { address: external.self.address, login: null };
    const { version } = await one.engine.report();
    expect(await imports.probeSource(source)).toMatchObject({ release: { version }, upstream: null });
    expect(await imports.readSourceSettings(source)).toMatchObject({ modules: [] });
    const quiet = await imports.probeQuietSource(source, one.clock, AbortSignal.timeout(LONG.timeout));
    expect(quiet.databases).toBe(0);
  });
});
