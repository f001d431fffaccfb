import { readFile, writeFile } from "node:fs/promises";
import { join } from "node:path";

import { expect, vi } from "vitest";

import type { DatabaseAccess } from "#shared/contract/databases.ts";
import type { MemberList } from "#shared/contract/native-api.ts";
import { MusterCommand } from "#test/support/clients/muster-command.ts";
import { printed } from "#test/support/manual/doc-commands.ts";
import { untilVoters, type AgentProcess } from "#test/support/fleet/agent-processes.ts";

import type { NetnsHarness } from "./harness.ts";
import { run } from "./run-command.ts";
import { scenario } from "./scenario.ts";

// Hosts with several networks, whose agents listen on all of them, as by default.

const LONG = { timeout: 90_000, interval: 250 };
/** Every host has this address on a NIC that leads nowhere, as under Vagrant. Its name sorts first. */
const NAT_ADDRESS = "10.0.2.15";
const QUERY_S_MAX = 30;

/** Records its variables, and replies to each line with the address at which it was reached. */
const SERVER = `
import json, os, socketserver, sys
with open(sys.argv[1], "w") as file: json.dump(dict(os.environ), file)
class Lines(socketserver.StreamRequestHandler):
    def handle(self):
        for _ in self.rfile: self.wfile.write(self.request.getsockname()[0].encode() + b"\\n")
socketserver.ThreadingTCPServer.allow_reuse_address = True
socketserver.ThreadingTCPServer(("", int(os.environ["PORT"])), Lines).serve_forever()`;
/** Queries an address. With more arguments, then runs them, and prints what becomes of a second query. */
const CLIENT = `
import socket, subprocess, sys
host, port = sys.argv[1].split(":")
try: connection = socket.create_connection((host, int(port)), timeout=${QUERY_S_MAX})
except ConnectionResetError: # A load balancer's reset can arrive before connect() returns.
    print("closed")
    sys.exit()
def query():
    try:
        connection.sendall(b"?\\n")
        return connection.recv(99).decode().strip() or "closed"
    except TimeoutError: return "hangs"
    except ConnectionError: return "closed"
print(query())
if sys.argv[2:]:
    subprocess.run(sys.argv[2:], check=True)
    print(query())`;

type Hosts = readonly [AgentProcess, AgentProcess, AgentProcess];

async function muster(agent: AgentProcess, ...argv: readonly string[]): Promise<string> {
  const { code, out, err } = await new MusterCommand(agent).run(...argv);
  if (code !== 0) throw new Error(`muster ${argv.join(" ")}: ${out}${err}`);
  return out;
}

/** Forms a cluster with tokens. The hosts share 10.77.0.0/24, and later get 10.78.0.0/24. */
async function startHosts(harness: NetnsHarness): Promise<Hosts> {
  const hosts = [await harness.add(), await harness.add(), await harness.add()] as const;
  for (const [i, agent] of hosts.entries()) {
    await harness.network.addIsolatedNic(i + 1, "eno1", `${NAT_ADDRESS}/24`);
    agent.address = "0.0.0.0";
    const command = ["python3", "-c", SERVER, join(agent.dir, "variables.json")];
    agent.env["MUSTER_IMAGES"] = JSON.stringify([{ name: "app", command }]);
    agent.env["MUSTER_BALANCER_LISTEN"] = "0.0.0.0";
  }
  await Promise.all(hosts.map((agent) => agent.start()));
  const [first, ...others] = hosts;
  await first.create();
  await first.untilState("completed");
  expect(await addressesOf(first)).toEqual([NAT_ADDRESS]);
  for (const agent of others) {
    const { token } = JSON.parse(await muster(first, "token", "create", "--json")) as { token: string };
    if (agent === others[0])
      await expect(muster(agent, "join", token, "--address", NAT_ADDRESS)).rejects.toThrow(
        `${NAT_ADDRESS} is the address of host-1`,
      );
    await muster(agent, "join", token);
  }
  await untilVoters(hosts, 3);
  await vi.waitFor(
    async () => expect(await addressesOf(first)).toEqual([1, 2, 3].map((n) => `10.77.0.${n}`)),
    LONG,
  );
  await harness.startLoad({ writers: 1, pauseMs: 500 });
  return hosts;
}

async function addressesOf(agent: AgentProcess): Promise<readonly string[]> {
  return ((await agent.get("/muster/v1/members")).json as MemberList).members.map(({ addr }) => addr);
}

async function apply(agent: AgentProcess, manifest: object): Promise<void> {
  const file = join(agent.dir, "manifest.json");
  await writeFile(file, JSON.stringify(manifest));
  await muster(agent, "apply", "-f", file);
}

async function variablesOn({ dir }: AgentProcess): Promise<Readonly<Record<string, string>>> {
  return JSON.parse(await readFile(join(dir, "variables.json"), "utf8")) as Record<string, string>;
}

async function runOn(
  { network }: NetnsHarness,
  host: number,
  ...command: readonly string[]
): Promise<string> {
  const [program = "", ...args] = [...network.onHost(host), ...command];
  return (await run(program, ...args)).trim();
}

