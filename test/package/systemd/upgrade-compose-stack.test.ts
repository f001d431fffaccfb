import { readFileSync } from "node:fs";
import { mkdtempDisposable } from "node:fs/promises";
import { basename } from "node:path";

import { afterAll, beforeAll, describe, expect, test } from "vitest";
import { parse } from "yaml";

import { CONTAINER_SKIP_REASON } from "#test/support/instances/container-image.ts";
import { OCI_SKIP_REASON } from "#test/support/instances/oci-images.ts";
import { mentioned, printed } from "#test/support/manual/doc-commands.ts";

import { joinsIn } from "./bucket.ts";
import { SystemdHosts } from "./hosts.ts";
import { ADD_LOOP_DEVICES } from "./loop-devices.ts";
import { packReleased } from "./old-package.ts";
import { uncompressedPackage } from "./package-setup.ts";
import { curlShop, saveShopFiles, serveShopImages, statusesDuring } from "./shop-stack.ts";
import { NAMES, untilAlive } from "./wait-for-members.ts";

// Runs the Compose stack that the manual of 0.5.0 printed, upgrades its hosts, and moves its PostgreSQL out of the container.

const deb = uncompressedPackage();
const MANIFEST = readFileSync(new URL("../released/compose-stack-0.5.0.yaml", import.meta.url), "utf8");
const NGINX = "server { listen 80; location / { proxy_pass http://${API}; } }";
/** PostgreSQL, and two instances each of the API and nginx. */
const SERVERS = 5;
/** Leaves out the worker, which exits when the proxy of 0.5.0 closes its connection to Redis. */
const PIDS = `systemctl list-units --plain --no-legend 'muster-instance-*' | awk '!/worker/ { print $1 }' |
  xargs -r systemctl show --value --property=MainPID`;

/** Returns the manifest with the three changes that the guide lists. */
function withManagedDatabase(): string {
  const { databases, scaling_groups: groups } = parse(MANIFEST, { merge: true }) as {
    databases: object;
    scaling_groups: Record<"api" | "worker", object>;
  };
  const env = { DATABASE_URL: { database: "shop" }, REDIS_URL: { database: "queue" } };
  return JSON.stringify({
    databases: { ...databases, shop: { engine: "postgres", memory: "512M", disk: "10G" } },
    scaling_groups: { ...groups, api: { ...groups.api, env }, worker: { ...groups.worker, env, size: 1 } },
  });
}

describe.skipIf(deb === "" || (CONTAINER_SKIP_REASON ?? OCI_SKIP_REASON) !== null)(
  "the Compose stack of 0.5.0",
  { timeout: 1_800_000 },
  () => {
    let hosts: SystemdHosts;
    const run = async (script: string, host = "h1") => (await hosts.run(host, `cd /srv; ${script}`)).trim();
    let orders = 0;
    const pids = () => Promise.all(NAMES.map((host) => run(PIDS, host)));
    const expectAllShipped = (host = "h2") =>
      expect
        .poll(() => run(curlShop(host), "h4"), { timeout: 120_000 })
        .toContain(`orders ${orders}, shipped ${orders}`);

    beforeAll(async () => {
      await using directory = await mkdtempDisposable("/var/tmp/muster-old-");
      const old = await packReleased(directory.path, "0.5.0");
      hosts = await SystemdHosts.boot(NAMES.length + 1, undefined, { hasPublicNetwork: true });
      const install = async (host: string): Promise<void> => {
        for (const file of [old, deb]) await hosts.put(host, file, "/srv");
        await run(
          `${ADD_LOOP_DEVICES}
          mkdir /etc/muster; touch /etc/muster/allow-{containers,images}; echo {} >/etc/muster/muster.json
          apt-get install -y ./${basename(old)}`,
          host,
        );
      };
      await Promise.all([serveShopImages(hosts), ...NAMES.map(install)]);
      for (const [index, line] of joinsIn(await run("muster up")).entries()) await run(line, `h${index + 2}`);
      await untilAlive(hosts, NAMES.length);
      await saveShopFiles(hosts, { "shop.yaml": MANIFEST, "nginx.conf": NGINX });
      await run(`openssl rand -hex 16 | muster secrets set postgres; muster secrets set shop-cert --file shop.pem
        muster apply -f shop.yaml`);
    }, 1_800_000);
    afterAll(() => hosts?.[Symbol.asyncDispose]());

    test("takes every order while its hosts are upgraded, and its servers keep running", async () => {
      const before = await pids();
      expect(before.join(" ").match(/\d+/g)?.length).toBeGreaterThanOrEqual(SERVERS);
      const statuses = await statusesDuring(hosts, async () => {
        for (const host of NAMES.toReversed()) {
          await run(`apt-get install -y -o Dpkg::Options::=--force-confold ./${basename(deb)}`, host);
          await untilAlive(hosts, NAMES.length);
        }
        await expect.poll(() => run("muster status")).toMatch(/^rules level +6$/m);
      });
      expect(statuses).toMatch(/^\d+ 200$/);
      orders = Number.parseInt(statuses, 10);
      await expectAllShipped();
      expect(await pids()).toEqual(before);
      expect(await run("muster apply -f shop.yaml")).toBe("nothing to change");
    });

    test("moves its PostgreSQL into a managed database, with all orders", async () => {
      await run(printed("POSTGRESQL-MIGRATION", "muster scaling-groups resize api 0"));
      await run(`echo '${withManagedDatabase()}' >shop.yaml; muster apply -f shop.yaml`);
      await run(mentioned("muster instances delete postgres"));
      await expectAllShipped();
      await run(`${curlShop("h3")} --fail -X POST`, "h4");
      orders += 1;
      await expectAllShipped();
    });

    test("then survives the loss of the primary's host", async () => {
      const lost = await run("muster databases show shop | sed -n 's/^primary  *//p'");
      await hosts.destroy(lost);
      await expectAllShipped(NAMES.find((host) => host !== lost));
    });
  },
);
