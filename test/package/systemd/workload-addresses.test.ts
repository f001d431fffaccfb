import { mkdtempDisposable } from "node:fs/promises";
import { tmpdir } from "node:os";
import { basename, join } from "node:path";

import { afterAll, beforeAll, describe, expect, test } from "vitest";

import { issueTestCertificate } from "#test/support/certificates.ts";
import { makeRootArchive } from "#test/support/instances/container-image.ts";

import { SystemdHosts } from "./hosts.ts";
import { ADD_LOOP_DEVICES } from "./loop-devices.ts";
import { uncompressedPackage } from "./package-setup.ts";
import { untilAlive } from "./wait-for-members.ts";

// `https`, `{ address: NAME }` and `before_release` under the package, where HAProxy and the programs are isolated.

const deb = uncompressedPackage();
const APP = new URL("../../support/instances/stack-app.py", import.meta.url).pathname;
const manifestOf = (release: string) => `images:
  app: { file: stack-app.py, command: [python3, /run/image/stack-app.py, api] }
databases:
  cache: {}
instances:
  db: { image: app, command: [python3, /run/image/stack-app.py, database] }
scaling_groups:
  api:
    image: app
    health: /health
    update: { min_healthy_s: 1 }
    env: { DATABASE: { address: db }, CACHE: { database: cache }, RELEASE: ${release}, KEY: users, GATES: /nowhere }
    before_release: [python3, /run/image/stack-app.py, migrate]
    https: { host: shop.example.com, certificate: { secret: cert } }
    timeout_s: ${release === "slow" ? 3 : 600}`;
const CURL = "curl -sS -m 20 --cacert /srv/ca.pem --connect-to ::h1:";
const SHOP = "https://shop.example.com";
/** Records the statuses of requests over new and kept connections. */
const LOAD = `while [ ! -e /srv/stop ]; do
  for version in --http1.1 --http2; do
    ${CURL} $version -X POST -w '\\nstatus %{http_code}\\n' ${SHOP}/{a,b} || echo status failed
  done
done | grep ^status | sort -u`;

describe.skipIf(deb === "")("a group with https on a packaged host", { timeout: 300_000 }, () => {
  let hosts: SystemdHosts;
  const ca = issueTestCertificate({ name: "ca", ca: true });
  const run = (script: string) => hosts.run("h1", `cd /srv; ${script}`);
  const apply = (release: string) =>
    run(`cat >stack.yaml <<'END'\n${manifestOf(release)}\nEND\nmuster apply -f stack.yaml`);
  async function setCertificate(name: string): Promise<void> {
    const { certificate, key } = await issueTestCertificate({
      name,
      hosts: ["shop.example.com"],
      issuer: await ca,
    });
    await run(`muster secrets set cert <<'END'\n${certificate}${key}END`);
  }

  beforeAll(async () => {
    hosts = await SystemdHosts.boot(1);
    for (const file of [deb, APP]) await hosts.put("h1", file, "/srv");
    await run(
      `mkdir -p /etc/muster; touch /etc/muster/allow-{images,containers}
       ${ADD_LOOP_DEVICES}
       apt-get install -y ./${basename(deb)}; muster up --hosts 1`,
    );
    await untilAlive(hosts, 1);
    await run(`cat >ca.pem <<'END'\n${(await ca).certificate}END`);
    await setCertificate("first");
    await apply("one");
    await run(`${CURL} -f --retry 30 --retry-delay 1 --retry-all-errors ${SHOP}`);
  }, 600_000);
  afterAll(() => hosts?.[Symbol.asyncDispose]());

  test("a release and a new certificate drop no request", async () => {
    const before = await run(`${CURL} ${SHOP}/rows`);
    const statuses = run(`rm -f stop; ${LOAD}`);
    try {
      await apply("two");
      await setCertificate("second");
      await run(`timeout 60 sh -c 'until ${CURL} -v ${SHOP} 2>&1 | grep -q CN=second; do sleep 0.2; done'`);
    } finally {
      await run("touch stop");
    }
    expect([await statuses, await run(`${CURL} ${SHOP}/rows`)]).toEqual([
      "status 200\n",
      `${before},two`.replace(":,", ":"),
    ]);
  });

  test("a failed or overdue migration shows its output", async () => {
    await expect(apply("broken")).rejects.toThrow(/no such table: \*{8}[^]*exited with code 1/);
    await expect(apply("slow")).rejects.toThrow(/migrating to \*{8}[^]*within 3 s/);
  });

  test("a container with a volume migrates in a container without it", async () => {
    await using directory = await mkdtempDisposable(join(tmpdir(), "muster-root-"));
    await hosts.put("h1", makeRootArchive(directory.path), "/srv");
    const migration = 'test ! -e /data && (cat /etc/row; sleep 1) | nc -w 2 "${DB%:*}" "${DB#*:}"';
    const box = {
      image: "box",
      volumes: { "/data": "1G" },
      files: { "/etc/row": { text: "box\n" } },
      env: { DB: { address: "db" } },
      before_release: ["sh", "-c", migration],
    };
    const images = { box: { kind: "container", file: "root.tar.gz", command: ["sleep", "100000"] } };
    await run(`cat >box.json <<'END'\n${JSON.stringify({ images, instances: { box } })}\nEND`);
    await run("muster apply -f box.json");
    expect(await run(`${CURL} ${SHOP}/rows`)).toMatch(/box$/);
  });

  test("the key is neither in the journal nor readable for other users", async () => {
    const [file, ...others] = (await run("grep -rl 'PRIVATE KEY' /var/lib/muster/balancers"))
      .trim()
      .split("\n");
    expect(others).toEqual([]);
    await expect(run(`runuser -u nobody cat ${file}`)).rejects.toThrow("Permission denied");
    expect(await run(`stat -c %a $(dirname ${file})`)).toBe("1770\n");
    expect(await run("journalctl --no-pager")).not.toContain("PRIVATE KEY");
  });

  test("it is served without the agent, and after a reboot", async () => {
    await run(`systemctl stop muster; ${CURL} -f ${SHOP}`);
    await hosts.reboot("h1");
    await run(`${CURL} -f --retry 60 --retry-delay 1 --retry-all-errors ${SHOP}/rows`);
  });
});
