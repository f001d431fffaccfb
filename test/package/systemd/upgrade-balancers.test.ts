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
const BALANCER_PID = "systemctl show --value --property=MainPID muster-balancer-host";

test.skipIf(deb === "")("the load balancers of 0.6.0 keep their sites and WebSockets", async () => {
  await using directory = await mkdtempDisposable(join(tmpdir(), "muster-old-"));
  const old = await packReleased(directory.path);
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

  for (const host of NAMES) {
    const before = await hosts.run(host, BALANCER_PID);
    await hosts.run(host, install(deb));
    await untilAlive(hosts, NAMES.length);
    await clients.expectNoFailure();
    expect(await hosts.run(host, BALANCER_PID)).toBe(before);
  }
  await clients.expectOpenWebSockets();
  await clients.closeWebSockets();

  expect(await apply("one")).toContain("nothing to change");
  await apply("two");
  await clients.expectNoFailure();
});
