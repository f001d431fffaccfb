import { mkdtempDisposable } from "node:fs/promises";
import { tmpdir } from "node:os";
import { basename, join } from "node:path";

import { afterAll, beforeAll, describe, expect, test } from "vitest";

import { SystemdHosts } from "./hosts.ts";
import { packReleased } from "./old-package.ts";
import { uncompressedPackage } from "./package-setup.ts";

// Tests that units share no writable place and no IPC. Two programs start under 0.6.0, where they did, and the tests
// build on each other.

const deb = uncompressedPackage();

/** `leave` puts a mark in every directory that it can write, and in each kind of IPC. `find` prints those that it sees. */
const MARKS = String.raw`import ctypes, os, subprocess, sys
libc, KEY, IPC_CREAT = ctypes.CDLL(None), 4711, 0o1000
def search(*tests):
    words = ["find", "/", "(", "-path", "/proc", "-o", "-path", "/sys", "-o", "-path", "/usr", ")", "-prune", "-o"]
    return subprocess.run([*words, *tests, "-print"], capture_output=True, text=True).stdout.split()
def ipc(flags, queue_flags):
    return {
        "memory": libc.shmget(KEY, 1, flags),
        "semaphore": libc.semget(KEY, 1, flags),
        "queue": libc.msgget(KEY, flags),
        "POSIX queue": libc.mq_open(b"/muster-mark-queue", queue_flags, 0o666, None),
    }
if sys.argv[1] == "leave":
    assert -1 not in ipc(IPC_CREAT | 0o666, os.O_CREAT).values()
    for directory in search("-type", "d", "-writable"): open(directory + "/muster-mark", "w")
else:
    print("\n".join(sorted(search("-name", "muster-mark") + [kind for kind, id in ipc(0, 0).items() if id != -1])))`;

const PROGRAMS = `images: { idle: { command: [sleep, "99999"] } }
instances: { one: { image: idle }, other: { image: idle } }`;
const OTHERS = `databases: { orders: { engine: postgres }, cache: { memory: 64M } }
scaling_groups:
  web:
    image: idle
    command: [sh, -c, "touch /dev/shm/up; exec python3 -m http.server $PORT"]
    size: 1
    port: 8080
    health: { command: "test -e /dev/shm/up", interval_s: 1 }`;

/** Prints the IPC namespace, the file system of /dev/shm and the user of the host and of each workload's unit. */
const IDENTITIES = `
  for pid in 1 $(systemctl show --value --property=MainPID 'muster-instance-*' 'muster-database-*' 'muster-balancer-*'); do
    echo $(readlink /proc/$pid/ns/ipc) $(nsenter --target $pid --mount stat -c %d /dev/shm) $(awk '/^Uid/ { print $2 }' /proc/$pid/status)
  done`;

describe.skipIf(deb === "")("what units share", () => {
  let hosts: SystemdHosts;
  const run = async (script: string) => (await hosts.run("h1", `cd /srv; ${script}`)).trim();
  const apply = (manifest: string) => run(`echo '${manifest}' >m.yaml; muster apply -f m.yaml`);
  const install = (file: string) =>
    run(`apt-get install -y -o Dpkg::Options::=--force-confold ./${basename(file)}`);

  /** Runs the script with the namespaces, the user and the directory of an instance's program. */
  async function marks(name: string, verb: "leave" | "find"): Promise<string[]> {
    const output = await run(
      `pid=$(grep -lzx INSTANCE_NAME=${name} $(pgrep -f '^sleep 99999' | sed 's|.*|/proc/&/environ|') | cut -d / -f 3)
       user=$(stat -c %u /proc/$pid)
       nsenter --target $pid --all --wd --setuid $user --setgid $user python3 /srv/marks.py ${verb}`,
    );
    return output.split("\n").filter(Boolean);
  }

  beforeAll(async () => {
    await using directory = await mkdtempDisposable(join(tmpdir(), "muster-old-"));
    const old = await packReleased(directory.path);
    hosts = await SystemdHosts.boot(1);
    for (const file of [old, deb]) await hosts.put("h1", file, "/srv");
    await run(`mkdir -p /etc/muster; touch /etc/muster/allow-images; cat >marks.py <<'END'\n${MARKS}\nEND`);
    await install(old);
    await run("muster up");
    await apply(PROGRAMS);
    await install(deb);
  });
  afterAll(() => hosts?.[Symbol.asyncDispose]());

  test("programs from 0.6.0 share memory and queues until their restart, which status asks for", async () => {
    await marks("one", "leave");
    const shared = [
      "/dev/mqueue/muster-mark",
      "/dev/shm/muster-mark",
      "POSIX queue",
      "memory",
      "queue",
      "semaphore",
    ];
    expect(await marks("other", "find")).toEqual(shared);
    const status = expect.poll(() => run("muster status --all || true"), { interval: 1000 });
    await status.toContain("Instance one on h1 gets its own shared memory at its next start");

    await run("muster restart-outdated --allow-downtime");
    await status.not.toContain("at its next start");
    await marks("one", "leave");
    expect(await marks("one", "find")).toEqual(expect.arrayContaining(shared.slice(1)));
    expect(await marks("other", "find")).toEqual([]);
  });

  test("databases and the load balancer have their own, and health checks and backups work", async () => {
    await apply(`${PROGRAMS}\n${OTHERS}`);
    await run("curl -sf --retry 30 --retry-delay 1 --retry-all-errors h1:8080");
    await run("muster databases backup orders; muster databases backup cache");
    const rows = (await run(IDENTITIES)).split("\n").map((row) => row.split(" "));
    // The host, three programs, two databases and the load balancer.
    expect([0, 1, 2].map((column) => new Set(rows.map((row) => row[column])).size)).toEqual([7, 7, 7]);
  });
});
