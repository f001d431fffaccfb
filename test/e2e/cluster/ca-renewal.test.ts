import { execFile } from "node:child_process";
import { once } from "node:events";
import { readFile } from "node:fs/promises";
import { join } from "node:path";
import { connect } from "node:tls";
import { promisify } from "node:util";

import { expect, test, vi } from "vitest";

import { certificatesIn } from "#agent/lib/pem-certificates.ts";
import type { DatabaseAccess } from "#shared/contract/databases.ts";
import { MusterCommand } from "#test/support/clients/muster-command.ts";
import {
  formCluster,
  TestFleet,
  untilCertified,
  untilVoters,
  type AgentProcess,
} from "#test/support/fleet/agent-processes.ts";
import { runShellOn } from "#test/support/host-shell.ts";
import { commandsOf, mentioned, printed } from "#test/support/manual/doc-commands.ts";

// A renewal of the CA with an overlap, as curl, redis-cli and psql see it.

const LONG = { timeout: 90_000, interval: 200 };

/** Returns clients that each make a new connection through a host, and trust only the file `ca`. */
function clientsAt({ url, address }: AgentProcess, ca: string, cache: DatabaseAccess, shop: DatabaseAccess) {
  const redisLogin = ["--user", `${cache.user}`, "--pass", `${cache.password}`, "--no-auth-warning"];
  const postgres = `host=${address} port=${shop.port} user=${shop.user} password=${shop.password} dbname=${shop.dbname}`;
  return [
    ["curl", "-fsS", "--noproxy", "*", "--cacert", ca, `${url}/muster/v1/health/live`],
    [
      "redis-cli",
      "-e",
      "--tls",
      "--cacert",
      ca,
      "-h",
      address,
      "-p",
      `${cache.port}`,
      ...redisLogin,
      "incr",
      "n",
    ],
    ["psql", `${postgres} sslmode=verify-ca sslrootcert=${ca}`, "-c", "SELECT txid_current()"],
  ].map(
    ([program = "", ...args]) =>
      () =>
        promisify(execFile)(program, args, { timeout: 30_000 }),
  );
}

test("clients with both certificates never fail while the CA is renewed", { timeout: 600_000 }, async () => {
  await using fleet = await TestFleet.create();
  const agents = await fleet.startCluster(3);
  const [one, two] = agents as [AgentProcess, AgentProcess];
  await untilCertified(agents);
  const cli = new MusterCommand(one);
  const shell = (script: string) => runShellOn(one, script, fleet.root);
  const cache = await cli.databases("create", "cache", "--tls", "required", "--durability", "safe");
  const shop = await cli.databases("create", "shop", "--engine", "postgres", "--tls", "required");
  const clientsWith = (ca: string, hosts = agents) =>
    hosts.flatMap((agent) => clientsAt(agent, join(fleet.root, ca), cache, shop));
  const untilWorking = (ca: string, hosts = agents) =>
    vi.waitFor(() => Promise.all(clientsWith(ca, hosts).map((client) => client())), LONG);
  await shell("muster ca > old.pem; muster secrets set cluster-ca --file old.pem");
  await untilWorking("old.pem");

  const ca = await readFile(join(fleet.root, "old.pem"), "utf8");
  const held = connect({ host: two.address, port: cache.port ?? 0, ca }).on("error", () => {});
  const ask = async (command: string) => {
    if (held.readableEnded) return "closed";
    held.write(`${command}\r\n`);
    return String((await Promise.race([once(held, "data"), once(held, "close")]))[0]);
  };
  expect(await ask(`AUTH ${cache.user} ${cache.password}`)).toBe("+OK\r\n");

  const [start, print, finish] = commandsOf(printed("CERTIFICATES", "muster ca renew --overlap"), 3);
  await shell(`${start}\n${mentioned("muster ca cancel")}\n${start}\n${print}`);
  const bundle = certificatesIn(await readFile(join(fleet.root, "ca.pem"), "utf8"));
  expect(bundle).toHaveLength(2);
  await shell(`printf %s '${bundle[1]?.toString()}' > new.pem`);
  expect(await shell("muster status --check")).toContain("A renewal of the cluster CA is pending");

  const joined = await fleet.add();
  await joined.start();
  await joined.join([one]);
  await joined.untilState("completed");
  await untilVoters([...agents, joined], 3);
  await untilWorking("old.pem", [...agents, joined]);

  const refused = await cli.run("ca", "switch");
  expect([refused.code, refused.err]).toEqual([1, expect.stringContaining("Secret cluster-ca holds")]);
  await shell(printed("CERTIFICATES", "muster secrets set"));

  const failures: unknown[] = [];
  const load = new AbortController();
  const loops = clientsWith("ca.pem").map(async (client) => {
    while (!load.signal.aborted) await client().catch((error: unknown) => failures.push(String(error)));
  });
  try {
    await shell(finish);
    await untilWorking("new.pem", [...agents, joined]);
  } finally {
    load.abort();
    await Promise.all(loops);
  }
  expect(failures).toEqual([]);
  expect(await ask("SET held 1")).toBe("+OK\r\n");
  for (const client of clientsWith("old.pem", [two])) await expect(client()).rejects.toThrow(/certificate/i);

  // A switchover makes the replicas verify each other's new certificates.
  for (const name of ["cache", "shop"]) await cli.databases("switchover", name);
  await untilWorking("new.pem");
  await vi.waitFor(() => shell("muster status --check"), LONG);

  const cut = await cli.run("ca", "renew");
  expect([cut.code, cut.err]).toEqual([0, expect.stringMatching(/TLS clients of .*cut off.*--overlap/)]);
  await shell("muster ca > last.pem");
  expect(certificatesIn(await readFile(join(fleet.root, "last.pem"), "utf8"))).toHaveLength(1);
  await untilWorking("last.pem");
});

test("an overlap outlasts a recovery", { timeout: 300_000 }, async () => {
  await using fleet = await TestFleet.create();
  const [first, second, spare] = [await fleet.add(), await fleet.add(), await fleet.add()];
  const on = (agent: AgentProcess, script: string) => runShellOn(agent, script, fleet.root);
  const untilTrusted = ({ url }: AgentProcess, ca: string) =>
    vi.waitFor(() => on(first, `curl -fsS --cacert ${ca} ${url}/muster/v1/health/live`), LONG);
  await Promise.all([first.start(), second.start()]);
  await formCluster([first, second]);
  await untilCertified([first, second]);
  await on(first, "muster ca renew --overlap; muster ca > ca.pem; muster backup save registry.backup");
  await Promise.all([first.stop("SIGKILL"), second.stop("SIGKILL")]);

  await spare.start();
  await on(spare, `muster recover --file ${fleet.root}/registry.backup --uid 1`);
  await expect(on(spare, "muster ca switch")).rejects.toThrow("cannot decrypt its key");
  await on(spare, `cp -pr ${first.dir}/login-keys ${spare.dir}/`);
  await untilTrusted(spare, "ca.pem");
  const [, next] = certificatesIn(await readFile(join(fleet.root, "ca.pem"), "utf8"));
  await on(spare, `muster ca switch; printf %s '${next?.toString()}' > new.pem`);
  await untilTrusted(spare, "new.pem");
});
