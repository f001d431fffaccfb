import { basename } from "node:path";

import { afterAll, beforeAll, describe, expect, test } from "vitest";

import { CONTAINER_SKIP_REASON } from "#test/support/instances/container-image.ts";
import { debianImages, OCI_SKIP_REASON } from "#test/support/instances/oci-images.ts";
import { printed } from "#test/support/manual/doc-commands.ts";
import { HAS_SEAWEED } from "#test/support/seaweedfs-server.ts";

import { CURL, ENDPOINT, joinsIn, FROM_STORE, S3_SECRET, startStore, STORE, until } from "./bucket.ts";
import { SystemdHosts } from "./hosts.ts";
import { ADD_LOOP_DEVICES } from "./loop-devices.ts";
import { serveImages } from "./image-registry.ts";
import { uncompressedPackage } from "./package-setup.ts";

// Destroys three hosts with two databases, a MariaDB and a program, all under writes, and brings everything back on three
// others. Before that, a rehearsal runs beside them.

const deb = uncompressedPackage();
const SKIP_REASON =
  deb === "" || !HAS_SEAWEED
    ? "the package or SeaweedFS is missing"
    : (CONTAINER_SKIP_REASON ?? OCI_SKIP_REASON);
if (SKIP_REASON !== null) process.stderr.write(`the recovery of MariaDB is skipped: ${SKIP_REASON}\n`);

const [OLD, FRESH, DRILL] = [["h1", "h2", "h3"], ["h5", "h6", "h7"], "h8"];
const DATABASES = ["shop", "sessions"];
const [ACCOUNTS, BALANCE, DOCUMENTS] = [1000, 100, 190_000];

/** The program keeps a counter on its disk and in a file that only its own user can read. */
const JOURNAL = `umask 077; mkdir -p private; n=$(cat private/n || echo 0); echo "journal: $n $(head -c 9 "$DISK_0_PATH" | tr -d '\\0')"
  while n=$((n + 1)); do printf %9d $n 1<>"$DISK_0_PATH"; printf %9d $n 1<>private/n; sleep 0.1; done`;
const MANIFEST = {
  images: { journal: { command: ["sh", "-c", JOURNAL] } },
  databases: Object.fromEntries(DATABASES.map((name) => [name, { replicas: 2 }])),
  instances: {
    db: {
      image: "docker://mariadb:10.11",
      memory: "768M",
      vcpus: 2,
      container_port: 3306,
      volumes: { "/var/lib/mysql": "2G" },
      health: { command: "mariadb-admin --protocol=tcp ping" },
      env: {
        MARIADB_DATABASE: "bank",
        MARIADB_USER: "bank",
        MARIADB_PASSWORD: { secret: "db" },
        MARIADB_ROOT_PASSWORD: { secret: "db" },
      },
    },
  },
  scaling_groups: {
    journal: { image: "journal", memory: "128M", disks: ["64M"], env: { SHOP: { database: "shop" } } },
  },
};
/** The documents fill 1.5 GB. Each transfer keeps the sum of the balances, and rewrites a document. */
const SCHEMA = `
  CREATE TABLE accounts (id INT PRIMARY KEY, balance INT) AS SELECT seq id, ${BALANCE} balance FROM seq_1_to_${ACCOUNTS};
  CREATE TABLE transfers (id INT PRIMARY KEY AUTO_INCREMENT, at DOUBLE);
  CREATE TABLE documents (id INT PRIMARY KEY, body VARBINARY(7168));
  INSERT INTO documents SELECT seq, CONCAT(${Array(7).fill("RANDOM_BYTES(1024)").join(", ")}) FROM seq_1_to_${DOCUMENTS};
  DELIMITER //
  CREATE PROCEDURE transfer_forever() LOOP
    SET @payer = 1 + FLOOR(RAND() * ${ACCOUNTS}), @payee = 1 + FLOOR(RAND() * ${ACCOUNTS}), @document = 1 + FLOOR(RAND() * ${DOCUMENTS});
    START TRANSACTION;
    UPDATE accounts SET balance = balance - 1 WHERE id = @payer;
    UPDATE documents SET body = REVERSE(body) WHERE id = @document;
    UPDATE accounts SET balance = balance + 1 WHERE id = @payee;
    INSERT INTO transfers (at) VALUES (UNIX_TIMESTAMP(SYSDATE(6)));
    COMMIT;
    SET @pause = SLEEP(0.005);
  END LOOP //`;
