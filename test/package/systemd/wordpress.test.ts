import { readFileSync } from "node:fs";
import { basename } from "node:path";

import { afterAll, beforeAll, describe, expect, test, vi } from "vitest";

import { CONTAINER_SKIP_REASON } from "#test/support/instances/container-image.ts";
import { debianImages, OCI_SKIP_REASON } from "#test/support/instances/oci-images.ts";

import { REDIS_PIDS, SystemdHosts } from "./hosts.ts";
import { ADD_LOOP_DEVICES } from "./loop-devices.ts";
import { pushScript, serveImages } from "./image-registry.ts";
import { uncompressedPackage } from "./package-setup.ts";
import { NAMES, untilAlive } from "./wait-for-members.ts";

// Runs WordPress, MariaDB and Redis from one manifest, on hosts with a private and a public network. All visitors come
// from the host `outside`, which is only on the public one.

const deb = uncompressedPackage();
const SKIP_REASON = deb === "" ? "the package is not built" : (CONTAINER_SKIP_REASON ?? OCI_SKIP_REASON);
if (SKIP_REASON !== null) process.stderr.write(`tests of WordPress are skipped: ${SKIP_REASON}\n`);

const MANIFEST = readFileSync(new URL("../../support/instances/wordpress.yaml", import.meta.url), "utf8");
const SCANNER = new URL("../../support/instances/scan-ports.py", import.meta.url).pathname;
const IMAGES = { mariadb: "library/mariadb:10.11", wordpress: "library/wordpress:6.1" };
const PUBLISHED_PORT = 8080;
/** Sentinel (8001, 26379), health checks, the API and the mesh. */
const AGENT_PORTS = [8001, 8008, 9443, 9444, 26379];
const ADMIN_PASSWORD = "correct-horse-battery";
const LIST_INSTANCES = "curl -sSf --unix-socket /run/muster/muster.sock http://localhost/muster/v1/instances";
const PATIENT = { timeout: 120_000, interval: 500 };

const publicAddress = (host: string): string => host.replace("h", "203.0.113.");
const privateAddress = (host: string): string => host.replace("h", "10.88.0.");
const curl = (host: string, path: string): string =>
  `curl -sS --fail-with-body -m 120 --connect-to ::${publicAddress(host)}: 'http://blog.example.com:${PUBLISHED_PORT}${path}'`;
const newPost = (title: string): string => `<methodCall><methodName>wp.newPost</methodName><params>
  ${["1", "admin", ADMIN_PASSWORD].map((value) => `<param><value>${value}</value></param>`).join("")}
  <param><value><struct>
    <member><name>post_title</name><value>${title}</value></member>
    <member><name>post_status</name><value>publish</value></member>
  </struct></value></param></params></methodCall>`;
/** Prints the number of posts in `db:3306`, and a value that it has written to `cache:6379`. Only a primary accepts that. */
const QUERY_BY_NAME = `<?php
  $db = new mysqli("db", "wordpress", getenv("WORDPRESS_DB_PASSWORD"), "wordpress", 3306);
  echo $db->query("SELECT COUNT(*) FROM wp_posts WHERE post_status = 'publish' AND post_title LIKE 'Entry %'")->fetch_row()[0], " ";
  $cache = new Redis();
  $cache->connect("cache", 6379);
  $cache->auth(getenv("REDIS_PASSWORD"));
  $cache->set(gethostname(), "cached") or exit(1);
  echo $cache->get(gethostname());`;

interface Instance {
  readonly name: string;
  readonly host: string;
  readonly port: number;
}

