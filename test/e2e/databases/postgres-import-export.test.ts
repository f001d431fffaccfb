import { once } from "node:events";
import { mkdir, readFile, writeFile } from "node:fs/promises";
import { createServer, type AddressInfo } from "node:net";
import { join } from "node:path";
import { gzipSync } from "node:zlib";

import { afterAll, beforeAll, describe, expect, test } from "vitest";

import { findInstallations } from "#agent/databases/engines/postgres/installations.ts";
import type { DatabaseAccess } from "#shared/contract/databases.ts";
import { connectToPostgres } from "#test/integration/engines/postgres-fixture.ts";
import { MusterCommand } from "#test/support/clients/muster-command.ts";
import { TestFleet, type AgentProcess } from "#test/support/fleet/agent-processes.ts";
import { runShellOn } from "#test/support/host-shell.ts";
import { commandsOf, printed } from "#test/support/manual/doc-commands.ts";

// Tests the commands that move a PostgreSQL's data. The dumps themselves are tested in postgres-transfer.test.ts.

const [installation] = await findInstallations();
const PASSWORD = "of/the@old%20one";

describe.skipIf(installation === undefined)("moving a PostgreSQL's data", () => {
  const stack = new AsyncDisposableStack();
  let own: AgentProcess;
  let cli: MusterCommand;
  let directory: string;
  let shop: DatabaseAccess;

  beforeAll(async () => {
    const fleet = stack.use(await TestFleet.create());
    const agents = await fleet.startCluster(2);
    [own] = agents as [AgentProcess];
    [cli, directory] = [new MusterCommand(own), join(fleet.root, "user")];
    await mkdir(directory);
    await writeFile(join(directory, "old.password"), `${PASSWORD}\n`);
    const script =
      "CREATE TABLE entries (key text PRIMARY KEY, value text); INSERT INTO entries VALUES ('a', 'b');";
    await writeFile(join(directory, "shop.sql.gz"), gzipSync(script));
    const flags = [
      "--from",
      join(directory, "shop.sql.gz"),
      "--new-password-file",
      join(directory, "old.password"),
    ];
    shop = await cli.databases("create", "shop", "--engine", "postgres", ...flags);
  });
  afterAll(() => stack.disposeAsync());

  const typed = (script: string) => runShellOn(own, script, directory);
  const drop = (name: string) => cli.runJson("databases", "delete", name, "--no-backup", "--force");
  const shopUrl = () => `postgresql://shop@${own.address}:${shop.port}/shop`;
  async function valueIn(name: string): Promise<string | null> {
    await using session = await connectToPostgres((await cli.databases("show", name)).urls[0] ?? "");
    return await session.read("a");
  }

  test("an export and a running server each become a database, and the password is recorded nowhere", async () => {
    const script = printed("POSTGRESQL-MIGRATION", "muster databases export", {
      "postgresql://app@db.example.com/app?sslmode=verify-full": shopUrl(),
    });
    for (const command of commandsOf(script, 3)) await typed(command);
    expect([await valueIn("copy"), await valueIn("app")]).toEqual(["b", "b"]);
    const records = [
      own.output,
      ...(await Promise.all([1, 2, 3, 4].map((id) => typed(`muster jobs show ${id} --json`)))),
    ];
    expect(records.join()).toContain("Loading the dump");
    expect(records.join()).not.toContain("old%2");
    for (const name of ["copy", "app"]) await drop(name);
  });

  test("a copy on another major version is made by the manual's command", async () => {
    const major = String(installation?.major);
    await typed(
      printed("POSTGRESQL-MIGRATION", "muster databases create shop18", {
        "--engine-version 18": `--engine-version ${major}`,
        "postgresql://shop@10.0.0.11:10000/shop": shopUrl(),
        "shop.password": "old.password",
      }),
    );
    expect(await valueIn("shop18")).toBe("b");
    await drop("shop18");
  });

  test("a file is loaded into an empty database, and replaces nothing", async () => {
    const restore = () => cli.run("databases", "restore", "empty", join(directory, "shop.dump"));
    await cli.databases("create", "empty", "--engine", "postgres", "--replicas", "1");
    expect(await restore()).toMatchObject({ code: 0 });
    expect((await restore()).err).toContain("the database has tables");
    expect(await valueIn("empty")).toBe("b");
    await drop("empty");
  });

  test("a dump's locale becomes the database's, in its manifest and its backups", async () => {
    const file = join(directory, "sorted.sql");
    await writeFile(file, "CREATE DATABASE old LOCALE 'sv_SE.utf8';\n\\c old\nCREATE TABLE t (a text);");
    const flags = ["--engine", "postgres", "--replicas", "1"];
    expect((await cli.databases("create", "sorted", ...flags, "--from", file)).locale).toBe("sv_SE.UTF-8");
    expect(await typed("muster export")).toContain("locale: sv_SE.UTF-8");
    await cli.runJson("databases", "backup", "sorted");
    const { err } = await cli.run("databases", "create", "again", "--from", "sorted", "--locale", "C");
    expect(err).toContain("must be the backup's, sv_SE.UTF-8");
    expect((await cli.databases("create", "again", "--from", "sorted")).locale).toBe("sv_SE.UTF-8");
    expect(await typed(`muster databases psql again -- -Atc "SELECT 'z' < 'ä', 'a' < 'B'"`)).toContain("t|t");
    for (const name of ["sorted", "again"]) await drop(name);
  });

  test("a failed import leaves no database, and no server on loopback is called", async () => {
    let calls = 0;
    await using server = createServer((socket) => ((calls += 1), socket.destroy())).listen(0, own.address);
    await once(server, "listening");
    const cut = join(directory, "cut.dump");
    await writeFile(cut, (await readFile(join(directory, "shop.dump"))).subarray(0, -20));
    const url = `postgresql://app@${own.address}:${(server.address() as AddressInfo).port}/app`;
    for (const [reason, ...flags] of [
      ["incomplete or damaged", "--from", cut],
      ["the database's engine is redis", "--from", cut, "--engine", "redis"],
      ["is a local or reserved address", "--from", url],
    ]) {
      expect((await cli.run("databases", "create", "bad", "--replicas", "1", ...flags)).err).toContain(
        reason,
      );
      expect((await cli.run("databases", "show", "bad")).code).toBe(1);
    }
    expect(calls).toBe(0);
  });
});
