import type { VolumeSummary } from "#shared/contract/volumes.ts";
import { addDebianImages } from "#test/package/systemd/debian-images.ts";
import type { SystemdHosts } from "#test/package/systemd/hosts.ts";
import { NAMES, untilAlive } from "#test/package/systemd/wait-for-members.ts";

import { until } from "./large-databases/wait.ts";
import { bootPackagedHosts } from "./packaged-hosts.ts";
import type { Report } from "./report.ts";
import { median } from "./statistics.ts";

const [CLIENTS, COMMITS, FILES, IDLE_VOLUMES] = [16, 8000, 5000, 30];
const COPIES = [
  { name: "two", label: "two copies", replicas: 2 },
  { name: "one", label: "one copy", replicas: 1 },
] as const;
const LOGIN = "--user=root --password=bench";

/** Appends the time to a file and syncs it, twenty times a second. */
const WRITER = `
import os, signal, time
signal.signal(signal.SIGTERM, lambda *_: os._exit(0))
file = os.open("/data/times", os.O_WRONLY | os.O_CREAT | os.O_APPEND | os.O_SYNC)
while True:
    os.write(file, b"%.3f\\n" % time.time())
    time.sleep(0.05)`;

/** Prints the seconds that it takes to write small files, until all are durable. */
const SMALL_FILES = `
import os, subprocess, tempfile, time
directory, began = tempfile.mkdtemp(dir="/data"), time.monotonic()
for n in range(${FILES}):
    with open(f"{directory}/{n}", "wb") as file: file.write(os.urandom(4096))
subprocess.run(["sync", "--file-system", directory], check=True)
print(time.monotonic() - began)`;

const instancesOn = (volume: string) => ({
  [`mariadb-${volume}`]: {
    image: "mariadb",
    command: ["mariadbd", "--event-scheduler=on"],
    memory: "1G",
    volumes: { "/var/lib/mysql": { volume, subpath: "mysql" } },
    env: {
      MARIADB_ROOT_PASSWORD: "bench",
      MARIADB_DATABASE: "shop",
      MARIADB_USER: "shop",
      MARIADB_PASSWORD: "bench",
    },
  },
  [`files-${volume}`]: {
    image: "python",
    command: ["python3", "/writer.py"],
    files: { "/writer.py": { text: WRITER }, "/small-files.py": { text: SMALL_FILES } },
    volumes: { "/data": { volume, subpath: "files" } },
  },
});

class Cluster {
  readonly hosts: SystemdHosts;
  /** A host that is up. */
  witness = "h1";

  constructor(hosts: SystemdHosts) {
    this.hosts = hosts;
  }

  run(script: string): Promise<string> {
    return this.hosts.run(this.witness, script);
  }

  apply(manifest: object): Promise<string> {
    return this.run(
      `cat >/srv/bench.json <<'END'\n${JSON.stringify(manifest)}\nEND\nmuster apply -f /srv/bench.json`,
    );
  }

  exec(instance: string, command: string): Promise<string> {
    return this.run(`muster instances exec ${instance} -- ${command} </dev/null`);
  }

  sql(volume: string, statements: string): Promise<string> {
    return this.exec(
      `mariadb-${volume}`,
      `mariadb ${LOGIN} --host=127.0.0.1 --skip-column-names shop --execute "${statements}"`,
    );
  }

  /** Waits until every volume has the copies that it should, and returns them. */
  async settled(): Promise<VolumeSummary[]> {
    let volumes: VolumeSummary[] = [];
    await until("the volumes have their copies", async () => {
      volumes = JSON.parse(await this.run("muster volumes --json")) as VolumeSummary[];
      return volumes.every(({ name, state }) => name === "one" || state === "two_copies");
    });
    return volumes;
  }
}

/** Measures volumes with two copies against volumes with one, on three packaged hosts. */
export async function benchVolumes(report: Report, runs: number): Promise<void> {
  await using stack = new AsyncDisposableStack();
  const hosts = await bootPackagedHosts(stack, { count: NAMES.length });
  const cluster = new Cluster(hosts);
  for (const host of NAMES.slice(1)) {
    const [token] = /muster1\.\S+/.exec(await cluster.run("muster token create")) ?? [];
    await hosts.run(host, `muster join ${token}`);
  }
  await untilAlive(hosts, NAMES.length);
  await addDebianImages(hosts, ["python", "mariadb"]);
  for (const { name, replicas } of COPIES) {
    await cluster.apply({
      volumes: { [name]: { size: "2G", replicas, backup_interval_h: 0 } },
      instances: instancesOn(name),
    });
    const table = "CREATE TABLE IF NOT EXISTS t (n INT AUTO_INCREMENT PRIMARY KEY, note TEXT)";
    await until("MariaDB starts", async () => (await cluster.sql(name, table)) === "");
  }
  await cluster.settled();
  await measureWrites(report, cluster, runs);
  await cluster.run("muster instances stop mariadb-one; muster instances stop files-one");
  await measureLosses(report, cluster, runs);
  await measureMemory(report, cluster);
}

