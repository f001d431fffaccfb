import { basename } from "node:path";

import { afterAll, beforeAll, describe, expect, test } from "vitest";

import { CONTAINER_SKIP_REASON } from "#test/support/instances/container-image.ts";
import { debianImages, OCI_SKIP_REASON } from "#test/support/instances/oci-images.ts";
import { printed } from "#test/support/manual/doc-commands.ts";
import { HAS_PEBBLE } from "#test/support/pebble.ts";
import { HAS_SEAWEED } from "#test/support/seaweedfs-server.ts";

import { ENDPOINT, FROM_STORE, joinsIn, S3_SECRET, startStore, until } from "./bucket.ts";
import { SystemdHosts } from "./hosts.ts";
import { serveImages } from "./image-registry.ts";
import { ADD_LOOP_DEVICES } from "./loop-devices.ts";
import { uncompressedPackage } from "./package-setup.ts";
import { pebbleDirectoryAt, startPebble } from "./pebble-host.ts";

// Debian's Redmine as a public site with PostgreSQL, through the loss of one host and then of all. The CA and the visitors
// are on the host `outside`, which reaches only the hosts' public network.

const deb = uncompressedPackage();
const [OLD, REPLACEMENT, FRESH] = [["h1", "h2", "h3"], "h5", ["h6", "h7", "h8"]];
const OUTSIDE = "203.0.113.100";
const SITE = "redmine.example.com";
const CA_FILE = "/etc/muster/pebble.pem";

/** Hosts share no volume, so one instance with a name of its own keeps the attachments. */
const MANIFEST = `x-redmine: &redmine
  image: docker://redmine:5
  memory: 512M
  container_port: 3000
  health: /login
  env: { DATABASE_URL: { database: redmine }, REDMINE_LANG: en, SCHEMA: /tmp/schema.rb }
settings:
  acme.accept_terms: "on"
  acme.directory: ${pebbleDirectoryAt(OUTSIDE)}
  acme.ca_file: ${CA_FILE}
databases:
  redmine: { engine: postgres }
scaling_groups:
  web:
    <<: *redmine
    size: 2
    https: ${SITE}
    before_release: [sh, -c, "bundle exec rake db:migrate && bundle exec rake redmine:load_default_data"]
instances:
  files:
    <<: *redmine
    https: files.${SITE}
    volumes: { /var/lib/redmine/default/files: 1G }`;

const publicAddress = (host: string): string => `203.0.113.${host.slice(1)}`;
const SET_UP = `Setting.rest_api_enabled = 1; User.find_by(login: "admin").update_columns(must_change_passwd: false)
  Project.create!(name: "Shop", identifier: "shop")`;
/** An idle database archives only every ten minutes. This transaction is a write, and prints the end of the archive. */
const ARCHIVED_UNTIL = `psql "$(muster databases show redmine | grep -om 1 'postgresql://.*')" -c 'SELECT txid_current()' >&2
  muster backup list | grep -oP 'moment from .* to \\K.*'`;
const LONG = { timeout: 300_000, interval: 1000 };

const curl = (host: string): string =>
  `curl -sSf -m 30 --cacert ca.pem --connect-to ::${publicAddress(host)}: -u admin:admin`;
const createIssue = (host: string, uploads = ""): string =>
  `${curl(host)} -H Content-Type:application/json -o /dev/null https://${uploads && "files."}${SITE}/issues.json \\
    -d '{"issue": {"project_id": "shop", "subject": "Order", "uploads": [${uploads}]}}'`;