const query = (harness: NetnsHarness, host: number, address = "", ...between: readonly string[]) =>
  runOn(harness, host, "python3", "-c", CLIENT, address, ...between);

scenario("replicas, proxies and load balancers follow their host's address", "short", async (harness) => {
  const hosts = await startHosts(harness);
  const [first, , third] = hosts;
  const env = { OSP_SHOP: { database: "shop" }, OSP_STORE: { address: "store" } };
  await apply(first, {
    databases: {
      shop: { memory: "64M" },
      ledger: { engine: "tarantool", memory: "64M", durability: "safe" },
    },
    instances: {
      store: { image: "app", host: "host-2", memory: "128M" },
      user: { image: "app", host: "host-3", memory: "128M", env },
    },
  });
  const accessTo = async (name: string) =>
    (await first.get(`/muster/v1/databases/sets/${name}`)).json as DatabaseAccess;
  const visit = (url = "") =>
    runOn(harness, 3, "redis-cli", "--no-auth-warning", "-u", url, "incr", "visits");
  let visits = 0;

  /** Waits until the third host works at this address, after making it the primary's host for the next change. */
  async function untilWorksAt(address: string): Promise<void> {
    await vi.waitFor(async () => {
      for (const name of ["shop", "ledger"]) {
        const { nodes } = await accessTo(name);
        expect(nodes.map(({ state }) => state).toSorted()).toEqual(["follows", "follows", "writes"]);
        expect(nodes.find(({ host }) => host === third.name)?.address).toContain(`${address}:`);
      }
      const { OSP_STORE: store, OSP_SHOP: shop } = await variablesOn(third);
      expect([store, shop]).toEqual([
        expect.stringContaining(`${address}:`),
        expect.stringContaining(`${address}:`),
      ]);
      expect(await query(harness, 3, store)).toBe("10.77.0.2");
    }, LONG);
    for (const name of ["shop", "ledger"])
      if ((await accessTo(name)).nodes.find(({ state }) => state === "writes")?.host !== third.name)
        await vi.waitFor(() => muster(first, "databases", "switchover", name, "--to", third.name), LONG);
    const { OSP_SHOP: shop } = await variablesOn(third);
    visits += 1;
    await vi.waitFor(async () => expect(await visit(shop)).toBe(String(visits)), LONG);
    await vi.waitFor(() => muster(first, "status"), LONG);
  }

  await untilWorksAt("10.77.0.3");
  await harness.network.move(3, 33);
  await untilWorksAt("10.77.0.33");
  await expect(muster(first, "address", third.name, "10.78.0.3")).rejects.toThrow(
    "host-3 does not have 10.78.0.3",
  );
  for (const n of [1, 2, 3]) await harness.network.addAddress(n, `10.78.0.${n}/24`);
  // The host's own connections to a secondary address come from the primary one.
  await harness.network.addAddress(3, "10.78.0.103/24");
  const command = printed("NETWORKS", "muster address", { two: third.name, "10.1.0.2": "10.78.0.103" });
  await vi.waitFor(() => muster(first, ...command.split(" ").slice(1)), LONG);
  await untilWorksAt("10.78.0.103");
});

scenario(
  "an address serves only its host, and fails when its target's host is lost",
  "short",
  async (harness) => {
    const [first] = await startHosts(harness);
    await apply(first, {
      databases: { shop: { memory: "64M" } },
      instances: {
        store: { image: "app", host: "host-2", memory: "128M" },
        user: { image: "app", host: "host-1", memory: "128M", env: { OSP_STORE: { address: "store" } } },
      },
    });
    const { OSP_STORE: store } = await vi.waitFor(() => variablesOn(first), LONG);
    await vi.waitFor(async () => expect(await query(harness, 1, store)).toBe("10.77.0.2"), LONG);
    expect(await query(harness, 3, store)).toBe("closed");

    const findings = async () => (await new MusterCommand(first).run("doctor")).out.replaceAll(/\s+/g, " ");
    expect(await findings()).toContain("ports of replicas and instances are open");
    const rule = "ip rule RULE iif lo ipproto tcp sport 15000-29999 blackhole";
    await runOn(harness, 2, ...rule.replace("RULE", "add").split(" "));
    const blocked = await findings();
    await runOn(harness, 2, ...rule.replace("RULE", "delete").split(" "));
    for (const ports of ["15000:19999", "20000:29999"])
      expect(blocked).toContain(`ufw allow proto tcp from 10.77.0.1 to any port ${ports}`);

    // A blackhole route would not stop wireguard-go, which names the device of each packet.
    const dropping =
      "table ip cut { chain out { type filter hook output priority 0; ip daddr 10.77.0.0/25 drop; }; }";
    const cut = [...harness.network.onHost(2), "nft", dropping];
    expect(await query(harness, 1, store, ...cut)).toBe("10.77.0.2\nclosed");
    await runOn(harness, 2, "nft", "delete table ip cut");
  },
);
