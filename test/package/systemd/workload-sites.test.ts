import { basename } from "node:path";

import { afterAll, beforeAll, describe, expect, test, vi } from "vitest";

import { HAS_PEBBLE } from "#test/support/pebble.ts";

import { SystemdHosts } from "./hosts.ts";
import { uncompressedPackage } from "./package-setup.ts";
import { pebbleDirectoryAt, startPebble } from "./pebble-host.ts";
import { SITE_APP, SITE_IMAGE, SiteClients } from "./site-clients.ts";
import { NAMES, untilAlive } from "./wait-for-members.ts";

// A site on three hosts under load. Pebble and its DNS server run on the loopback of `h1`.

const deb = uncompressedPackage();
const SHOP = "shop.example.com";
const PEBBLE = { host: "h1", address: "127.0.0.1", siteAddress: "10.88.0.1", certificateSeconds: 90 };
const CA_FILE = "/etc/muster/pebble.pem";
const manifestOf = (release: string, https: string) => `settings:
  { acme.accept_terms: "on", acme.directory: "${pebbleDirectoryAt(PEBBLE.address)}", acme.ca_file: ${CA_FILE} }
images: { app: ${SITE_IMAGE} }
instances:
  chat: { image: app, host: h1 ${https && `, https: ${https}/chat`} }
scaling_groups:
  shop:
    image: app
    size: 3
    port: 8080
    health: /up
    update: { min_healthy_s: 1 }
    env: { RELEASE: ${release} ${release === "one" ? "" : `, HOSTS: ${[SHOP, ...NAMES.map((host) => `${host}:8080`)].join(" ")}`} }
    ${https && `https: ${https}`}`;
const curl = (host: string) => `curl -sSf -m 20 --cacert /srv/ca.pem --connect-to ::${host}:`;
const LONG = { timeout: 120_000, interval: 500 };

describe.skipIf(deb === "" || !HAS_PEBBLE)("a site with one line", { timeout: 400_000 }, () => {
  const stack = new AsyncDisposableStack();
  let hosts: SystemdHosts;
  let clients: SiteClients;
  const run = (script: string) => hosts.run("h1", `cd /srv; ${script}`);
  const apply = (release: string, https = SHOP) =>
    run(`echo '${manifestOf(release, https)}' >shop.yaml; muster apply -f shop.yaml`);
  const serialAt = (host: string) =>
    run(`${curl(host)} -o /dev/null -w '%{certs}' https://${SHOP} | grep -im 1 '^serial number'`);
  const pebbleCount = async (text: string) => Number(await run(`journalctl -u pebble | grep -c '${text}'`));
  const leader = async () =>
    /^\W*(h\d) .*\bleader\b/m.exec(await run("muster members | grep -o 'h[0-9] .*'"))?.[1] ?? "";

  beforeAll(async () => {
    hosts = stack.use(await SystemdHosts.boot(NAMES.length));
    clients = new SiteClients(hosts);
    const certificate = await startPebble(hosts, PEBBLE);
    await Promise.all(
      NAMES.map(async (host) => {
        await hosts.put(host, deb, "/srv");
        await hosts.run(
          host,
          `mkdir -p /etc/muster; touch /etc/muster/allow-images; echo '${certificate}' >${CA_FILE}
           apt-get install -y /srv/${basename(deb)}`,
        );
      }),
    );
    await hosts.put("h1", SITE_APP, "/srv");
    // The first host leads, and the one with the clients must survive it.
    await hosts.run("h3", "muster up");
    for (const host of ["h1", "h2"]) {
      const [token] = /muster1\.\S+/.exec(await hosts.run("h3", "muster token create")) ?? [];
      await hosts.run(host, `muster join ${token}`);
    }
    for (const host of ["h2", "h3"]) stack.use(hosts.forward(host, 14_000, "h1"));
    await untilAlive(hosts, NAMES.length);
    await vi.waitFor(() => apply("one", ""), LONG);
    await run(`curl -sf --retry 30 --retry-delay 1 --retry-all-errors h{1,2,3}:8080`);
    await clients.sendRequests("POST", "8080/");
  }, 600_000);
  afterAll(() => stack.disposeAsync());

  test("gets its first certificate, and a redirect", async () => {
    await apply("one");
    for (const host of NAMES) await expect.poll(() => run(`${curl(host)} -L ${SHOP}`), LONG).toBe("one");
    expect(new Set(await Promise.all(NAMES.map(serialAt))).size).toBe(1);
    expect(await run(`${curl("[::1]")} https://${SHOP}`)).toBe("one");
    expect(await pebbleCount("Added order")).toBe(1);
    await clients.expectNoFailure();
  });

  test("rolls out a release that refuses other host names", async () => {
    await clients.sendRequests("POST", `${SHOP}/`, "8080/");
    await apply("two");
    await clients.expectNoFailure();
    for (const host of NAMES) expect(await run(`${curl(host)} https://${SHOP}`)).toBe("two");
    await vi.waitFor(() => run("muster status --check"), LONG);
    expect(
      await run("curl -sf --unix-socket /run/muster/muster.sock http://muster/muster/v1/metrics"),
    ).toMatch(/^muster_balancer_responses_total\{name="shop",entrance="https",status="2xx"\} [1-9]/m);
  });

  test("is renewed while the leader's host dies, and keeps its WebSockets", async () => {
    const doomed = await leader();
    expect(["h2", "h3"]).toContain(doomed);
    clients.names = NAMES.filter((host) => host !== doomed);
    // A POST that has reached the dying host's instance is lost with it.
    await clients.sendRequests("GET", `${SHOP}/`, "8080/");
    await clients.openWebSockets(`${SHOP}/chat`);
    await hosts.run(
      doomed,
      `pid=$(systemctl show --value --property=MainPID muster)
       timeout 120 grep -qm 1 acme.ordered <(journalctl -u muster -f -n 0 -o json); kill -STOP $pid`,
    );
    const [before, orders] = [await serialAt("h1"), await pebbleCount("Added order")];
    await hosts.destroy(doomed);
    for (const host of clients.names) await expect.poll(() => serialAt(host), LONG).not.toBe(before);
    expect([await pebbleCount("Added order"), await pebbleCount("Issued certificate")]).toEqual([
      orders,
      orders,
    ]);
    await clients.expectOpenWebSockets();
    await expect.poll(() => run("muster instances | grep -c '^shop.* running '"), LONG).toBe("3\n");
    await clients.expectNoFailure();
  });
});
