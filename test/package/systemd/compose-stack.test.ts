import { basename } from "node:path";

import { afterAll, beforeAll, describe, expect, test } from "vitest";

import { CONTAINER_SKIP_REASON } from "#test/support/instances/container-image.ts";
import { OCI_SKIP_REASON } from "#test/support/instances/oci-images.ts";
import { blocksIn, printed, readPage } from "#test/support/manual/doc-commands.ts";

import { until } from "./bucket.ts";
import { SystemdHosts } from "./hosts.ts";
import { pushScript } from "./image-registry.ts";
import { ADD_LOOP_DEVICES } from "./loop-devices.ts";
import { uncompressedPackage } from "./package-setup.ts";
import { curlShop, saveShopFiles, serveShopImages, SHOP_IMAGES, statusesDuring } from "./shop-stack.ts";
import { NAMES, untilAlive } from "./wait-for-members.ts";

// Runs the manual's Compose stack as it is printed, with full Debian images. A registry on h1 stands for the public ones,
// and h4 is a client.

const deb = uncompressedPackage();
const PAGE = readPage("COMPOSE");
const MANIFEST = blocksIn(PAGE, "yaml").find((block) => block.startsWith("x-shop")) ?? "";
/** A database that muster does not manage, in a container. */
const OWN_POSTGRES = `instances:
  postgres:
    image: docker://postgres:15
    memory: 512M
    container_port: 5432
    volumes: { /var/lib/postgresql/data: 10G }
    env: { POSTGRES_PASSWORD: { secret: postgres } }`;
const psql = (query: string): string =>
  `muster instances exec postgres -- psql -U postgres -Atqc "${query}" 2>/dev/null`;
const PIDS = "systemctl show --value --property=MainPID 'muster-instance-*' | sed /^0*$/d | sort";