async function measureWrites(report: Report, cluster: Cluster, runs: number): Promise<void> {
  report.chapter("Writes to a volume, with both copies and the clients on one machine");
  const slap = `mariadb-slap ${LOGIN} --create-schema=shop --no-drop --concurrency=${CLIENTS} --number-of-queries=${COMMITS} \
    --query="INSERT INTO t (note) VALUES (REPEAT('x', 200))" --csv`;
  const samples = COPIES.map((copies) => ({ ...copies, commits: [] as number[], files: [] as number[] }));
  for (let run = 0; run < runs; run += 1)
    for (const { name, commits, files } of samples) {
      const [, , seconds] = (await cluster.exec(`mariadb-${name}`, slap)).split(",");
      commits.push(COMMITS / Number(seconds));
      files.push(Number(await cluster.exec(`files-${name}`, "python3 /small-files.py")));
    }
  for (const { label, commits, files } of samples) {
    report.row(`${label}, MariaDB with ${CLIENTS} clients`, median(commits), "commits/s");
    report.row(`${label}, ${FILES} files of 4 kB, until they are synced`, median(files), "s");
  }
}

async function measureLosses(report: Report, cluster: Cluster, runs: number): Promise<void> {
  report.chapter("The longest time without a synced write when a host loses power");
  await cluster.sql(
    "two",
    "CREATE TABLE times (at DOUBLE); CREATE EVENT tick ON SCHEDULE EVERY 1 SECOND DO INSERT INTO times VALUES (UNIX_TIMESTAMP(NOW(3)))",
  );
  const writers = [
    { label: "a program", read: () => cluster.exec("files-two", "cat /data/times") },
    { label: "MariaDB", read: () => cluster.sql("two", "SELECT at FROM times ORDER BY at") },
  ];
  for (const role of ["owner", "replica"] as const) {
    const pauses = writers.map((): number[] => []);
    for (let run = 0; run < runs; run += 1) {
      const volume = (await cluster.settled()).find(({ name }) => name === "two");
      const lost = (role === "owner" ? volume?.host : volume?.replica_host) ?? "";
      cluster.witness = NAMES.find((one) => one !== lost) ?? "";
      const beforeS = Date.now() / 1000 - 2;
      await cluster.hosts.cutPower([lost], async () => {
        const offS = Date.now() / 1000;
        for (const [at, { label, read }] of writers.entries()) {
          let times: number[] = [];
          await until(
            `${label} writes`,
            async () => {
              times = (await read())
                .split("\n")
                .map(Number)
                .filter((time) => time > beforeS);
              // A write that is held has the time at which it began.
              return times.filter((time) => time > offS).length > 2;
            },
            2000,
          );
          pauses[at]?.push(Math.max(...times.slice(1).map((time, n) => time - (times[n] ?? 0))));
        }
      });
      await untilAlive(cluster.hosts, NAMES.length);
    }
    for (const [at, { label }] of writers.entries()) {
      report.row(`the ${role} is lost, ${label}, p50`, median(pauses[at] ?? []), "s");
      report.row(`the ${role} is lost, ${label}, worst of ${runs}`, Math.max(...(pauses[at] ?? [])), "s");
    }
  }
}

async function measureMemory(report: Report, cluster: Cluster): Promise<void> {
  report.chapter(`${IDLE_VOLUMES} idle volumes that are mounted`);
  const names = Array.from({ length: IDLE_VOLUMES - 1 }, (_, n) => `idle${n}`);
  const instances = [...Map.groupBy(names, (_, n) => n % NAMES.length)].map(
    ([n, volumes]) =>
      [
        `idle-${n}`,
        {
          image: "python",
          command: ["sleep", "infinity"],
          volumes: Object.fromEntries(volumes.map((name) => [`/${name}`, name])),
        },
      ] as const,
  );
  const began = performance.now();
  await cluster.apply({
    volumes: Object.fromEntries(names.map((name) => [name, { size: "64M" }])),
    instances: Object.fromEntries(instances),
  });
  await cluster.settled();
  report.row("from apply until all have two copies", (performance.now() - began) / 1000, "s");
  const script = `pids=$(find /sys/fs/cgroup -path '*/muster-volume-*' -name cgroup.procs -exec cat {} + | sort -u)
    sum() { for pid in $pids; do cat /proc/$pid/$1 2>/dev/null || true; done | awk "$2 END { print sum + 0 }"; }
    ticks() { sum stat '{ sum += $14 + $15 }'; }
    before=$(ticks); sleep 20
    echo $(($(ticks) - before)) $(sum smaps_rollup '/^Pss:/ { sum += $2 }')`;
  const byHost = await Promise.all(
    NAMES.map(async (host) => (await cluster.hosts.run(host, script)).split(" ").map(Number)),
  );
  const perVolume = (column: number): number =>
    byHost.reduce((sum, row) => sum + (row[column] ?? 0), 0) / IDLE_VOLUMES;
  report.row("each, both copies together", perVolume(1) / 1024, "MB of memory (PSS)");
  report.row("each, both copies together", perVolume(0) / 20, "% of a core");
}
