import { basename } from "node:path";

import { afterAll, beforeAll, describe, expect, test } from "vitest";

import { mentioned, printed } from "#test/support/manual/doc-commands.ts";

import { SystemdHosts } from "./hosts.ts";
import { uncompressedPackage, reinstallAgentScript, restartUnitsScript } from "./package-setup.ts";

// Tests instances under the installed package, each in its own systemd unit with its own user.
// Every test leaves `polite` running as the only instance.

const deb = uncompressedPackage();
const SETTINGS = JSON.stringify({
  images: [
    { name: "polite", command: ["/bin/sh", "-c", 'trap "exit 0" TERM; while :; do sleep 0.1; done'] },
    { name: "parent", command: ["/bin/sh", "-c", `trap "" TERM; sleep 1000 & trap "exit 0" TERM; wait`] },
    {
      name: "broken",
      command: ["/bin/sh", "-c", "head -c 3m /dev/zero | base64 -w 0; echo; echo no /etc/shop; exit 78"],
    },
    {
      name: "hog",
      command: [
        "/bin/sh",
        "-c",
        "umask 77; mkdir own; while :; do head -c 1m /dev/zero >>own/big; sleep 0.1; done",
      ],
    },
    { name: "web", command: ["/bin/sh", "-c", "touch own; exec python3 -m http.server $PORT"] },
    {
      name: "curious",
      command: [
        "/bin/sh",
        "-c",
        "word=${OSP_WORD}; (id -u; echo ${word}; ls /var/lib/muster /run/muster; kill 1) >partial 2>&1; mv partial seen; exec sleep 1000",
      ],
    },
  ],
});
/** Returns a script that waits until `muster instances` shows the instance in the given state. */
const until = (name: string, state: string): string => `
  for _ in $(seq 200); do
    ! muster instances | grep -qE '^${name} .* ${state} ' || exit 0
    sleep 0.1
  done
  muster instances; journalctl --unit=muster --no-pager --output=cat --lines=40; exit 1`;
const PID = "systemctl show --value --property=MainPID 'muster-instance-*' | xargs";