describe.skipIf(
  deb === "" || !HAS_SEAWEED || !HAS_PEBBLE || (CONTAINER_SKIP_REASON ?? OCI_SKIP_REASON) !== null,
)("Redmine", { timeout: 1_800_000 }, () => {
  let hosts: SystemdHosts;
  let password: string;
  let issues = 0;
  let lost: string;
  let survivors: string[];
  /** The files that the operator brings to every host. */
  const files: Record<string, string> = { "s3.key": `tester:${S3_SECRET}` };
  const run = async (host: string, script: string) => (await hosts.run(host, `cd /srv; ${script}`)).trim();

  async function install(host: string): Promise<void> {
    await hosts.put(host, deb, "/srv");
    for (const program of ["age", "age-keygen"]) await hosts.put(host, `/usr/bin/${program}`, "/usr/bin");
    for (const [name, text] of Object.entries(files)) await run(host, `echo '${text}' >${name}`);
    await run(
      host,
      `${ADD_LOOP_DEVICES}
        chmod +x /usr/bin/age*; apt-get install -y ./${basename(deb)}
        touch /etc/muster/allow-{containers,images}; cp pebble.pem ${CA_FILE}`,
    );
  }

  const issuesAt = async (host: string) =>
    (JSON.parse(await run("outside", `${curl(host)} https://${SITE}/issues.json`)) as { total_count: number })
      .total_count;
  const orders = () => run("outside", "journalctl -u pebble | grep -c 'Added order'");

  async function expectAllData(host: string): Promise<void> {
    const download = `${curl(host)} https://files.${SITE}/attachments/download/1/plan.bin | cmp - plan.bin`;
    await expect.poll(() => run("outside", download), LONG).toBe("");
    await expect.poll(() => issuesAt(host), LONG).toBe(issues);
    await expect.poll(() => run(host, "muster status"), LONG).toContain("Nothing is wrong");
  }

  beforeAll(async () => {
    const layout = await debianImages(["redmine"]);
    hosts = await SystemdHosts.boot(8, undefined, { hasPublicNetwork: true });
    [files["pebble.pem"]] = await Promise.all([
      startPebble(hosts, { host: "outside", address: OUTSIDE, siteAddress: publicAddress("h2") }),
      startStore(hosts),
      serveImages(hosts, layout, { redmine: "library/redmine:5" }),
    ]);
    await hosts.put("h4", "/usr/bin/age-keygen", "/srv");
    files["backup.key"] = await run("h4", "chmod +x age-keygen; ./age-keygen 2>/dev/null");
    await Promise.all(OLD.map(install));
    const created = await run("h1", "muster up");
    password = /password (\S+)/.exec(created)?.[1] ?? "";
    for (const [index, line] of joinsIn(created).entries()) await run(`h${index + 2}`, line);
    for (const host of OLD) await run(host, printed("BACKUPS", "install"));
    const location = {
      "https://s3.example.com": ENDPOINT,
      "our-backups": "backups",
      " database.backup_s3_region=eu-central-1": "",
    };
    await run("h1", printed("BACKUPS", "muster config set database.backup_s3_endpoint", location));
  }, 1_800_000);
  afterAll(() => hosts?.[Symbol.asyncDispose]());

  test("one apply migrates its database, and serves it with certificates from the CA", async () => {
    await run("h1", `cat >cluster.yaml <<'END'\n${MANIFEST}\nEND\nmuster apply -f cluster.yaml`);
    await run("h1", `muster run web -- bundle exec ruby bin/rails runner '${SET_UP}' </dev/null`);
    await expect.poll(() => issuesAt("h1"), LONG).toBe(0);
    for (const host of OLD) await run("outside", createIssue(host));
    const uploaded = await run(
      "outside",
      `head -c 1000000 /dev/urandom >plan.bin
      ${curl("h1")} -H Content-Type:application/octet-stream --data-binary @plan.bin https://files.${SITE}/uploads.json?filename=plan.bin`,
    );
    await run(
      "outside",
      createIssue("h2", JSON.stringify((JSON.parse(uploaded) as { upload: object }).upload)),
    );
    issues = OLD.length + 1;
    await run("h1", "muster instances snapshot files");
    await expectAllData("h3");
    expect(await orders()).toBe("2");
  });

  test("the site goes on without the host of the primary and the attachments", async () => {
    lost = await run("h1", "muster instances show files | sed -n 's/^host  *//p'");
    survivors = OLD.filter((host) => host !== lost);
    const [survivor = ""] = survivors;
    await run(
      survivor,
      `muster databases show redmine | grep '^primary  *${lost}' || muster databases switchover redmine --to ${lost}`,
    );
    await hosts.destroy(lost);
    for (const host of survivors) {
      // Each of the application's connections fails once before it reconnects.
      await run(
        "outside",
        until(`${curl(host)} --fail-early -o /dev/null 'https://${SITE}/issues.json?[1-16]'`),
      );
      await run("outside", createIssue(host));
      issues += 1;
      expect(await issuesAt(host)).toBe(issues);
    }
    await expect
      .poll(() => run(survivor, "muster status"), LONG)
      .toContain("`muster instances restore files --force`");
  });

  test("a replacement that lacks the key files is reported, and with them restores the attachments", async () => {
    await install(REPLACEMENT);
    const join = printed("RECOVERY", "muster join 10.0.0.1", {
      "10.0.0.1": `10.88.0.${survivors[0]?.slice(1)}`,
      "--uid 3": `--uid ${lost.slice(1)}`,
    });
    await run(REPLACEMENT, until(`echo '${password}' | ${join} --admin-password-file -`));
    await expect
      .poll(() => run(REPLACEMENT, "muster status"), LONG)
      .toContain(`unreadable on ${REPLACEMENT}`);
    await expect(run(REPLACEMENT, "muster backup restore-lost --force")).rejects.toThrow(
      "once all hosts can list",
    );
    await run(REPLACEMENT, `${printed("BACKUPS", "install")}; muster backup restore-lost --force`);
    await expectAllData(REPLACEMENT);
  });

  test("after the loss of all hosts, it comes back from the bucket with its certificates", async () => {
    await run("outside", createIssue(REPLACEMENT));
    issues += 1;
    const writtenMs = Date.now();
    await Promise.all(FRESH.map(install));
    await expect
      .poll(async () => Date.parse(await run(REPLACEMENT, ARCHIVED_UNTIL)), LONG)
      .toBeGreaterThan(writtenMs);
    for (const host of [...survivors, REPLACEMENT]) await hosts.destroy(host);
    const recovered = await run(
      "h6",
      printed("DISASTER-RECOVERY", "muster recover --allow-images", FROM_STORE),
    );
    const [second = "", third = ""] = joinsIn(recovered);
    await Promise.all([run("h7", second), run("h8", third)]);
    expect(await run("h6", "muster backup restore-lost --force")).toContain("restored 2 of 2");
    await expectAllData("h7");
    expect(await orders()).toBe("2");
  });
});