describe.skipIf(SKIP_REASON !== null)("WordPress on hosts with two networks", () => {
  let hosts: SystemdHosts;
  const titles: string[] = [];
  const run = async (script: string, host = "h1") => (await hosts.run(host, `cd /srv; ${script}`)).trim();
  const inside = ({ name }: Instance, command: string) => run(`muster instances exec ${name} -- ${command}`);
  const instances = async () =>
    (JSON.parse(await run(LIST_INSTANCES)) as { instances: Instance[] }).instances;
  const blogs = async () => (await instances()).filter(({ name }) => name !== "db");
  const hostOfDb = () => run("muster instances show db | sed -n 's/^host  *//p'");
  const primaryOfCache = () => run("muster databases show cache | sed -n 's/^primary  *//p'");
  /** Returns the start time of each WordPress container's first process. */
  const startTimes = async () =>
    Promise.all((await blogs()).map((blog) => inside(blog, "cut -d ' ' -f 22 /proc/1/stat </dev/null")));
  const connects = async (from: string, address: string, port: number) =>
    (await run(
      `timeout 3 bash -c ': </dev/tcp/${address}/${port}' 2>/dev/null && echo yes || true`,
      from,
    )) === "yes";

  /** Expects that each container reaches both names, and that all hosts serve a new post and all earlier ones. */
  async function expectBlog(): Promise<void> {
    const containers = await blogs();
    expect(containers).toHaveLength(NAMES.length);
    for (const blog of containers) {
      const query = () => inside(blog, `php <<'END'\n${QUERY_BY_NAME}\nEND`);
      await expect.poll(query, PATIENT).toBe(`${titles.length} cached`);
    }
    const title = `Entry ${titles.length + 1}`;
    const response = await run(`${curl("h2", "/xmlrpc.php")} --data-binary '${newPost(title)}'`, "outside");
    expect(response).toMatch(/<string>\d+<\/string>/);
    expect(response).not.toContain("<fault>");
    titles.push(title);
    for (const host of NAMES) {
      const feed = await run(curl(host, "/?feed=rss2"), "outside");
      expect(feed.match(/(?<=<title>)Entry \d+/g)?.toSorted()).toEqual(titles.toSorted());
    }
  }

  async function expectOnlyPublishedPorts(): Promise<void> {
    const expected = [PUBLISHED_PORT, ...AGENT_PORTS].toSorted((a, b) => a - b);
    for (const host of NAMES) {
      const open = await run(`python3 ${basename(SCANNER)} ${publicAddress(host)}`, "outside");
      expect(open.split("\n").map(Number), await run("ss -Hlntp", host)).toEqual(expected);
    }
  }

  beforeAll(async () => {
    const layout = await debianImages(["mariadb", "wordpress"]);
    hosts = await SystemdHosts.boot(NAMES.length, undefined, { hasPublicNetwork: true });
    const install = async (host: string): Promise<void> => {
      await hosts.put(host, deb, "/srv");
      await run(
        `${ADD_LOOP_DEVICES}
        rm -f /etc/resolv.conf; echo nameserver 203.0.113.100 >/etc/resolv.conf
        apt-get install -y ./${basename(deb)}; touch /etc/muster/allow-{containers,images}
        ip route add default via 203.0.113.100`,
        host,
      );
    };
    await Promise.all([
      serveImages(hosts, layout, IMAGES),
      hosts.put("outside", SCANNER, "/srv"),
      ...NAMES.map(install),
    ]);
    const joins = (await run("muster up")).match(/(?<=^sudo )muster join .*$/gm) ?? [];
    for (const [index, line] of joins.entries()) await run(line, `h${index + 2}`);
    await untilAlive(hosts, NAMES.length);
    await run(`cat >blog.yaml <<'END'\n${MANIFEST}\nEND
      for name in db db-root; do openssl rand -hex 16 | muster secrets set $name; done
      muster apply -f blog.yaml`);
    await vi.waitFor(() => run(curl("h1", "/wp-admin/install.php"), "outside"), PATIENT);
    const form = `weblog_title=Blog&user_name=admin&admin_email=admin@example.com&blog_public=0&admin_password=${ADMIN_PASSWORD}&admin_password2=${ADMIN_PASSWORD}`;
    expect(await run(`${curl("h1", "/wp-admin/install.php?step=2")} --data '${form}'`, "outside")).toContain(
      "Success!",
    );
  }, 1_800_000);
  afterAll(() => hosts?.[Symbol.asyncDispose]());

  test("every host serves a post, and a second apply changes nothing", async () => {
    await expectBlog();
    expect(await run("muster apply -f blog.yaml")).toContain("nothing to change");
  });

  test(
    "a scan of the public network finds only the published port and the agent's",
    expectOnlyPublishedPorts,
  );

  test("no host routes from the public network to the private one, or to its containers", async () => {
    for (const blog of await blogs()) {
      const { host } = blog;
      const container = await inside(blog, "hostname -i </dev/null");
      expect(container).toMatch(/^10\.208\.\d+\.\d+$/);
      const others = (await instances()).filter((other) => other.host !== host);
      const targets = [
        [container, 80] as const,
        ...others.map((other) => [privateAddress(other.host), other.port] as const),
      ];
      await run(
        `for to in 10.88.0.0/24 ${container}; do ip route replace $to via ${publicAddress(host)}; done`,
        "outside",
      );
      for (const [address, port] of targets) {
        const reached = await Promise.all([host, "outside"].map((from) => connects(from, address, port)));
        expect(reached, `${address}:${port} from ${host}, and through it`).toEqual([true, false]);
      }
    }
  });

  // Linux accepts a packet for any of a host's addresses on any of its interfaces, so binding alone does not stop this.
  test("a public neighbor that routes to a host's cluster address reaches no private port", async () => {
    for (const { host, port } of await instances()) {
      await run(`ip route replace 10.88.0.0/24 via ${publicAddress(host)}`, "outside");
      const reached = () =>
        Promise.all([host, "outside"].map((from) => connects(from, privateAddress(host), port)));
      await expect.poll(reached, PATIENT).toEqual([true, false]);
    }
    await expectBlog();
  });

  test("the names work after a release of WordPress", async () => {
    await run(`echo second >release; umoci insert --image layout:wordpress --tag next release /release
      ${pushScript("next", IMAGES.wordpress)}; muster apply -f blog.yaml`);
    for (const blog of await blogs()) expect(await inside(blog, "cat /release </dev/null")).toBe("second");
    await expectBlog();
    await expectOnlyPublishedPorts();
  });

  test("`db` follows MariaDB to another host, without a restart of WordPress", async () => {
    await expectBlog();
    const [before, from] = [await startTimes(), await hostOfDb()];
    const to = NAMES.find((host) => host !== from);
    await run(`muster instances move db --to ${to}`);
    expect(await hostOfDb()).toBe(to);
    await expectBlog();
    expect(await startTimes()).toEqual(before);
    await expectOnlyPublishedPorts();
  });

  test("`cache` follows a failover, without a restart of WordPress", async () => {
    await expectBlog();
    const [before, from] = [await startTimes(), await primaryOfCache()];
    await run(`kill -KILL $(${REDIS_PIDS})`, from);
    await expect.poll(primaryOfCache, PATIENT).toBeOneOf(NAMES.filter((host) => host !== from));
    await expectBlog();
    expect(await startTimes()).toEqual(before);
    await expectOnlyPublishedPorts();
  });
});
