import { readFileSync } from "node:fs";
import { mkdtempDisposable } from "node:fs/promises";
import { basename } from "node:path";

import { afterAll, beforeAll, describe, expect, test } from "vitest";
import { parse } from "yaml";

import { SUPPORTED_LEVEL } from "#shared/registry/rules-level.ts";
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

// Runs a Compose stack on 0.6.0, upgrades its hosts, and moves its PostgreSQL out of the container.

const deb = uncompressedPackage();
const MANIFEST = readFileSync(new URL("postgres-in-container.yaml", import.meta.url), "utf8");
const NGINX = "server { listen 80; location / { proxy_pass http://${API}; } }";
const SERVERS = ["postgres", "api-1", "api-2", "nginx-1", "nginx-2"];
/** Prints when each server's first process started. */
const STARTS = `for name in ${SERVERS.join(" ")}; do
  muster instances exec $name -- cut -d ' ' -f 22 /proc/1/stat </dev/null
done`;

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
  "a Compose stack on 0.6.0",
  { timeout: 1_800_000 },
  () => {
    let hosts: SystemdHosts;
    const run = async (script: string, host = "h1") => (await hosts.run(host, `cd /srv; ${script}`)).trim();
    let orders = 0;
    const countAt = async (host: string, what: "orders" | "shipped") =>
      Number(new RegExp(`${what} (\\d+)`).exec(await run(curlShop(host), "h4"))?.[1]);
    const expectAllOrders = (host = "h2") =>
      expect.poll(() => countAt(host, "orders"), { timeout: 120_000 }).toBe(orders);

    beforeAll(async () => {
      await using directory = await mkdtempDisposable("/var/tmp/muster-old-");
      const old = await packReleased(directory.path);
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

    test("keeps serving while its hosts are upgraded, and keeps every order", async () => {
      const before = await run(STARTS);
      const statuses = await statusesDuring(hosts, async () => {
        for (const host of NAMES.toReversed()) {
          await run(`apt-get install -y -o Dpkg::Options::=--force-confold ./${basename(deb)}`, host);
          await untilAlive(hosts, NAMES.length);
        }
        await expect
          .poll(() => run("muster status"))
          .toMatch(new RegExp(`^rules level +${SUPPORTED_LEVEL}$`, "m"));
      });
      const causes = await run("muster logs api; muster databases show queue; muster events");
      expect.soft(statuses, causes).toMatch(/^\d+ 200$/);
      orders = await countAt("h2", "orders");
      expect(orders).toBeGreaterThanOrEqual(Number.parseInt(statuses, 10));
      expect(await run(STARTS)).toBe(before);
      expect(await run("muster apply -f shop.yaml")).toBe("nothing to change");
    });

    test("moves its PostgreSQL into a managed database, with all orders", async () => {
      await run(printed("POSTGRESQL-MIGRATION", "muster scaling-groups resize api 0"));
      await run(`echo '${withManagedDatabase()}' >shop.yaml; muster apply -f shop.yaml`);
      await run(`${mentioned("muster instances delete postgres")} --force`);
      await expectAllOrders();
      const shipped = await countAt("h2", "shipped");
      await run(`${curlShop("h3")} --fail -X POST`, "h4");
      orders += 1;
      await expect.poll(() => countAt("h2", "shipped")).toBeGreaterThan(shipped);
    });

    test("then survives the loss of the primary's host", async () => {
      const lost = await run("muster databases show shop | sed -n 's/^primary  *//p'");
      await hosts.destroy(lost);
      await expectAllOrders(NAMES.find((host) => host !== lost));
    });
  },
);
