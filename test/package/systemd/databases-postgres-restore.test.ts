import { basename } from "node:path";

import { afterAll, beforeAll, describe, expect, test } from "vitest";

import type { BackupList, DatabaseAccess } from "#shared/contract/databases.ts";
import { HAS_SEAWEED } from "#test/support/seaweedfs-server.ts";

import { ENDPOINT, S3_SECRET, startStore, until } from "./bucket.ts";
import { SystemdHosts } from "./hosts.ts";
import { uncompressedPackage } from "./package-setup.ts";
import { untilAlive } from "./wait-for-members.ts";

// Restores a PostgreSQL whose files the agent cannot read, and whose units can reach neither the store nor its keys.

const deb = uncompressedPackage();
const MEMBERS = ["h1", "h2", "h3"];

describe.skipIf(deb === "" || !HAS_SEAWEED)("a PostgreSQL in its own unit", { timeout: 900_000 }, () => {
  let hosts: SystemdHosts;

  const muster = (args: string) => hosts.run("h1", `muster ${args}`);
  const backups = async () => (JSON.parse(await muster("databases backups --json")) as BackupList).backups;
  async function sql(query: string, name = "shop"): Promise<string> {
    const { user, password, port } = JSON.parse(
      await muster(`databases show ${name} --json`),
    ) as DatabaseAccess;
    const psql = `psql postgresql://${user}:${password}@127.0.0.1:${port}/${name} -Atqc "${query}"`;
    return (await hosts.run("h1", until(psql))).trim();
  }
  /** Returns a time between this write and the next. */
  async function write(value: string): Promise<string> {
    await sql(`UPDATE notes SET note = '${value}'`);
    return (await hosts.run("h1", "date +%FT%T.%3N%:z")).trim();
  }

  beforeAll(async () => {
    hosts = await SystemdHosts.boot(MEMBERS.length + 1);
    const install = async (host: string): Promise<void> => {
      await hosts.put(host, deb, "/srv");
      for (const program of ["age", "age-keygen"]) await hosts.put(host, `/usr/bin/${program}`, "/usr/bin");
      await hosts.run(host, `chmod +x /usr/bin/age*; apt-get install -y /srv/${basename(deb)}`);
    };
    await Promise.all(MEMBERS.map(install));
    await muster("up");
    for (const host of MEMBERS.slice(1)) {
      const token = (await muster("token create")).trim();
      await hosts.run(host, `(umask 077; echo '${token}' >/srv/token); muster join --token-file /srv/token`);
    }
    await untilAlive(hosts, MEMBERS.length);
    await muster("databases create shop --engine postgres");
    await sql("CREATE TABLE notes AS SELECT 'none' AS note");
  }, 900_000);
  afterAll(() => hosts?.[Symbol.asyncDispose]());

  test("the archive on one host goes on across a switchover, and restores a time before and after it", async () => {
    await hosts.run("h1", until("muster databases backups | grep UNTIL"));
    const before = await write("before");
    await write("between");
    await muster("databases switchover shop");
    const after = await write("after");
    await write("latest");
    await muster(`databases create copy --from shop --at ${after} --replicas 1`);
    expect(await sql("SELECT note FROM notes", "copy")).toBe("after");
    expect((await backups()).filter(({ called }) => called === "shop")).toHaveLength(1);
    await muster("databases delete copy --force");
    await muster(`databases restore shop --at ${before} --force`);
    expect(await sql("SELECT note FROM notes")).toBe("before");
  });

  test("the archive in a bucket is encrypted, and no secret reaches the unit", async () => {
    await startStore(hosts);
    const key = (await hosts.run("h1", "age-keygen 2>/dev/null | tail -n 1")).trim();
    for (const host of MEMBERS)
      await hosts.run(
        host,
        `cd /srv; echo ${key} >backup.key; echo tester:${S3_SECRET} >s3.key; install -o muster -m 400 backup.key s3.key /etc/muster`,
      );
    await muster(
      `config set database.backup_s3_endpoint=${ENDPOINT} database.backup_s3_bucket=backups database.backup_s3_key_file=/etc/muster/s3.key database.backup_encryption_key_file=/etc/muster/backup.key`,
    );
    await hosts.run("h1", until("muster backup list | grep 'shop .* bucket'"));
    await expect
      .poll(async () => (await backups())[0], { timeout: 180_000 })
      .toMatchObject({ authenticated: true });
    const moment = await write("in the bucket");
    await write("later");
    await muster(`databases restore shop --at ${moment} --force`);
    expect(await sql("SELECT note FROM notes")).toBe("in the bucket");
    for (const host of MEMBERS) {
      const processes =
        "$(sed 's|.*|/proc/&/environ /proc/&/cmdline|' /sys/fs/cgroup/system.slice/muster-database-shop.service/cgroup.procs)";
      const search = `grep -rlsaF -D skip -e ${key} -e ${S3_SECRET} /var/lib/muster/databases/shop ${processes} || true`;
      expect(await hosts.run(host, search)).toBe("");
    }
  });
});
