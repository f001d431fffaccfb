import { basename } from "node:path";

import { afterAll, beforeAll, describe, expect, test } from "vitest";

import type { DatabaseAccess } from "#shared/contract/databases.ts";
import type { IssueList } from "#shared/contract/issues-and-diagnostics.ts";
import { blocksIn, printed, readPage } from "#test/support/manual/doc-commands.ts";
import { HAS_SEAWEED } from "#test/support/seaweedfs-server.ts";

import { CURL, ENDPOINT, joinsIn, FROM_STORE, S3_SECRET, startStore, STORE, until } from "./bucket.ts";
import { SystemdHosts } from "./hosts.ts";
import { uncompressedPackage } from "./package-setup.ts";

// Destroys the three hosts of docs/START.md, and brings their work back on three others from a bucket on a fourth.

const deb = uncompressedPackage();
const [OLD, FRESH] = [
  ["h1", "h2", "h3"],
  ["h5", "h6", "h7"],
];
const API_KEY = "api-key-Zw4";

describe.skipIf(deb === "" || !HAS_SEAWEED)("a cluster that has lost all hosts", () => {
  let hosts: SystemdHosts;
  let backupKey = "";
  beforeAll(async () => {
    hosts = await SystemdHosts.boot(7);
    await startStore(hosts);
  });
  afterAll(() => hosts?.[Symbol.asyncDispose]());

  const onAll = (names: readonly string[], script: string) =>
    Promise.all(names.map((name) => hosts.run(name, script)));
  const write = (name: string, path: string, text: string) =>
    hosts.run(name, `cat >${path} <<'END'\n${text}\nEND`);
  const shop = async (name: string) =>
    JSON.parse(await hosts.run(name, "muster databases show shop --json")) as DatabaseAccess;
  const issuesOn = async (name: string) =>
    (JSON.parse(await hosts.run(name, "muster status --json")) as IssueList).issues;
  const visit = (name: string) =>
    hosts.run(STORE, `curl -sSf --retry 120 --retry-delay 1 --retry-all-errors http://${name}:8080`);
  const recover = (more = "", changes: Readonly<Record<string, string>> = {}) =>
    hosts.run(
      "h5",
      `cd /srv; ${printed("DISASTER-RECOVERY", "muster recover --allow-images", { ...FROM_STORE, ...changes })} ${more}`,
    );

  async function install(names: readonly string[]): Promise<void> {
    await Promise.all(
      names.map(async (name) => {
        await hosts.put(name, deb, "/srv");
        for (const program of ["age", "age-keygen"]) await hosts.put(name, `/usr/bin/${program}`, "/usr/bin");
        await hosts.run(name, `chmod +x /usr/bin/age*; apt-get install -y /srv/${basename(deb)}`);
      }),
    );
  }

  async function followGuide(): Promise<void> {
    await install(OLD);
    const [second = "", third = ""] = joinsIn(await hosts.run("h1", printed("START", "muster up")));
    await Promise.all([hosts.run("h2", second), hosts.run("h3", third)]);
    await write("h1", "/srv/app.py", blocksIn(readPage("START"), "python")[0] ?? "");
    await write(
      "h1",
      "/srv/cluster.yaml",
      `${blocksIn(readPage("START"), "yaml")[0]}\n      API_KEY: { secret: api-key }`,
    );
    await hosts.run(
      "h1",
      `cd /srv; muster secrets set api-key <<< ${API_KEY}; ${printed("START", "muster apply")}`,
    );
    for (const [index, name] of OLD.entries()) expect(await visit(name)).toBe(`visit ${index + 1}\n`);
    await hosts.run("h1", until("muster status --check | grep 'No backup leaves'"));
  }

  async function backUpToBucket(): Promise<void> {
    const creating = printed("BACKUPS", "(umask 077", { "ACCESS_KEY:SECRET_KEY": `tester:${S3_SECRET}` });
    backupKey = await hosts.run("h1", `cd /srv; ${creating}; cat backup.key`);
    for (const name of OLD.slice(1)) {
      await write(name, "/srv/backup.key", backupKey);
      await write(name, "/srv/s3.key", `tester:${S3_SECRET}`);
    }
    await onAll(OLD, `cd /srv; ${printed("BACKUPS", "install")}`);
    const location = {
      "https://s3.example.com": ENDPOINT,
      "our-backups": "backups",
      " database.backup_s3_region=eu-central-1": "",
      "database.backup_encryption_key_file=/etc/muster/backup.key": "",
    };
    await hosts.run("h1", printed("BACKUPS", "muster config set database.backup_s3_endpoint", location));
    await hosts.run("h1", until("muster status --check | grep 'login keys are not backed up'"));
    // This setting is lost with the hosts, while the others are in the registry.
    const own = JSON.stringify({ database: { backup_encryption_key_file: "/etc/muster/backup.key" } });
    await onAll(OLD, `echo '${own}' >/etc/muster/muster.json; systemctl reload muster`);
    await onAll(OLD, until("muster config get database.backup_encryption_key_file | grep backup.key"));
    await hosts.run(
      "h1",
      `muster databases backup shop; ${until("muster status | grep 'Nothing is wrong'")}`,
    );
    const withKeys = `${CURL} '${ENDPOINT}/backups?list-type=2' | grep -oP 'muster/registry/[^/]+(?=/login-keys.age)' | tail -n 1`;
    await hosts.run("h1", until(`${CURL} "${ENDPOINT}/backups/$(${withKeys})/backup.json"`));
  }

  async function refuseMistakes(): Promise<void> {
    await hosts.run("h5", "cd /srv; age-keygen -o other.key 2>/dev/null; echo tester:wrong >wrong.key");
    await expect(recover("", { "s3.key": "wrong.key" })).rejects.toThrow(
      "the object store rejects these credentials",
    );
    await expect(recover("", { "backup.key": "other.key" })).rejects.toThrow(
      "encrypted with another backup key",
    );
    await expect(recover("", { "our-backups": "empty" })).rejects.toThrow(
      "s3://empty/muster/registry/ has no registry backup",
    );
    await expect(recover("", { "our-backups": "absent" })).rejects.toThrow("NoSuchBucket");
    expect(await recover("--dry-run")).toContain("would recover cluster my.cluster as incarnation 2");
    expect(await hosts.run("h5", "ls /etc/muster /var/lib/muster")).not.toMatch(/\.key|login-keys/);
  }

  test("returns with its data, ports, passwords and secrets from the bucket, its credentials and the backup key", async () => {
    await followGuide();
    await backUpToBucket();
    const before = await shop("h1");
    for (const name of OLD) await hosts.destroy(name);

    await install(FRESH);
    for (const name of FRESH) {
      // As Windows saves them.
      await write(name, "/srv/backup.key", `\uFEFF${backupKey.replaceAll("\n", "\r\n")}`);
      await write(name, "/srv/s3.key", `\uFEFFtester:${S3_SECRET}\r`);
    }
    await refuseMistakes();
    const [second = "", third = ""] = joinsIn(await recover());
    await Promise.all([hosts.run("h6", second), hosts.run("h7", third)]);
    await hosts.run("h5", until("muster status | grep 'shop has lost all its replicas'"));
    const { command } = (await issuesOn("h5")).find(({ kind }) => kind === "database_lost") ?? {};
    await hosts.run("h5", command ?? "false");

    for (const [index, name] of FRESH.entries()) expect(await visit(name)).toBe(`visit ${index + 4}\n`);
    const after = await shop("h6");
    expect(after).toMatchObject({ port: before.port, user: before.user, password: before.password });
    expect(after.nodes.map(({ host }) => host).toSorted()).toEqual(FRESH);
    await onAll(FRESH, until(`grep -qas API_KEY=${API_KEY} /proc/$(pgrep -xn app.py)/environ`));
    await hosts.run(
      "h7",
      `muster databases backup shop; ${until("muster status | grep 'Nothing is wrong'")}`,
    );

    const visible = `ps -eww -o args=; journalctl --no-pager; muster jobs --json; muster audit --json; muster bootstrap --json
      muster backup save /srv/registry.backup; cat /srv/registry.backup`;
    const secrets = [S3_SECRET, API_KEY, before.password, /AGE-SECRET-KEY-\w+/.exec(backupKey)?.[0]];
    for (const text of await onAll(FRESH, visible))
      expect(secrets.filter((secret) => text.includes(secret ?? ""))).toEqual([]);
  });
});
