import { execFile } from "node:child_process";
import { mkdtemp, rm } from "node:fs/promises";
import { basename, join } from "node:path";
import { promisify } from "node:util";

import { afterAll, beforeAll, describe, expect, test } from "vitest";

import { issueTestCertificate } from "#test/support/certificates.ts";
import { CONTAINER_SKIP_REASON } from "#test/support/instances/container-image.ts";
import { debianImages, OCI_SKIP_REASON } from "#test/support/instances/oci-images.ts";
import { blocksIn, printed, readPage } from "#test/support/manual/doc-commands.ts";

import { SystemdHosts } from "./hosts.ts";
import { pushScript, serveImages } from "./image-registry.ts";
import { uncompressedPackage } from "./package-setup.ts";
import { NAMES, untilAlive } from "./wait-for-members.ts";

// Runs the manual's Compose stack as it is printed, with full Debian images. A registry on h1 stands for the public ones.

const deb = uncompressedPackage();
const SHOP = new URL("../../support/instances/shop.py", import.meta.url).pathname;
const PAGE = readPage("CONTAINERS");
const MANIFEST = blocksIn(PAGE, "yaml").find((block) => block.startsWith("x-shop")) ?? "";
const IMAGES = {
  nginx: "library/nginx:1.27",
  postgres: "library/postgres:15",
  1: "shop:1",
  2: "shop:2",
  broken: "shop:broken",
};
const curl = (host: string): string =>
  `curl -sS -m 30 --cacert ca.pem --connect-to ::${host}: https://shop.example.com`;
const PIDS = "systemctl show --value --property=MainPID 'muster-instance-*' | sed /^0*$/d | sort";
/** Places orders through each host in turn, and prints how often each status came. */
const LOAD = `while [ ! -e stop ]; do for host in ${NAMES.join(" ")}; do
    ${curl("$host")} -X POST -o /dev/null -w '%{http_code}\\n' || true
  done; sleep 0.1; done | sort | uniq -c`;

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
    const expectShop = (state: string) =>
      expect
        .poll(() => run(curl("h2")), { timeout: 60_000 })
        .toBe(`${state}, orders ${orders}, shipped ${orders}`);

    /** Expects that no order fails during `work`. */
    async function underLoad(work: () => Promise<unknown>): Promise<void> {
      const statuses = run(`rm -f stop; ${LOAD}`);
      try {
        await work();
      } finally {
        await run("touch stop");
      }
      expect(await statuses).toMatch(/^\d+ 200$/);
      orders += Number.parseInt(await statuses, 10);
    }

    async function startRegistry(): Promise<void> {
      const directory = await mkdtemp("/var/tmp/muster-stack-");
      const script = `cp -r ${await debianImages()} layout
        umoci insert --image layout:python ${SHOP} /usr/local/bin/shop
        umoci config --image layout:python --config.user nobody --config.cmd shop --config.cmd serve
        for tag in 1 2 broken; do echo $tag >release; umoci insert --image layout:python --tag $tag release /release; done`;
      try {
        await promisify(execFile)("sh", ["-ec", script], { cwd: directory });
        await serveImages(hosts, join(directory, "layout"), IMAGES);
      } finally {
        await rm(directory, { recursive: true });
      }
    }

    beforeAll(async () => {
      hosts = await SystemdHosts.boot(NAMES.length, release);
      const install = async (host: string): Promise<void> => {
        await hosts.put(host, deb, "/srv");
        const devices =
          "mknod /dev/loop-control c 10 237; for n in $(seq 0 255); do mknod /dev/loop$n b 7 $n; done";
        await run(
          `${devices}; apt-get install -y ./${basename(deb)}; touch /etc/muster/allow-{containers,images}`,
          host,
        );
      };
      await Promise.all([startRegistry(), ...NAMES.map(install)]);
      const joins = (await run("muster up")).match(/(?<=^sudo )muster join .*$/gm) ?? [];
      for (const [index, line] of joins.entries()) await run(line, `h${index + 2}`);
      await untilAlive(hosts, NAMES.length);
      const issuer = await issueTestCertificate({ name: "ca", ca: true });
      const { certificate, key } = await issueTestCertificate({
        name: "shop",
        hosts: ["shop.example.com"],
        issuer,
      });
      const [nginx] = blocksIn(PAGE, "nginx");
      const files = {
        "ca.pem": issuer.certificate,
        "shop.pem": certificate + key,
        "shop.yaml": MANIFEST,
        "nginx.conf": nginx,
      };
      for (const [name, text] of Object.entries(files)) await run(`cat >${name} <<'END'\n${text}\nEND`);
    }, 1_800_000);
    afterAll(() => hosts?.[Symbol.asyncDispose]());

    test("runs from one apply of at most 35 lines, and a second changes nothing", async () => {
      expect(MANIFEST.split("\n").length).toBeLessThanOrEqual(35);
      expect(await run(printed("CONTAINERS", "openssl rand"))).not.toContain("has no volume");
      for (const host of NAMES) await run(`${curl(host)} --fail -X POST`);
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

    test.each([
      ["PostgreSQL", "s|docker://postgres:15|junk|"],
      ["the worker", String.raw`s|^  worker:|&\n    image: junk|`],
    ])("an image that cannot be unpacked does not stop %s", async (_, edit) => {
      const pids = () => Promise.all(NAMES.map((host) => run(PIDS, host)));
      const before = await pids();
      await run("echo junk >junk; muster images add junk --kind container --file junk -- sleep");
      await expect(run(`sed '${edit}' shop.yaml >junk.yaml; muster apply -f junk.yaml`)).rejects.toThrow(
        "cannot be unpacked",
      );
      expect(await pids()).toEqual(before);
    });

    test("PostgreSQL keeps its rows through a new image and a drain of its host", async () => {
      await expectShop("release 2, migrations 1,2");
      await run(`umoci insert --image layout:postgres --tag next nginx.conf /note
        ${pushScript("next", IMAGES.postgres)}; muster apply -f shop.yaml`);
      expect(await run("muster instances exec postgres -- cat /note")).toContain("proxy_pass");
      await expectShop("release 2, migrations 1,2");
      const hostOf = () => run("muster instances show postgres | sed -n 's/^host  *//p'");
      const host = await hostOf();
      await run(`muster drain ${host}`);
      expect(await hostOf()).not.toBe(host);
      await expectShop("release 2, migrations 1,2");
    });
  },
);
