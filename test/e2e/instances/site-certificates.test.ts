import { once } from "node:events";
import { cp, rm, writeFile } from "node:fs/promises";
import { join } from "node:path";
import { connect } from "node:tls";

import { afterAll, beforeAll, describe, expect, test, vi } from "vitest";

import type { SiteCertificate } from "#shared/contract/certificates.ts";
import { IS_EXTENDED } from "#test/support/extended.ts";
import { MusterCommand } from "#test/support/clients/muster-command.ts";
import {
  formCluster,
  killProcessesUnder,
  leaderOf,
  TestFleet,
  untilVoters,
  type AgentProcess,
} from "#test/support/fleet/agent-processes.ts";
import { mentioned, printed } from "#test/support/manual/doc-commands.ts";
import { HAS_PEBBLE, Pebble } from "#test/support/pebble.ts";

// Real agents and HAProxy get certificates from Pebble. Ports 80 and 443 need root.

const LONG = { timeout: 90_000, interval: 200 };
const APP = new URL("../../support/instances/stack-app.py", import.meta.url).pathname;
const [SHOP, BLOG] = ["shop.example.com", "blog.example.com"];

const run = (agent: AgentProcess, line: string) => new MusterCommand(agent).run(...line.split(" ").slice(1));
const certificatesAt = async (agent: AgentProcess) =>
  (await agent.get("/muster/v1/certificates")).json.certificates as SiteCertificate[];

describe.runIf(process.getuid?.() === 0 && HAS_PEBBLE)("certificates by ACME", () => {
  let fleet: TestFleet;
  let pebble: Pebble;
  let agents: AgentProcess[];

  /** Returns the serial number of the certificate that a host serves, once Pebble's root verifies it. */
  function untilServed({ address: host }: AgentProcess, servername: string): Promise<string> {
    return vi.waitFor(async () => {
      const socket = connect({ host, port: 443, servername, ca: await pebble.root() });
      try {
        await once(socket, "secureConnect");
        return socket.getPeerCertificate().serialNumber;
      } finally {
        socket.destroy();
      }
    }, LONG);
  }

  beforeAll(async () => {
    fleet = await TestFleet.create({ env: { MUSTER_TRIAL: "on" } });
    const validates = { address: fleet.net.address(1), port: 80 };
    pebble = await Pebble.start({ directory: fleet.root, address: fleet.net.address(200), validates });
    agents = [];
    for (let i = 0; i < 3; i += 1) agents.push(await fleet.add({ MUSTER_ACME_CA_FILE: pebble.caFile }));
    await Promise.all(agents.map((agent) => agent.start()));
    await formCluster(agents);
    await untilVoters(agents, 3);
  }, 240_000);
  afterAll(async () => {
    await pebble?.[Symbol.asyncDispose]();
    await fleet?.[Symbol.asyncDispose]();
  });

  test(
    "a site gets its certificates once, and a recovery brings them back",
    { timeout: 400_000 },
    async () => {
      const leader = await leaderOf(agents);
      const [first, second] = agents.filter((one) => one !== leader) as [AgentProcess, AgentProcess];
      const untilStatus = (text: RegExp) =>
        vi.waitFor(async () => expect((await run(first, "muster status")).out).toMatch(text), LONG);
      await pebble.resolve(BLOG, second.address);
      await pebble.resolve(SHOP, fleet.net.address(201));

      const file = join(fleet.root, "cluster.json");
      const manifest = {
        settings: { "acme.directory": pebble.directoryUrl },
        images: { site: { command: ["/usr/bin/python3", APP, "proxy"] } },
        scaling_groups: { shop: { image: "site", size: 0, https: [BLOG, SHOP] } },
      };
      await writeFile(file, JSON.stringify(manifest));
      const accept = "muster config set acme.accept_terms=on";
      expect((await run(first, `muster apply -f ${file} --yes`)).out).toContain(accept);
      await untilStatus(new RegExp(accept));
      expect(pebble.orders).toBe(0);

      // The leader dies between recording its first order and finalizing it.
      const killed = Promise.withResolvers<unknown>();
      using _ = leader.onLine(
        (line) => line.includes("acme.ordered") && killed.resolve(leader.stop("SIGKILL")),
      );
      expect(await run(first, accept)).toMatchObject({ code: 0 });
      await killed.promise;
      const serial = await untilServed(first, BLOG);
      expect(await untilServed(second, BLOG)).toBe(serial);
      await untilStatus(/no certificate for shop\.example\.com: the CA reports\s+connection/);
      expect([pebble.orders, pebble.issued]).toEqual([2, 1]);

      await pebble.resolve(SHOP, first.address);
      expect(await run(first, printed("SITES", "muster certificates retry"))).toMatchObject({ code: 0 });
      await untilServed(second, SHOP);
      expect((await run(first, "muster scaling-groups show shop")).out).toMatch(
        /^shop\.example\.com +valid/m,
      );
      expect((await run(first, mentioned("muster certificates"))).out).toMatch(/^blog\.example\.com +valid/m);

      expect((await first.get("/muster/v1/metrics")).text).toMatch(
        /^muster_site_certificate_expiry\w+\{source="acme"\} \d+$/m,
      );

      const before = await certificatesAt(first);
      const backup = join(fleet.root, "registry.backup");
      expect(await run(first, `muster backup save ${backup}`)).toMatchObject({
        code: 0,
      });
      const spare = await fleet.add({ MUSTER_ACME_CA_FILE: pebble.caFile });
      await cp(join(first.dir, "login-keys"), join(spare.dir, "login-keys"), { recursive: true });
      await Promise.all([first, second].map((agent) => agent.stop("SIGKILL")));
      for (const { dir } of agents) await killProcessesUnder(dir).then(() => rm(dir, { recursive: true }));
      await cp(backup, join(spare.dir, "persist", "registry.backup"));
      await spare.start();
      expect(await run(spare, "muster recover --file registry.backup --uid 1")).toMatchObject({ code: 0 });
      expect(await untilServed(spare, BLOG)).toBe(serial);
      expect(await certificatesAt(spare)).toEqual(before);
      expect(pebble.issued).toBe(2);
      if (!IS_EXTENDED) return;

      await Promise.all([SHOP, BLOG].map((name) => pebble.resolve(name, spare.address)));
      const lines = [
        printed("SITES", "muster certificates renew shop"),
        printed("SITES", "muster certificates renew --all"),
      ];
      for (const line of lines) {
        const leaked = await untilServed(spare, SHOP);
        expect(await run(spare, line)).toMatchObject({ code: 0 });
        await vi.waitFor(async () => expect(await untilServed(spare, SHOP)).not.toBe(leaked), LONG);
        expect(await pebble.statusOf(leaked)).toMatchObject({ Status: "Revoked" });
      }
    },
  );
});