describe
  .skipIf(deb === "" || (CONTAINER_SKIP_REASON ?? OCI_SKIP_REASON) !== null)
  .each(["bookworm", "trixie"])(
  "the manual's Compose stack on Debian %s",
  { timeout: 900_000 },
  (release) => {
    let hosts: SystemdHosts;
    let orders = 0;
    const run = async (script: string, host = "h1") => (await hosts.run(host, `cd /srv; ${script}`)).trim();
    const applyRelease = (tag: string) =>
      run(`sed -i 's/shop:[a-z0-9]*$/shop:${tag}/' shop.yaml; muster apply -f shop.yaml`);
    const shopText = (state: string) => `${state}, orders ${orders}, shipped ${orders}`;
    const expectShop = (state: string, host = "h2") =>
      expect.poll(() => run(curlShop(host), "h4"), { timeout: 120_000 }).toBe(shopText(state));

    /** Expects that no order fails during `work`. */
    async function underLoad(work: () => Promise<unknown>): Promise<void> {
      const statuses = await statusesDuring(hosts, work);
      expect(statuses).toMatch(/^\d+ 200$/);
      orders += Number.parseInt(statuses, 10);
    }

    beforeAll(async () => {
      hosts = await SystemdHosts.boot(NAMES.length + 1, release);
      const install = async (host: string): Promise<void> => {
        await hosts.put(host, deb, "/srv");
        await run(
          `${ADD_LOOP_DEVICES}
          apt-get install -y ./${basename(deb)}; touch /etc/muster/allow-{containers,images}`,
          host,
        );
      };
      await Promise.all([serveShopImages(hosts), ...NAMES.map(install)]);
      const joins = (await run("muster up")).match(/(?<=^sudo )muster join .*$/gm) ?? [];
      for (const [index, line] of joins.entries()) await run(line, `h${index + 2}`);
      await untilAlive(hosts, NAMES.length);
      const [nginx = ""] = blocksIn(PAGE, "nginx");
      await saveShopFiles(hosts, { "shop.yaml": MANIFEST, "nginx.conf": nginx });
    }, 1_800_000);
    afterAll(() => hosts?.[Symbol.asyncDispose]());

    test("runs from one apply of at most 35 lines, and a second changes nothing", async () => {
      expect(MANIFEST.split("\n").length).toBeLessThanOrEqual(35);
      expect(await run(printed("COMPOSE", "muster secrets set shop-cert"))).not.toContain("has no volume");
      for (const host of NAMES) await run(`${curlShop(host)} --fail -X POST`);
      orders = NAMES.length;
      await expectShop("release 1, migrations 1");
      expect(await run("muster apply -f shop.yaml")).toContain("nothing to change");
    });

    test("a second release drops no request, and stores only its changed layer", async () => {
      const stored = async () => Number(await run("du -sb /var/lib/muster/image-files | cut -f 1", "h2"));
      const before = await stored();
      await underLoad(() => applyRelease("2"));
      await expectShop("release 2, migrations 1,2");
      expect((await stored()) - before).toBeLessThan(100_000);
    });

    test("a failed migration rolls out nothing", async () => {
      await underLoad(() => expect(applyRelease("broken")).rejects.toThrow("column total does not exist"));
      await expectShop("release 2, migrations 1,2");
      expect(await applyRelease("2")).toContain("nothing to change");
    });

    test("a container with a volume runs a database of its own", async () => {
      await run(
        `openssl rand -hex 16 | muster secrets set postgres; cat >postgres.yaml <<'END'\n${OWN_POSTGRES}\nEND`,
      );
      expect(await run("muster apply -f postgres.yaml")).not.toContain("has no volume");
      await run(until(psql("CREATE TABLE kept AS SELECT 7")));
    });

    test.each([
      ["PostgreSQL", "'s|docker://postgres:15|junk|' postgres.yaml"],
      ["the worker", String.raw`'s|^  worker:|&\n    image: junk|' shop.yaml`],
    ])("an image that cannot be unpacked does not stop %s", async (_, edit) => {
      const pids = () => Promise.all(NAMES.map((host) => run(PIDS, host)));
      const before = await pids();
      await run("echo junk >junk; muster images add junk --kind container --file junk -- sleep");
      await expect(run(`sed ${edit} >junk.yaml; muster apply -f junk.yaml`)).rejects.toThrow(
        "cannot be unpacked",
      );
      expect(await pids()).toEqual(before);
    });

    test("that database keeps its rows through a new image and a drain of its host", async () => {
      await run(`umoci insert --image layout:postgres --tag next nginx.conf /note
        ${pushScript("next", SHOP_IMAGES.postgres)}; muster apply -f postgres.yaml`);
      expect(await run("muster instances exec postgres -- cat /note")).toContain("proxy_pass");
      expect(await run(until(psql("TABLE kept")))).toBe("7");
      const hostOf = () => run("muster instances show postgres | sed -n 's/^host  *//p'");
      const host = await hostOf();
      await run(`muster drain ${host}`);
      expect(await hostOf()).not.toBe(host);
      expect(await run(until(psql("TABLE kept")))).toBe("7");
    });

    test.each(NAMES)("the shop takes orders without %s, and keeps all earlier ones", async (lost) => {
      const others = NAMES.filter((host) => host !== lost);
      await hosts.cutPower([lost], async () => {
        for (const host of others) {
          const health = () => run(`for _ in 1 2 3 4; do ${curlShop(host)} --fail; done`, "h4").catch(String);
          await expect
            .poll(health, { timeout: 120_000 })
            .toBe(shopText("release 2, migrations 1,2").repeat(4));
          await run(`${curlShop(host)} --fail -X POST`, "h4");
          orders += 1;
          await expectShop("release 2, migrations 1,2", host);
        }
      });
      await untilAlive(hosts, NAMES.length);
      await run(until("[ $(muster databases show shop | grep -c ' replicating ') = 2 ]"));
      await run(until("[ $(muster databases show queue | grep -c ' replicating ') = 2 ]"));
    });
  },
);
