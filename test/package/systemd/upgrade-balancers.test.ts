import { mkdtempDisposable } from "node:fs/promises";
import { tmpdir } from "node:os";
import { basename, join } from "node:path";

import { expect, test } from "vitest";

import { issueTestCertificate } from "#test/support/certificates.ts";

import { SystemdHosts } from "./hosts.ts";
import { packReleased } from "./old-package.ts";
import { uncompressedPackage } from "./package-setup.ts";
import { SITE_APP, SITE_IMAGE, SiteClients } from "./site-clients.ts";
import { NAMES, untilAlive } from "./wait-for-members.ts";

// 0.5.0 runs an HAProxy with its own user for each port, each address and `https`. One takes over from all of them.

const deb = uncompressedPackage();
const SHOP = "shop.example.com";
const manifestOf = (release: string) => `images: { app: ${SITE_IMAGE} }
instances:
  back: { image: app }
scaling_groups:
  shop:
    image: app
    size: 3
    port: 8080
    health: /up
    update: { min_healthy_s: 1 }
    env: { RELEASE: ${release}, BACK: { address: back } }
    https: { host: ${SHOP}, certificate: { secret: cert } }`;
const UNITS = "systemctl list-units --plain --no-legend 'muster-balancer-*' | cut -d ' ' -f 1";
const PUBLIC_PORTS = "ss -Hltnp | awk '/haproxy/ && $4 !~ /^10[.]/ { print $4 }' | sort";

test.skipIf(deb === "")("the load balancers of 0.5.0 hand over without a failed request", async () => {
  await using directory = await mkdtempDisposable(join(tmpdir(), "muster-old-"));
  const old = await packReleased(directory.path, "0.5.0");
  await using hosts = await SystemdHosts.boot(NAMES.length);
  const run = (script: string) => hosts.run("h1", `cd /srv; ${script}`);
  const apply = (release: string) =>
    run(`echo '${manifestOf(release)}' >shop.yaml; muster apply -f shop.yaml`);
  const install = (file: string) =>
    `apt-get install -y -o Dpkg::Options::=--force-confold /srv/${basename(file)}`;
  await Promise.all(
    NAMES.map(async (host) => {
      for (const file of [old, deb, SITE_APP]) await hosts.put(host, file, "/srv");
      await hosts.run(host, `mkdir -p /etc/muster; touch /etc/muster/allow-images; ${install(old)}`);
    }),
  );
  await run("muster up");
  for (const host of NAMES.slice(1)) {
    const [token] = /muster1\.\S+/.exec(await run("muster token create")) ?? [];
    await hosts.run(host, `muster join ${token}`);
  }
  await untilAlive(hosts, NAMES.length);
  const ca = await issueTestCertificate({ name: "ca", ca: true });
  const { certificate, key } = await issueTestCertificate({ name: "shop", hosts: [SHOP], issuer: ca });
  await run(`echo '${ca.certificate}' >ca.pem; echo '${certificate}${key}' | muster secrets set cert`);
  await apply("one");
  for (const host of NAMES)
    await run(
      `curl -sf --retry 30 --retry-delay 1 --retry-all-errors --cacert ca.pem --connect-to ::${host}: https://${SHOP}/back ${host}:8080`,
    );
  const clients = new SiteClients(hosts);
  await clients.sendRequests("POST", `${SHOP}/back`, "8080/");
  await clients.openWebSockets(`${SHOP}/`);
  expect((await run(UNITS)).trim().split("\n")).toHaveLength(4);

  for (const host of NAMES) {
    await hosts.run(host, install(deb));
    const journal = () => hosts.run(host, "journalctl -u muster --no-pager");
    await expect.poll(journal, { timeout: 60_000, interval: 500 }).toContain("replaced the load balancers");
    await untilAlive(hosts, NAMES.length);
    await clients.expectNoFailure();
  }
  await clients.expectOpenWebSockets();
  await clients.closeWebSockets();

  expect(await apply("one")).toContain("nothing to change");
  await apply("two");
  for (const host of NAMES) {
    await expect
      .poll(() => hosts.run(host, UNITS), { timeout: 90_000, interval: 1000 })
      .toBe("muster-balancer-host.service\n");
    expect(await hosts.run(host, `${PUBLIC_PORTS}; nft list tables`)).toBe("0.0.0.0:443\n0.0.0.0:8080\n");
  }
  await clients.expectNoFailure();
});
