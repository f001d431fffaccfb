import { chmod, mkdir, open, rm, writeFile } from "node:fs/promises";
import { join } from "node:path";

import { afterAll, beforeAll, expect, test, vi } from "vitest";

import type { DatabaseAccess } from "#shared/contract/databases.ts";
import { connectToPostgres } from "#test/integration/engines/postgres-fixture.ts";
import { MusterCommand } from "#test/support/clients/muster-command.ts";
import { killProcessesUnder, TestFleet, type AgentProcess } from "#test/support/fleet/agent-processes.ts";

// A PostgreSQL replica that is damaged, has another collation or is empty. The tests build on each other.

const LONG = { timeout: 90_000, interval: 200 };
const READ_PORT = 15_433;
const ROWS = 1000;

const stack = new AsyncDisposableStack();
let hosts: AgentProcess[];
let shop: DatabaseAccess;

async function valueAt(address: string, query: string): Promise<unknown> {
  await using session = await connectToPostgres(`postgresql://shop:${shop.password}@${address}/shop`);
  return (await session.client.query({ text: query, rowMode: "array" })).rows[0]?.[0];
}

const addressOn = ({ name }: AgentProcess) => shop.nodes.find(({ host }) => host === name)?.address ?? "";
const countOn = (host: AgentProcess) => valueAt(addressOn(host), "SELECT count(id)::int FROM orders");
const cli = () => new MusterCommand(hosts.find(({ running }) => running) as AgentProcess);
const status = async () => (await cli().run("status")).out;

/** Returns the hosts, the primary's first, once the replicas on all running ones follow it. */
function settled(): Promise<[AgentProcess, AgentProcess, AgentProcess]> {
  return vi.waitFor(async () => {
    const { nodes } = await cli().databases("show", "shop");
    const ordered = nodes.map(({ host }) => hosts.find(({ name }) => name === host) as AgentProcess);
    const states = nodes.filter((_, at) => ordered[at]?.running).map(({ state }) => state);
    expect(states).toEqual(["writes", ...states.slice(1).map(() => "follows")]);
    return ordered as [AgentProcess, AgentProcess, AgentProcess];
  }, LONG);
}

async function cutPower(host: AgentProcess): Promise<void> {
  await host.stop("SIGKILL");
  await killProcessesUnder(host.dir);
}

beforeAll(async () => {
  hosts = await stack.use(await TestFleet.create()).startCluster(3);
  shop = await cli().databases("create", "shop", "--engine", "postgres", "--memory", "128M");
  await cli().runJson("databases", "change", "shop", "--read-port", String(READ_PORT));
  await valueAt(
    addressOn((await settled())[0]),
    `CREATE TABLE orders AS SELECT generate_series(1, ${ROWS}) AS id`,
  );
}, 180_000);
afterAll(() => stack.disposeAsync());

test.each([
  ["a standby", 1],
  ["the primary", 0],
] as const)(
  "%s with a checksum failure is replaced from a sound replica",
  async (_role, at) => {
    const damaged = (await settled())[at];
    const path = await valueAt(addressOn(damaged), "SELECT pg_relation_filepath('orders')");
    // A server that has just started has no page in its buffers.
    await vi.waitFor(async () => expect(await countOn(damaged)).toBe(ROWS), LONG);
    await cli().runJson("databases", "change", "shop", "--option", `shared_buffers=${16 + at}MB`);
    await cli().runJson(
      "databases",
      "switchover",
      "shop",
      "--to",
      (at === 0 ? damaged : hosts.find((one) => one !== damaged))?.name ?? "",
    );
    await using file = await open(join(damaged.dir, "databases/shop/data", String(path)), "r+");
    await file.write("noise", 4000);
    await expect(countOn(damaged)).rejects.toThrow("invalid page");

    await vi.waitFor(async () => expect(await countOn(damaged)).toBe(ROWS), LONG);
    expect((await settled())[0]).not.toBe(damaged);
    await vi.waitFor(async () => expect(await status()).toContain(`${damaged.name} had damaged data`), LONG);
  },
  240_000,
);

test("a replica with another collation serves no reads, and is not promoted", async () => {
  const [primary, other, sound] = await settled();
  const programs = join(other.dir, "..", "other-libc");
  await mkdir(programs);
  await writeFile(join(programs, "getconf"), "#!/bin/sh\necho glibc 9.9\n");
  await chmod(join(programs, "getconf"), 0o755);
  await other.stop("SIGTERM");
  other.env["PATH"] = `${programs}:${process.env["PATH"]}`;
  await other.start();

  const reader = () => valueAt(`${other.address}:${READ_PORT}`, "SELECT host(inet_server_addr())");
  await vi.waitFor(async () => expect(await reader()).toBe(sound.address), LONG);
  expect((await cli().run("databases", "switchover", "shop", "--to", other.name)).err).toContain("sort text");
  await cli().runJson("databases", "switchover", "shop", "--to", sound.name);
  await cutPower(sound);
  expect((await settled())[0]).toBe(primary);
  await sound.start();
}, 240_000);

test("a forced switchover to an empty replica is refused with its cause", async () => {
  const [primary, emptied] = await settled();
  for (const host of [emptied, primary]) await cutPower(host);
  await rm(join(emptied.dir, "databases/shop/data"), { recursive: true });
  await emptied.start();
  await vi.waitFor(async () => {
    const { err } = await cli().run("databases", "switchover", "shop", "--to", emptied.name, "--force");
    expect(err).toContain(`cannot promote the replica on ${emptied.name}: it has no data`);
  }, LONG);
  await primary.start();
  for (const host of await settled()) expect(await countOn(host)).toBe(ROWS);
}, 240_000);
