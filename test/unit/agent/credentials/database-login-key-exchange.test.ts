import { cp, mkdtemp, readdir, rm, stat, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";

import { afterEach, beforeEach, expect, test, vi } from "vitest";

import { SystemClock } from "#agent/lib/clock/system-clock.ts";
import { LoginKeyExchange } from "#agent/credentials/database-login-key-exchange.ts";
import { LoginKeyFiles } from "#agent/credentials/database-login-key-files.ts";
import { LoginKey } from "#agent/credentials/database-login-cipher.ts";
import { FakeMesh, type FakeTransport } from "#test/support/fakes/fake-mesh.ts";
import { LocalRegistry } from "#test/support/fakes/in-memory-registry.ts";
import { RecordingLog } from "#test/support/fakes/recording-log.ts";
import { makeCluster, makeMember } from "#test/support/registry-log.ts";

const LONG = { timeout: 20_000 };
const BY = { by: "agent" };

interface Host {
  readonly dir: string;
  readonly files: LoginKeyFiles;
  readonly exchange: LoginKeyExchange;
  readonly transport: FakeTransport;
}

let stack: AsyncDisposableStack;
let root: string;
let mesh: FakeMesh;
let registry: LocalRegistry;
const clock = new SystemClock();
const log = new RecordingLog();

beforeEach(async () => {
  stack = new AsyncDisposableStack();
  root = await mkdtemp(join(tmpdir(), "muster-login-keys-"));
  stack.defer(() => rm(root, { recursive: true }));
  mesh = new FakeMesh({ clock });
  registry = new LocalRegistry();
  await registry.submit(makeCluster(makeMember(1)), BY);
  for (const n of [2, 3]) {
    const member = makeMember(n);
    await registry.submit({ type: "member.add", member }, BY);
    await registry.submit({ type: "member.activate", peer: `peer-${n}` }, BY);
  }
});
afterEach(() => stack.disposeAsync());

async function start(peer: string): Promise<Host> {
  const dir = join(root, peer);
  const files = new LoginKeyFiles(dir, { log });
  await files.read();
  const transport = mesh.join(peer);
  const exchange = stack.use(new LoginKeyExchange({ files, transport, clock, log }));
  exchange.start(registry);
  return { dir, files, exchange, transport };
}

const activateKey = (id: string) =>
  registry.submit({ type: "login_key.use", id, instead_of: null, as_of: 0 }, BY);

test("a new key is persisted by all reported holders and fetched by hosts that start later", async () => {
  const [one, two] = [await start("peer-1"), await start("peer-2")];
  const { id, holders } = await one.exchange.distribute(["peer-1", "peer-2", "peer-3"]);
  expect([...holders]).toEqual(["peer-1", "peer-2"]);
  for (const { dir } of [one, two]) {
    expect(await readdir(dir)).toEqual([`${id}.key`]);
    expect((await stat(join(dir, `${id}.key`))).mode & 0o777).toBe(0o600);
    const again = new LoginKeyFiles(dir, { log });
    await again.read();
    expect(again.keys.get(id)?.id).toBe(id);
  }
  // Retries distribute the same key until it is activated.
  expect((await one.exchange.distribute([])).id).toBe(id);
  await activateKey(id);
  const three = await start("peer-3");
  await vi.waitFor(() => expect(three.files.keys.has(id)).toBe(true), LONG);
  expect((await one.exchange.distribute([])).id).not.toBe(id);
});

test("never reuses a key distributed before a member's removal, or a formerly active key", async () => {
  const one = await start("peer-1");
  const { id } = await one.exchange.distribute(["peer-1", "peer-2"]);
  await registry.submit({ type: "member.remove", peer: "peer-2" }, BY);
  const { id: second } = await one.exchange.distribute(["peer-1"]);
  expect(second).not.toBe(id);
  await activateKey(second);
  await registry.submit({ type: "login_key.use", id: "of-another-leader", instead_of: second, as_of: 0 }, BY);
  expect((await one.exchange.distribute(["peer-1"])).id).not.toBe(second);
});

test("handles key activation and member removal that arrive in a snapshot", async () => {
  const [one, two] = [await start("peer-1"), await start("peer-2")];
  const { id } = await one.exchange.distribute([]);
  registry.applyAsSnapshot({ type: "login_key.use", id, instead_of: null, as_of: 0 });
  await vi.waitFor(() => expect(two.files.keys.has(id)).toBe(true), LONG);
  const next = await one.exchange.distribute(["peer-2"]);
  registry.applyAsSnapshot({ type: "member.remove", peer: "peer-2" });
  expect((await one.exchange.distribute([])).id).not.toBe(next.id);
});

test("serves requests from members only", async () => {
  const one = await start("peer-1");
  const { id } = await one.exchange.distribute([]);
  const request = (from: FakeTransport, method: string, body: object) =>
    from.request("peer-1", "control", method, { ...body }, { timeoutMs: 10_000 });
  const nonMember = mesh.join("stranger");
  await expect(request(nonMember, "login-keys.get", { id })).rejects.toMatchObject({ kind: "forbidden" });
  const key = LoginKey.generate().secret.toString("base64url");
  await expect(request(nonMember, "login-keys.keep", { key })).rejects.toMatchObject({ kind: "forbidden" });
  expect(one.files.keys.size).toBe(1);
  const member = mesh.join("peer-2");
  expect(await request(member, "login-keys.get", { id })).toEqual({ key: expect.any(String) });
  expect(await request(member, "login-keys.get", { id: "unknown" })).toEqual({ key: null });
  await expect(request(member, "login-keys.keep", { key: "short" })).rejects.toMatchObject({
    kind: "peer_refused",
  });
});

test("marks a key lost once all members lack it, until its file is restored", async () => {
  const key = LoginKey.generate();
  await activateKey(key.id);
  const one = await start("peer-1");
  await start("peer-2");
  expect(one.exchange.isLost(key.id)).toBe(false);
  await start("peer-3");
  await vi.waitFor(() => expect(one.exchange.isLost(key.id)).toBe(true), LONG);
  // Write the key as a Windows editor might: UTF-16 with BOM and CRLF.
  const text = `\uFEFF${key.secret.toString("base64url")}\r\n`;
  const file = join(root, "kept.key");
  await writeFile(file, Buffer.from(text, "utf16le"));
  await cp(file, join(one.dir, "kept.key"), { recursive: true });
  one.exchange.requestKey("another one");
  await vi.waitFor(() => expect(one.files.keys.has(key.id)).toBe(true), LONG);
  expect(one.exchange.isLost(key.id)).toBe(false);
});