const sql = (text: string): string =>
  `muster instances exec db -- sh -c 'MYSQL_PWD=$MARIADB_PASSWORD exec mariadb -N -u bank bank' <<'SQL'\n${text}\nSQL`;
const redis = (name: string): string =>
  `redis-cli --no-auth-warning -u "$(muster databases show ${name} --json | grep -om 1 'redis://[^"]*')"`;
const RECOVER = printed("DISASTER-RECOVERY", "muster recover --allow-images", FROM_STORE);
const LIST_BUCKET = `${CURL} '${ENDPOINT}/backups?list-type=2' | grep -oP '<(Key|ETag|LastModified|Size)>[^<]*'`;

describe.skipIf(SKIP_REASON !== null)("a cluster with MariaDB that loses all hosts", () => {
  let hosts: SystemdHosts;
  /** What had been acknowledged when the backups began. */
  const saved = { transfers: 0, counts: [] as number[] };
  const run = async (host: string, script: string) => (await hosts.run(host, `cd /srv; ${script}`)).trim();
  const onAll = (names: readonly string[], script: string) =>
    Promise.all(names.map((name) => run(name, script)));
  const counts = (host: string) =>
    Promise.all(DATABASES.map(async (name) => Number(await run(host, `${redis(name)} get n`))));
  const report = (text: string) => process.stderr.write(`${text}\n`);

  async function install(host: string): Promise<void> {
    await hosts.put(host, deb, "/srv");
    for (const program of ["age", "age-keygen"]) await hosts.put(host, `/usr/bin/${program}`, "/usr/bin");
    await run(
      host,
      `${ADD_LOOP_DEVICES}
      chmod +x /usr/bin/age*; apt-get install -y ./${basename(deb)}; touch /etc/muster/allow-{containers,images}`,
    );
  }

  async function expectAllData(host: string): Promise<void> {
    await run(host, until(`muster instances exec db -- mariadb-admin --protocol=tcp ping </dev/null`));
    expect((await run(host, sql("CHECK TABLE accounts, transfers, documents EXTENDED"))).split("\n")).toEqual(
      ["accounts", "transfers", "documents"].map((table) => `bank.${table}\tcheck\tstatus\tOK`),
    );
    const query =
      "SELECT SUM(balance) FROM accounts; SELECT COUNT(*) FROM documents; SELECT COUNT(*) FROM transfers";
    const [sum, documents, transfers] = (await run(host, sql(query))).split("\n").map(Number);
    expect([sum, documents]).toEqual([ACCOUNTS * BALANCE, DOCUMENTS]);
    expect(transfers).toBeGreaterThanOrEqual(saved.transfers);
    for (const [at, count] of (await counts(host)).entries())
      expect(count).toBeGreaterThanOrEqual(saved.counts[at] ?? NaN);
  }

  beforeAll(async () => {
    const layout = await debianImages(["mariadb"]);
    hosts = await SystemdHosts.boot(8, undefined, { hasPublicNetwork: true });
    await Promise.all([
      startStore(hosts),
      serveImages(hosts, layout, { mariadb: "library/mariadb:10.11" }),
      ...OLD.map(install),
    ]);
    for (const [index, line] of joinsIn(await run("h1", "muster up")).entries())
      await run(`h${index + 2}`, line);
    const key = await run("h1", "age-keygen 2>/dev/null");
    await onAll([...OLD, ...FRESH, DRILL], `echo '${key}' >backup.key; echo tester:${S3_SECRET} >s3.key`);
    await onAll(OLD, printed("BACKUPS", "install"));
    const location = {
      "https://s3.example.com": ENDPOINT,
      "our-backups": "backups",
      " database.backup_s3_region=eu-central-1": "",
    };
    await run("h1", printed("BACKUPS", "muster config set database.backup_s3_endpoint", location));
    await run(
      "h1",
      `openssl rand -hex 16 | muster secrets set db; muster apply -f - <<'END'\n${JSON.stringify(MANIFEST)}\nEND`,
    );
    await run("h1", sql(SCHEMA));
    const writers = [
      sql("CALL transfer_forever"),
      ...DATABASES.map((name) => `${redis(name)} -r -1 -i 0.01 incr n`),
    ];
    for (const [at, script] of writers.entries())
      await run(
        "h2",
        `cat >writer${at} <<'END'\n${script}\nEND\nsystemd-run -p StandardOutput=null bash /srv/writer${at}`,
      );
  }, 1_800_000);
  afterAll(() => hosts?.[Symbol.asyncDispose]());

  test(
    "everything is backed up unasked, and again on request while it is written",
    { timeout: 900_000 },
    async () => {
      await run("h1", until(`[ "$(muster instances backups | grep -c scheduled)" = 2 ]`));
      await expect.poll(async () => Math.min(...(await counts("h1")))).toBeGreaterThan(0);
      saved.counts = await counts("h1");
      saved.transfers = Number(await run("h1", sql("SELECT COUNT(*) FROM transfers")));
      report(
        await run(
          "h1",
          `muster instances exec db -- df -h /var/lib/mysql </dev/null; muster instances snapshot db`,
        ),
      );
      const gaps = `SELECT MAX(gap) FROM (SELECT at - LAG(at) OVER (ORDER BY id) gap FROM transfers) gaps`;
      report(`the longest time between two commits: ${await run("h1", sql(gaps))} s`);
      expect(Number(await run("h1", sql("SELECT COUNT(*) FROM transfers")))).toBeGreaterThan(saved.transfers);
      await run(
        "h1",
        `muster instances snapshot journal-1; for name in ${DATABASES.join(" ")}; do muster databases backup $name; done`,
      );
      report(await run("h1", `${until("muster status | grep -q 'Nothing is wrong'")}; muster backup list`));
    },
  );

  test(
    "a rehearsal restores the data, changes nothing in the bucket and sends production nothing",
    { timeout: 900_000 },
    async () => {
      await install(DRILL);
      const counting = `add table inet drill; add chain inet drill input { type filter hook input priority -10; }
      add rule inet drill input ip saddr { 10.88.0.8, 203.0.113.8 } counter`;
      await onAll(OLD, `nft -f - <<'END'\n${counting}\nEND`);
      const before = await run(STORE, LIST_BUCKET);
      report(await run(DRILL, `${RECOVER} --rehearsal; muster backup restore-lost --force`));
      expect(await run(DRILL, "systemctl list-units --no-legend 'muster-instance-*'")).toBe("");
      await run(DRILL, "muster instances start db");
      await expectAllData(DRILL);
      await expect(run(DRILL, "muster instances snapshot db")).rejects.toThrow("rehearsal");
      await hosts.destroy(DRILL);
      expect(await run(STORE, LIST_BUCKET)).toBe(before);
      for (const rules of await onAll(OLD, "nft list table inet drill"))
        expect(rules).toContain("packets 0 ");
    },
  );

  test("recover, two joins and one more command bring everything back", { timeout: 900_000 }, async () => {
    expect(Math.min(...(await counts("h1")))).toBeGreaterThan(Math.max(...saved.counts));
    for (const name of OLD) await hosts.destroy(name);
    await Promise.all(FRESH.map(install));
    const [second = "", third = ""] = joinsIn(await run("h5", RECOVER));
    await Promise.all([run("h6", second), run("h7", third)]);
    const output = await run("h5", "muster backup restore-lost --force");
    report(output);
    for (const name of [...DATABASES, "db", "journal-1"])
      expect(output).toMatch(new RegExp(`^\\w+ +${name}\\b.* lost +24 h +\\d\\S* \\w+ +bucket`, "m"));
    await expectAllData("h5");
    const [, inFile, onDisk] =
      /journal: +(\d+) +(\d+)/.exec(await run("h5", until("muster logs journal-1 | grep journal:"))) ?? [];
    expect(Number(inFile)).toBeGreaterThan(0);
    expect(Number(onDisk) - Number(inFile)).toBeOneOf([0, 1]);
    await run("h5", until("muster status | grep -q 'Nothing is wrong'"));
  });
});
