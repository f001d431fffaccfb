import { createHash } from "node:crypto";
import { once } from "node:events";
import { readdir, readFile, stat } from "node:fs/promises";
import { createServer } from "node:net";
import { join } from "node:path";

import { expect, test } from "vitest";

import { killProcessesUnder } from "#test/support/fleet/agent-processes.ts";
import { mentioned } from "#test/support/manual/doc-commands.ts";

import { LONG, startProduction } from "./production-cluster.ts";

/** Lists everything below a directory. A directory's time shows a file that was there only briefly. */
async function contentsOf(directory: string): Promise<string[]> {
  const names = ["", ...(await readdir(directory, { recursive: true }))].toSorted();
  return Promise.all(
    names.map(async (name) => {
      const found = await stat(join(directory, name));
      const bytes = found.isFile() ? await readFile(join(directory, name)) : "";
      return `${name} ${found.mtimeMs} ${createHash("sha256").update(bytes).digest("hex")}`;
    }),
  );
}

test("a rehearsal beside the running cluster changes no byte of its bucket, and sends it nothing", async () => {
  await using stack = new AsyncDisposableStack();
  const production = await startProduction(stack);
  const { root, hosts, on, store, starts, issuesOn } = production;
  const stored = () => Promise.all([production.bucket, production.share].map(contentsOf));
  const before = await stored();
  const [original] = hosts;
  const { access } = await production.shop(original);
  await expect(on(original, `muster recover --rehearsal ${store}`)).rejects.toThrow("needs an empty host");

  const env = {
    NODE_OPTIONS: `--import=${new URL("../../support/fleet/record-destinations.ts", import.meta.url).href}`,
    DESTINATIONS_FILE: join(root, "destinations"),
  };
  const [first, second] = [await production.addHost(env), await production.addHost(env)];
  await Promise.all([first.start(), second.start()]);
  const output = await on(first, `muster recover --rehearsal ${store}`);
  expect(output).toContain("This is a rehearsal");
  await on(second, /muster join .*/.exec(output)?.[0] ?? "false");
  await on(first, "muster databases restore shop --force");
  const copy = await production.shop(second);
  expect(await copy.client.read(copy.address, "who")).toBe("production");
  await copy.client.write(copy.address, "who", "rehearsal");

  // The rehearsal holds on a host that joined it, and after a crash.
  for (const host of [first, second]) {
    await host.stop("SIGKILL");
    await host.start();
  }
  for (const host of [first, second]) {
    await expect.poll(() => on(host, "muster status"), LONG).toMatch(/^cluster .*REHEARSAL/m);
    await expect(on(host, "muster databases backup shop")).rejects.toThrow("is a rehearsal");
  }
  await expect(on(first, "muster instances export clock")).rejects.toThrow();
  const follow = `muster databases create mirror --replicas 1 --from redis://${original.address}:${access.port}`;
  await expect(on(first, follow)).rejects.toThrow("is a rehearsal");
  await expect(on(first, "muster scaling-groups resize api 3")).rejects.toThrow(
    "until it is started by name",
  );
  await on(first, "muster instances create extra --image worker --env OSP_WHO=extra");
  expect(await on(first, "muster instances show billing")).toContain("until it is started by name");
  expect((await issuesOn(second)).find(({ kind }) => kind === "rehearsal")?.summary).toContain("billing");
  expect(await on(first, "muster instances")).toMatch(/^clock +waiting /m);
  expect(await starts()).toEqual([]);

  // A workload that is started by name still waits for its data.
  expect(await on(first, "muster instances start audit")).toContain("waits for the database ledger");
  await on(first, mentioned("muster instances start NAME", { NAME: "billing" }));
  await on(first, mentioned("muster scaling-groups start NAME", { NAME: "api" }));
  await expect.poll(starts, LONG).toEqual(["api", "api", "api", "billing"]);
  const groups = (await first.get("/muster/v1/elastic-clusters/api")).json as { id: string };
  const scaleIn = await first.post(`/v1/clusters/${groups.id}/actions`, { scale_in: { count: 1 } });
  expect(scaleIn.status, scaleIn.text).toBe(202);
  await expect
    .poll(async () => (await first.get("/muster/v1/elastic-clusters/api")).json.instance_count, LONG)
    .toBe(2);

  const live = await production.shop(original);
  expect(await live.client.read(live.address, "who")).toBe("production");
  for (const host of hosts) {
    const critical = (await issuesOn(host)).filter(({ severity }) => severity === "critical");
    expect(critical).toEqual([]);
  }

  // Redis and HAProxy record no destinations, so listeners take production's ports while the rehearsal restarts.
  await production.destroy();
  const trapped: string[] = [];
  const replicas = access.nodes.map(({ address }) => address);
  const agents = hosts.flatMap((one) => [one.apiPort, one.meshPort].map((port) => `${one.address}:${port}`));
  for (const [host = "", port] of [...replicas, ...agents].map((one) => one.split(":"))) {
    const trap = createServer((socket) => trapped.push(`${host}:${port}`) && socket.destroy());
    await once(stack.use(trap).listen(Number(port), host), "listening");
  }
  await second.stop("SIGKILL");
  await killProcessesUnder(join(second.dir, "databases"));
  await second.start();
  await on(first, "muster databases restore shop --force");

  const destinations = (await readFile(env.DESTINATIONS_FILE, "utf8")).split("\n");
  const reached = (address: string) => destinations.filter((line) => line.startsWith(`${address} `));
  expect(reached(first.address)).not.toEqual([]);
  expect(hosts.flatMap(({ address }) => reached(address))).toEqual([]);
  expect(trapped).toEqual([]);
  expect(production.webhookCalls).toEqual([]);
  expect(await stored()).toEqual(before);
}, 600_000);