describe.skipIf(deb === "")("an instance under systemd", () => {
  let hosts: SystemdHosts;
  const uuidOf = async (name: string): Promise<string> =>
    (await hosts.run("h1", `muster instances show ${name} | awk '$1 == "uuid" {print $2}'`)).trim();

  beforeAll(async () => {
    hosts = await SystemdHosts.boot(1);
    await hosts.put("h1", deb, "/srv");
    await hosts.run(
      "h1",
      `mkdir -p /etc/muster /etc/systemd/system/muster.service.d
       echo '${SETTINGS}' > /etc/muster/muster.json
       # As the manual of 0.2.0 asked for.
       printf '[Service]\\nDelegate=cpu memory\\nProtectControlGroups=no\\n' > /etc/systemd/system/muster.service.d/local.conf
       apt-get install -y -o Dpkg::Options::=--force-confold /srv/${basename(deb)}
       muster up
       muster instances create polite --image polite --memory 128M --vcpus 1
       ( ${until("polite", "running")} )`,
    );
  });
  afterAll(() => hosts?.[Symbol.asyncDispose]());

  test("keeps running while the agent is killed, restarted and reinstalled", async () => {
    const before = await hosts.run("h1", PID);
    expect(before).toMatch(/^[1-9]\d*$/m);
    await hosts.run(
      "h1",
      `muster restart h1
       ${reinstallAgentScript(deb)}
       ( ${until("polite", "running")} )`,
    );
    expect(await hosts.run("h1", PID)).toBe(before);
  });

  test("is skipped by needrestart after a library update", async () => {
    const before = await hosts.run("h1", PID);
    const output = await hosts.run(
      "h1",
      `libc=$(realpath /usr/lib/*/libc.so.6); cp -p $libc $libc.new; mv $libc.new $libc
       needrestart -l -r a 2>&1; ${until("polite", "running")}`,
    );
    expect(output).toMatch(/deferred:[^]*muster-instance-/);
    expect(await hosts.run("h1", PID)).toBe(before);
  });

  test("stays down if its unit is stopped, and runs again if it is restarted, even with a process left", async () => {
    await hosts.run("h1", "muster instances create parent --image parent --memory 128M --vcpus 1");
    await hosts.run("h1", restartUnitsScript("muster-instance-*"));
    await hosts.run(
      "h1",
      `systemctl stop muster-instance-${await uuidOf("parent")}; ${until("parent", "stopped")}`,
    );
    await hosts.run("h1", `muster instances delete parent; ${until("polite", "running")}`);
  });

  test("can access its own directory but not the agent's files", async () => {
    await hosts.run(
      "h1",
      `muster instances create look --image curious --memory 128M --vcpus 1 --param word='a "b" $c'`,
    );
    const output = await hosts.run(
      "h1",
      `for _ in $(seq 100); do cat $(find /var/lib/muster/persist/instances -name seen) 2>/dev/null </dev/null | grep . && exit 0; sleep 0.1; done; muster instances; exit 1`,
    );
    await hosts.run("h1", "muster instances delete look");
    const [user, word, ...rest] = output.split("\n");
    expect(Number(user)).toBeGreaterThan(0x70_00_00_00);
    expect(word).toBe('a "b" $c');
    expect(rest.join("\n")).toMatch(/No such file[^]*not permitted/);
  });

  test("restarts after a crash, and returns file ownership to the agent when stopped", async () => {
    await hosts.run("h1", "muster instances create web1 --image web --memory 256M --vcpus 1");
    await hosts.run("h1", until("web1", "running"));
    const pid = `systemctl show --value --property=MainPID muster-instance-${await uuidOf("web1")}`;
    await hosts.run(
      "h1",
      `before=$(${pid}); [ $before != 0 ]; kill -9 $before
       timeout 60 sh -c "until ${pid} | grep -vx -e 0 -e $before; do sleep 0.1; done"
       ${until("web1", "running")}`,
    );
    await hosts.run("h1", `muster instances stop web1; ( ${until("web1", "stopped")} )`);
    const owners = await hosts.run("h1", "find /var/lib/muster/persist/instances -name own -printf %u");
    await hosts.run("h1", "muster instances delete web1");
    expect(owners.trim()).toBe("muster");
  });

  test("restarts after a reboot even if it exited with 0 during shutdown", async () => {
    await hosts.run("h1", until("polite", "running"));
    await hosts.reboot("h1");
    await hosts.run("h1", until("polite", "running"));
  });

  test("is stopped when it fills the host's disk, while other instances keep running", async () => {
    const directory = "/var/lib/muster/persist/instances";
    await hosts.run(
      "h1",
      `mount -t tmpfs -o size=100m small ${directory}; chown muster ${directory}; chmod 711 ${directory}; systemctl restart muster
       muster instances create hog --image hog --memory 128M --vcpus 1`,
    );
    const details = await hosts.run(
      "h1",
      `( ${until("hog", "stopped")} ); muster instances show hog; muster instances
       muster instances delete hog; umount --lazy ${directory}; systemctl restart muster`,
    );
    expect(details).toMatch(/stopped for filling the host's disk/);
    expect(details).toMatch(/^polite .* running/m);
    await hosts.run("h1", until("polite", "running"));
  });

  test("stops and starts after the root helper's socket was stopped, leaving no staged mount", async () => {
    await hosts.run(
      "h1",
      `systemctl stop muster-privileged.socket
       muster instances stop polite; muster instances start polite
       timeout 60 sh -c 'while ls /run/muster-privileged | grep .; do sleep 0.1; done'
       ${until("polite", "running")}`,
    );
  });

  test("is served by a root helper that reads its allowlists for each request, and exits when idle", async () => {
    const to = { bridge: "br9", vlan: null };
    const order = JSON.stringify({ do: "tap", name: "muster000000009", to, keepAlive: true });
    const replies = await hosts.run(
      "h1",
      `ip link add br9 type bridge; echo br9 >/etc/muster/allow-bridges
       python3 - <<'END'
import os, socket
client = socket.socket(socket.AF_UNIX)
client.connect("/run/muster-privileged.sock")
for _ in range(2):
    client.sendall(b'${order}\\n')
    print(client.makefile().readline().strip())
    os.truncate("/etc/muster/allow-bridges", 0)
END
       muster instances restart polite >/dev/null
       timeout 60 sh -c 'while pgrep -f "muster/(privileged.js|pin.sh)$" >/dev/null; do sleep 0.1; done'`,
    );
    expect(replies).toMatch(/^{"keepAlive":true}\n{"error":"bridge br9 is not allowed/);
  });

  test("shares one start of the fencing unit with concurrently starting instances", async () => {
    const order = JSON.stringify({ do: "fence", unit: "fence-instances", folder: "/srv/fenced" });
    const replies = await hosts.run(
      "h1",
      `mkdir /srv/fenced
       systemctl stop 'muster-fence-*'
       # Keeps the fencing unit's start job queued, as a busy systemd does.
       systemd-run --quiet --no-block --collect --unit=blocker -p Type=oneshot -p Before=muster-fence-instances.service sleep infinity
       python3 - <<'END'
import fcntl, select, socket, subprocess, termios, time
clients = [socket.socket(socket.AF_UNIX) for _ in range(8)]
for client in clients: client.connect("/run/muster-privileged.sock")
for client in clients: client.sendall(b'${order}\\n')
# Wait until every helper has read its order.
while any(any(fcntl.ioctl(client, termios.TIOCOUTQ, bytes(4))) for client in clients): time.sleep(0.01)
print("replies before the start:", len(select.select(clients, [], [], 2)[0]))
subprocess.run(["systemctl", "stop", "blocker"], check=True)
for client in clients: print(client.makefile().readline().strip())
END
       systemctl is-active muster-fence-instances; systemctl stop muster-fence-instances`,
    );
    expect(replies).toBe(`replies before the start: 0\n${'{"keepAlive":true}\n'.repeat(8)}active\n`);
  });

  test("is denied a directory replaced after validation, and staging preserves submounts", async () => {
    const output = await hosts.run(
      "h1",
      `mkdir -p /srv/checked/disk; mount -t tmpfs disk /srv/checked/disk; touch /srv/checked/disk/kept
       identity=$(stat --format=%d:%i /srv/checked)
       pin() { printf '%s\\0' $(mktemp -dp /run) $identity /srv/checked '' | bash /usr/lib/muster/pin.sh 2>&1; }
       pin; ls /srv/checked/disk
       mv /srv/checked /srv/moved; mkdir /srv/other; ln -s other /srv/checked; ! pin`,
    );
    expect(output).toBe("pinned\nkept\n/srv/checked was replaced after it was checked\n");
  });

  test("gets the quota tools from the package named in the manual", async () => {
    const output = await hosts.run(
      "h1",
      `${printed("INSTANCE-BEHAVIOR", "apt-get install")}; dpkg --listfiles quota`,
    );
    for (const program of ["setquota", "quotacheck", "quotaon"]) expect(output).toContain(`bin/${program}\n`);
  });

  test("reports why it exited and leaves nothing behind when deleted", async () => {
    await hosts.run("h1", "muster instances create shop --image broken --memory 128M --vcpus 1");
    const details = await hosts.run(
      "h1",
      `for _ in $(seq 100); do muster instances show shop | grep -A9 'last exit' && exit 0; sleep 0.1; done; muster instances show shop; exit 1`,
    );
    expect(details).toMatch(/exited with code 78[^]*no \/etc\/shop/);
    // Poll, because the crash-looping instance may be in the middle of printing its long line.
    await expect
      .poll(() => hosts.run("h1", "muster logs shop -n 1"), { timeout: 60_000, interval: 200 })
      .toMatch(/^no \/etc\/shop$/m);
    const uuid = await uuidOf("shop");
    const journal = mentioned("journalctl -u muster-instance-UUID", { UUID: uuid });
    expect(await hosts.run("h1", `${journal} | cut -c 1-200`)).toContain("no /etc/shop");
    // By default, journald would keep a file for each instance's user.
    expect(await hosts.run("h1", "ls /var/log/journal/*")).toMatch(/^(?:system\S*\.journal\n)+$/);
    await hosts.run("h1", "muster instances delete shop");
    expect(await hosts.run("h1", `ls /var/lib/muster/instances; systemctl --failed --plain`)).not.toContain(
      uuid,
    );
  });
});
