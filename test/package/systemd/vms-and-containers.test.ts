import { execFileSync } from "node:child_process";
import { mkdtemp, mkdtempDisposable, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { basename, join } from "node:path";

import { afterAll, afterEach, beforeAll, describe, expect, test } from "vitest";

import {
  CONTAINER_COMMAND,
  makeRootArchive,
  CONTAINER_SKIP_REASON,
} from "#test/support/instances/container-image.ts";
import { makeGuest, VM_SKIP_REASON } from "#test/support/instances/vm-guest.ts";
import {
  savingManifest,
  commandsOf,
  mentioned,
  printed,
  documentedSetting,
} from "#test/support/manual/doc-commands.ts";

import { SystemdHosts } from "./hosts.ts";
import { ADD_LOOP_DEVICES } from "./loop-devices.ts";
import { untilAlive } from "./wait-for-members.ts";
import { uncompressedPackage } from "./package-setup.ts";
import { makeOciLayout, OCI_SKIP_REASON, REGISTRY_PROGRAM } from "#test/support/instances/oci-images.ts";

// Tests VMs and containers under the installed package, as systemd units that root attaches to a bridge.

const deb = uncompressedPackage();
const HOSTS = ["h1", "h2"] as const;

let commandCount = 0;

/**
 * Returns a script that runs a command once in the guest's console and prints the output line. A probe is repeated
 * first, because a booting guest loses input. A backslash keeps the terminal echo from matching, and a sequence number
 * excludes the output of earlier commands.
 */
function inGuest(command: string, name = "vm", opening = `muster instances console ${name}`): string {
  commandCount += 1;
  const response = `'said:.*:all-${commandCount}:' /tmp/said`;
  return `
    rm -f /tmp/said; touch /tmp/said
    (for n in $(seq 0 599); do
      grep -aq ready-${commandCount}: /tmp/said && break
      [ $((n % 10)) != 0 ] || echo 'echo rea\\dy-${commandCount}:'
      sleep 0.2
    done
    echo 'echo sa\\id:$(${command}):all-${commandCount}:'
    for _ in $(seq 600); do grep -aq ${response} && break; sleep 0.2; done) | ${opening} >/tmp/said
    grep -am1 ${response} || { cat /tmp/said; exit 1; }`;
}
const curl = (path: string, body: object, method = "PUT"): string =>
  `curl -sf --unix-socket /run/muster/muster.sock -X ${method} -H 'Content-Type: application/json' -d '${JSON.stringify(body)}' http://localhost${path}`;
const untilIn = (file: string, text: string): string =>
  `timeout 60 sh -c 'until grep -qs ${text} ${file}; do sleep 0.2; done'`;
/** Returns a command that deletes the instance without waiting for a graceful shutdown. */
const forceDelete = (name: string): string =>
  `muster jobs wait $(${curl(`/2/instances/${name}`, { shutdown_timeout: 0 }, "DELETE")})`;
/** Configures a guest's private network as DHCP would. */
const AS_BY_DHCP =
  "ip address add 10.0.2.15/24 dev eth0; ip link set eth0 up; ip route add default via 10.0.2.2";
const ALLOW_CONTAINERS_FILE = "/etc/muster/allow-containers";
const DEFINITIONS = "/etc/muster/allow-definitions";
const CREATE = `#!/bin/sh
seq 100000
echo "$(id -u) $INSTANCE_NAME \${OSP_WORD-$OS_VARIANT $OSP_FILESYSTEM}" | tee $DISK_0_PATH
[ "$OSP_WORD" != wait ] || exec sleep 999`;
/** Prints the variables that an instance got, and whether it can change its files. */
const REPORTER = `#!/bin/sh
touch /run/image/new 2>&- || echo x 2>&- >>"\${KEY_FILE:-/}" || state=read-only
echo got:$API_KEY:$(cat "\${KEY_FILE:-/dev/null}"):$PLAIN:$state
exec sleep 99999`;
const QEMU = "ps -o uid= -C qemu-system-x86";

describe.skipIf(deb === "" || VM_SKIP_REASON !== null)("guests under systemd", () => {
  let hosts: SystemdHosts;
  let kernelArgs = "";
  /** Returns a field of `muster instances show`, waiting until the instance's host has reported it. */
  const instanceField = async (name: string, row: string): Promise<string> => {
    const query = `muster instances show ${name} | sed -n 's/^${row}  *//p' | grep .`;
    return (
      await hosts.run("h1", `for _ in $(seq 100); do ${query} && exit 0; sleep 0.2; done; exit 1`)
    ).trim();
  };
  /** Waits until both hosts can create an instance of the OS. */
  const untilOffered = async (os: string): Promise<void> => {
    for (const pnode of HOSTS) {
      const spec = {
        __version__: 1,
        mode: "create",
        name: "tried",
        os,
        pnode,
        disks: [{ size: 1024 }],
        nics: [{}],
      };
      const tried = `muster jobs wait $(${curl("/2/instances?dry-run=1", spec, "POST")})`;
      await hosts.run("h1", `for _ in $(seq 100); do ${tried} && exit 0; sleep 0.2; done; exit 1`);
    }
  };
  /** Returns a script that saves the manual's VM, with the test guest as its image. */
  const savingVm = (): string =>
    `cd /srv; qemu-img create -qf qcow2 debian-12-genericcloud-amd64.qcow2 1M
     ${savingManifest("MACHINES", "vm1", {
       "kind: vm,": `kind: vm, kernel: kernel, initrd: initrd, kernel_args: "${kernelArgs}",`,
       "AAAA…": "AAAA ann",
     })}`;
  const fetchNote = (at: string): Promise<string> =>
    hosts.run("h1", `curl -s --max-time 10 --retry 10 --retry-all-errors --retry-delay 1 --fail ${at}/note`);

  beforeAll(async () => {
    const directory = await mkdtemp(join(tmpdir(), "muster-guest-"));
    const { kernel, initrd, kernel_args } = await makeGuest(directory);
    kernelArgs = kernel_args;
    const images = [
      { name: "small", kernel: "/srv/kernel", initrd: "/srv/initrd", kernel_args },
      { name: "box", image: "/srv/root.tar.gz", command: CONTAINER_COMMAND },
      { name: "own", definition: "/srv/os" },
      {
        name: "web",
        image: "/srv/root.tar.gz",
        command: ["sh", "-c", "echo serves; exec httpd -f -p $PORT -h /etc"],
      },
      ...(documentedSetting("HOST-FILE", "images") as object[]).slice(1),
    ];
    const archive = makeRootArchive(directory);
    hosts = await SystemdHosts.boot(HOSTS.length);
    await Promise.all(
      HOSTS.map(async (host) => {
        for (const file of [deb, kernel, initrd, archive]) await hosts.put(host, file, "/srv");
        await hosts.run(
          host,
          `mkdir -p /etc/muster; echo '${JSON.stringify({ images })}' >/etc/muster/muster.json
           ${printed("MACHINES", "apt-get install")}
           ${printed("CONTAINERS", "apt-get install")}
           ${printed("HOST-FILE", "apt-get install")}
           ln -s /srv/kernel /vmlinuz; ln -s /srv/initrd /initrd.img
           mkdir /srv/os; echo /srv/os >>${DEFINITIONS}; echo 20 >/srv/os/ganeti_api_version
           printf 'word\\nfilesystem\\n' >/srv/os/parameters.list; echo default >/srv/os/variants.list
           ln -s /bin/true /srv/os/verify; echo '${CREATE}' >/srv/os/create; chmod +x /srv/os/create
           # As udev has them on a host that is no container.
           chmod 666 /dev/net/tun; ${ADD_LOOP_DEVICES}
           ${host === "h2" ? "dpkg --remove runc" : ""}
           ip link add br0 up type bridge; ip address add 192.0.2.1/24 dev br0
           echo br0 >>/etc/muster/allow-bridges
           apt-get install -y -o Dpkg::Options::=--force-confold /srv/${basename(deb)}`,
        );
      }),
    );
    await rm(directory, { recursive: true });
    const [, joining = ""] = /^sudo (muster join .*)$/m.exec(await hosts.run("h1", "muster up")) ?? [];
    await hosts.run("h2", joining);
    await untilAlive(hosts, HOSTS.length);
    await untilOffered("small");
  });
  afterAll(() => hosts?.[Symbol.asyncDispose]());
  // The manual's examples share this name, so a failed test must not leave it taken.
  afterEach(() => hosts.run("h1", `! muster instances show vm1 || ${forceDelete("vm1")}`));

  async function createBridgedVm(): Promise<void> {
    expect(await hosts.run("h1", "muster config check")).toContain("the settings are valid");
    await hosts.run("h1", `muster instances create vm --image small --disk 1G --bridge br0 --on h1`);
    expect(Number(await hosts.run("h1", QEMU))).toBeGreaterThanOrEqual(0x70_00_00_00);
    const ping =
      "ip address add 192.0.2.2/24 dev eth0; ip link set eth0 up; ping -c1 192.0.2.1 | grep received";
    expect(await hosts.run("h2", inGuest(ping))).toContain("1 packets received");
    const counted = "^muster_instance_(network_(sent|received)_bytes|cpu_seconds)_total.* [0.]*[1-9]";
    await hosts.run(
      "h1",
      `timeout 60 sh -c 'until [ $(curl -s --unix-socket /run/muster/muster.sock http://localhost/muster/v1/metrics | grep -cE "${counted}") = 3 ]; do sleep 1; done'`,
    );
  }

  async function addDiskAndMigrate(): Promise<void> {
    await hosts.run(
      "h1",
      `muster jobs wait $(${curl("/2/instances/vm/modify", { disks: [["add", { size: "1G" }]] })})`,
    );
    const write =
      "until [ -b /dev/vdc ]; do sleep 1; done; echo kept >/note; dd if=/note of=/dev/vdc conv=fsync";
    await hosts.run("h1", inGuest(write));
    await hosts.run("h1", `muster instances migrate vm`);
    const read =
      "cat /note; dd if=/dev/vdc iflag=direct count=1 2>&- | head -c 4; ping -c1 192.0.2.1 | grep -c seq=";
    expect(await hosts.run("h1", inGuest(`ip neigh flush all >/dev/null; ${read}`))).toContain(
      "said:kept kept1",
    );
    await hosts.run(
      "h1",
      `for _ in $(seq 100); do { ${QEMU} || ip tuntap | grep -w tap; } || exit 0; sleep 0.2; done; exit 1`,
    );
  }

  /** Takes a snapshot of a running VM, overwrites its first disk, and restores it. */
  async function snapshotAndRestore(name: string): Promise<void> {
    const write = (text: string) => inGuest(`echo ${text} | dd of=/dev/vda conv=fsync`, name);
    await hosts.run("h1", `${write("saved")}; muster instances snapshot ${name}; ${write("later")}`);
    await hosts.run("h1", `muster instances restore ${name} --force`);
    expect(await hosts.run("h1", inGuest("head -c 5 /dev/vda", name))).toContain("said:saved:");
  }

  async function expectPowerButtonOnUnitStop(): Promise<void> {
    await hosts.run("h2", "systemctl stop muster 'muster-instance-*'; journalctl --sync");
    const output = await hosts.run("h2", "journalctl --output=cat --all --identifier=sh");
    expect(output).toContain("the button was pressed");
    await hosts.run("h2", "systemctl start muster");
    await untilAlive(hosts, HOSTS.length);
    await untilOffered("small");
  }

  test("a bridged VM runs as its own user, live-migrates with a new disk, is restored and shuts down with its unit", async () => {
    await createBridgedVm();
    await addDiskAndMigrate();
    await snapshotAndRestore("vm");
    await expectPowerButtonOnUnitStop();
    await hosts.run("h1", forceDelete("vm"));
  });

  async function createAndRestartOnSharedStorage(): Promise<void> {
    await hosts.run(
      "h1",
      `install -d -o muster -g muster /var/lib/muster/shared
       sed -i 's|^{|{"shared_path": "/var/lib/muster/shared",|' /etc/muster/muster.json
       systemctl restart muster
       until ${curl("/2/modify", { ipolicy: { "disk-templates": ["diskless", "file", "sharedfile"] } })}; do sleep 0.2; done
       until muster instances create other --image small --disk 1G --disk-template sharedfile --on h1; do
         ! muster instances show other || exit 1
       done
       muster jobs wait $(${curl("/2/instances/other/shutdown", { timeout: 0 })})
       muster instances start other`,
    );
    expect(Number(await hosts.run("h1", QEMU))).toBeGreaterThanOrEqual(0x70_00_00_00);
  }

  async function expectHostAddressButNoLoopback(): Promise<void> {
    await hosts.run(
      "h1",
      "systemd-run --quiet python3 -m http.server --directory /srv 8000; until curl -so /dev/null localhost:8000; do sleep 0.2; done",
    );
    // QEMU maps 10.0.2.2 to the host's loopback.
    const fetch =
      "for at in 10.0.2.2 10.88.0.1; do timeout 4 wget -qO- $at:8000 2>&- | grep -cm1 kernel; done";
    expect(await hosts.run("h1", inGuest(`{ ${AS_BY_DHCP}; } 2>&-; ${fetch}`, "other"))).toContain(
      "said:0 1:all",
    );
  }

  async function deleteFromSharedStorage(): Promise<void> {
    await hosts.run(
      "h1",
      `muster jobs wait $(${curl("/2/instances/other/shutdown", { timeout: 0 })})
       muster instances snapshot other; muster instances delete other --force`,
    );
    expect(
      await hosts.run(
        "h1",
        "find /var/lib/muster/shared -mindepth 1 ! -name .muster-folder ! -name muster-retired",
      ),
    ).toBe("");
  }

  test("a VM on shared storage runs as its own user, cannot reach the host's loopback and leaves no files", async () => {
    await createAndRestartOnSharedStorage();
    await snapshotAndRestore("other");
    await expectHostAddressButNoLoopback();
    await deleteFromSharedStorage();
  });

  test("the manual's quick start creates, connects to and migrates a VM", async () => {
    const [apply, show, open, migrate] = commandsOf(printed("MACHINES", "muster apply"), 4);
    await hosts.run("h1", savingVm() + apply);
    await instanceField("vm1", "port");
    const output = await hosts.run("h1", show);
    expect(output).toContain("ssh_key=ssh-ed25519 AAAA ann");
    const [, from = "", port] = /^host +(\S+)\nport +(\d+)$/m.exec(output) ?? expect.fail(output);
    // httpd on port 22 substitutes for sshd.
    const serve = `{ ${AS_BY_DHCP}; echo kept >/note; httpd -p 22 -h /; } >/dev/null 2>&1`;
    await hosts.run("h1", inGuest(serve, "vm1", open));
    expect(await fetchNote(`${from}:${port}`)).toBe("kept\n");
    await hosts.run("h1", migrate);
    const to = await instanceField("vm1", "host");
    expect(to).not.toBe(from);
    expect(await fetchNote(`${to}:${await instanceField("vm1", "port")}`)).toBe("kept\n");
    const greeting = await hosts.run(
      "h1",
      `${mentioned("muster instances console vm1 --vnc 5900")} >/tmp/vnc 2>&1 & ${untilIn("/tmp/vnc", "viewer")}
       timeout 60 head -n 1 </dev/tcp/127.0.0.1/5900; wait $!`,
    );
    expect(greeting).toBe("RFB 003.008\n");
  });

  test("a VM replicates its disk to a separate unit and live-migrates to the replica", async () => {
    const [allow, apply, wait, migrate] = commandsOf(
      printed("VM-DISKS", "muster instances allow", { vm3: "vm1" }),
      4,
    );
    const saving = savingManifest("VM-DISKS", "drbd", { vm3: "vm1", debian: "small" });
    const output = await hosts.run("h1", `${saving}${allow}; ${apply}; ${wait}; muster instances show vm1`);
    const [, replica = ""] = /^replica +on (h\d), up to date$/m.exec(output) ?? expect.fail(output);
    const users = await hosts.run(replica, "ps -o uid= -p $(pgrep -f '^qemu.*replica-of-vm1')");
    expect(Number(users)).toBeGreaterThanOrEqual(0x70_00_00_00);
    await hosts.run("h1", inGuest("echo kept | dd of=/dev/vda conv=fsync", "vm1"));
    expect(await hosts.run("h1", `${migrate}; ${wait}`)).toMatch(
      new RegExp(`is now on ${replica}\n.*is on (?!${replica})h\\d, and up to date`),
    );
    const read = "dd if=/dev/vda iflag=direct count=1 2>&- | head -c 4";
    expect(await hosts.run("h1", inGuest(read, "vm1"))).toContain("said:kept:");
    await hosts.run("h1", "muster instances delete vm1 --force");
    expect(await hosts.run("h1", "find /var/lib/muster -name 'disk-*'")).toBe("");
  });

  test("an OS definition runs as root, stops on cancellation and requires root's permission", async () => {
    const create = "muster instances create --image own+default --disk 1G --on h1 --stopped";
    const made = `${create} made --param 'word="$HOME"'; head -n 1 $(find /var/lib/muster -user muster -name 'disk-*')`;
    expect(await hosts.run("h1", made)).toContain('0 made "$HOME"\n');
    await hosts.run(
      "h1",
      `${create} slow --param word=wait >/dev/null 2>&1 &
       timeout 60 sh -c 'until pgrep -fx "sleep 999"; do sleep 0.1; done'
       job=$(${curl("/2/jobs", {}, "GET")} | grep -oE '[0-9]+' | sort -n | tail -n 1)
       timeout 60 sh -c "until muster jobs show $job | grep '0 slow wait'; do sleep 0.2; done"
       muster jobs cancel $job
       timeout 60 sh -c 'while systemctl list-units "muster-install-*" | grep muster-install; do sleep 0.1; done'
       if pgrep -fx "sleep 999"; then exit 1; fi
       mv ${DEFINITIONS} /srv/allowed`,
    );
    await expect(hosts.run("h1", `${mentioned("muster instances start")} slow`)).rejects.toThrow(
      "the OS definition is not allowed on this host",
    );
    await expect(hosts.run("h1", "muster config check")).rejects.toThrow(`echo /srv/os >>${DEFINITIONS}`);
    await hosts.run(
      "h1",
      `muster instances delete made --force; muster instances delete slow --force; mv /srv/allowed ${DEFINITIONS}`,
    );
  });

  test("the manual's OS definition installs a VM", async () => {
    const create =
      "muster instances create vm1 --image debootstrap+default --disk 2G --param filesystem=ext4";
    await untilOffered("debootstrap+default");
    // Debian's OS definition downloads from the internet, so run it only as far as its parameter validation.
    await expect(hosts.run("h1", create.replace("ext4", "fat"))).rejects.toThrow("Invalid value 'fat'");
    await hosts.run("h1", `! muster instances show vm1 || muster instances delete vm1 --force`);
    await hosts.run("h1", create.replace("debootstrap", "own"));
    const disk = `find /var/lib/muster -path "*/${await instanceField("vm1", "uuid")}/disk-*"`;
    expect(await hosts.run(await instanceField("vm1", "host"), `head -n 1 $(${disk})`)).toBe(
      "0 vm1 default ext4\n",
    );
  });

  describe.skipIf(CONTAINER_SKIP_REASON !== null)("a container", () => {
    const page = (host: string): Promise<string> =>
      hosts.run(host, "curl -s --retry 30 --retry-all-errors --retry-delay 1 --fail 192.0.2.3/told");
    const expectOwnIds = async (host: string): Promise<void> => {
      const root = Number(await hosts.run(host, "ps -o uid= -C httpd | sort -u"));
      expect(root).toBeGreaterThanOrEqual(0x60_00_00_00);
      expect(root).toBeLessThan(0x6f_ff_00_00);
    };

    async function createUnprivilegedOnNetwork(): Promise<void> {
      const script = `echo $(stat -c %u /etc/note; ip route | head -n 1) >>/etc/told; echo begun; exec httpd -vv -f -h /etc`;
      await hosts.run(
        "h1",
        `muster jobs wait $(${curl("/2/networks", { network_name: "lan", network: "192.0.2.0/24", gateway: "192.0.2.1", add_reserved_ips: ["192.0.2.2"] }, "POST")})
         muster jobs wait $(${curl("/2/networks/lan/connect", { group_name: "default", network_mode: "bridged", network_link: "br0" })})
         muster instances create box --image box --disk 1G --network lan --on h1 --param 'do=${script}'`,
      );
      expect(await page("h1")).toMatch(/^33 default via 192.0.2.1 dev eth0[^\n]*\n$/);
      await expectOwnIds("h1");
      const info = await hosts.run("h1", "curl -s --unix-socket /run/muster/muster.sock localhost/2/info");
      expect(JSON.parse(info)).toMatchObject({ enabled_hypervisors: ["kvm", "lxc"] });
    }

    async function expectOutputAndUsageOnOtherHost(): Promise<void> {
      const asking = (path: string) => `curl -so /dev/null 192.0.2.3/${path}`;
      const untilShown = (text: string) => untilIn("/tmp/printed", text);
      await hosts.run(
        "h2",
        `systemd-run --quiet --unit=watch -p StandardOutput=truncate:/tmp/printed ${mentioned("muster instances console")} box; ${untilShown("begun")}`,
      );
      for (const path of ["first", "second"]) {
        await hosts.run("h1", asking(path));
        await hosts.run("h2", untilShown(path));
      }
      const printed = await hosts.run("h2", "systemctl stop watch; cat /tmp/printed");
      expect(printed.match(/begun|first|second|cursor/g)).toEqual(["begun", "first", "second"]);
      await hosts.run(
        "h2",
        "timeout 60 sh -c 'until muster instances show box | grep -q \"^network use\"; do sleep 1; done'",
      );
    }

    async function moveToHostWithCrun(): Promise<void> {
      await hosts.run("h1", "muster instances move box --to h2");
      expect(await page("h2")).toMatch(/^(?:33 default.*\n){2}$/);
      await expectOwnIds("h2");
      expect(await hosts.run("h2", "ps -o comm= -C crun,runc")).toBe("crun\n");
      await hosts.run("h1", "if pgrep httpd || ip link show master br0 | grep .; then exit 1; fi");
    }

    async function expectNoStartWithoutPermission(): Promise<void> {
      await hosts.run("h2", `rm ${ALLOW_CONTAINERS_FILE}; muster instances stop box`);
      await expect(hosts.run("h2", "muster instances start box")).rejects.toThrow(
        "containers are not allowed on this host",
      );
      await expect(hosts.run("h2", "muster config check")).rejects.toThrow(`touch ${ALLOW_CONTAINERS_FILE}`);
      await hosts.run("h2", `muster instances delete box --force; touch ${ALLOW_CONTAINERS_FILE}`);
      await untilOffered("web");
    }

    test("runs unprivileged on its network, streams output, moves and needs root's permission to start", async () => {
      await createUnprivilegedOnNetwork();
      await expectOutputAndUsageOnOtherHost();
      await moveToHostWithCrun();
      await expectNoStartWithoutPermission();
    });

    test("on the host's network is reached at its port, also after a move", async () => {
      await untilOffered("web");
      await hosts.run("h1", "muster instances create web1 --image web --memory 256M --disk 2G");
      await instanceField("web1", "port");
      const output = await hosts.run("h1", "muster instances show web1");
      const [, from = "", port] = /^host +(\S+)\nport +(\d+)$/m.exec(output) ?? expect.fail(output);
      expect(await fetchNote(`${from}:${port}`)).toBe("shipped\n");
      await hosts.run(
        "h1",
        `muster instances console web1 >/tmp/web1 & ${untilIn("/tmp/web1", "serves")}; kill $!`,
      );
      await hosts.run("h1", "muster instances move web1");
      const to = await instanceField("web1", "host");
      expect(to).not.toBe(from);
      expect(await fetchNote(`${to}:${await instanceField("web1", "port")}`)).toBe("shipped\n");
      await hosts.run("h1", "muster instances delete web1 --force");
    });

    test("cannot attach to a bridge that root has not allowed, nor can a VM", async () => {
      await hosts.run("h1", "ip link add br1 up type bridge");
      for (const image of ["box", "small"]) {
        const create = `muster instances create stray --image ${image} --disk 1G --bridge br1 --on h1`;
        await expect(hosts.run("h1", create)).rejects.toThrow("echo br1 >>/etc/muster/allow-bridges");
        await hosts.run("h1", "! muster instances show stray || muster instances delete stray --force");
      }
    });
  });

  test("images from the registry run only once root allows them, and get their secrets", async () => {
    const [setSecret, apply, list] = commandsOf(printed("IMAGES", "muster secrets set"), 3);
    const add = "muster images add app --file app.tar.gz -- /run/image/app";
    const create = savingManifest("IMAGES", "app1") + apply;
    const sandboxes = async () =>
      Number(await hosts.run("h2", "journalctl --output=cat | grep -c '^Started muster-sandbox-' || true"));
    const sandboxesBefore = await sandboxes();
    await using allowing = new AsyncDisposableStack();
    for (const host of HOSTS) {
      await hosts.run(host, "rm /etc/muster/allow-images");
      allowing.defer(async () => {
        await hosts.run(host, printed("IMAGES", "touch"));
      });
    }
    const inSrv = (script: string) => hosts.run("h1", `cd /srv; ${script}`);
    await hosts.run(
      "h1",
      `cd /srv; mkdir app; echo '${REPORTER}' >app/app; chmod 700 app/app; tar -czf app.tar.gz -C app .`,
    );
    await expect(inSrv(add.replace("app", "box"))).rejects.toThrow("define an image box");
    await inSrv(`${add}; echo hunter2 >key.txt; ${setSecret}`);
    await expect.poll(() => inSrv(list)).toContain("do not run on h1, h2");
    await expect(inSrv(create)).rejects.toThrow("do not allow images from the registry");
    await hosts.run("h2", printed("IMAGES", "touch"));
    await inSrv(
      `timeout 60 sh -c 'until muster images | grep -q "run on h1;"; do sleep 0.2; done'; ${create}`,
    );

    const env = { API_KEY: { secret: "api-key" }, KEY_FILE: { secret_file: "api-key" }, PLAIN: 'a "$b"\nc' };
    await inSrv("printf uploaded >upload; qemu-img convert -f raw -O qcow2 upload upload.qcow2");
    const kernel = { kernel: "kernel", initrd: "initrd", kernel_args: kernelArgs };
    const manifest = {
      images: {
        guest: { kind: "vm", file: "upload.qcow2", ...kernel },
        jail: { kind: "container", file: "root.tar.gz", command: ["sh", "-c", REPORTER] },
      },
      instances: {
        app1: { image: "app", env },
        guest: { image: "guest", disks: ["1G"], env },
        jail: { image: "jail", disks: ["1G"], env },
      },
    };
    await hosts.run("h1", `cd /srv; muster apply -f - <<'END'\n${JSON.stringify(manifest)}\nEND`);
    for (const name of ["app1", "jail"]) {
      const log = `muster logs ${name} --lines 5`;
      const output = await hosts.run(
        "h1",
        `timeout 60 sh -c 'until ${log} | grep -q got:hunter2; do sleep 0.2; done'; ${log}`,
      );
      expect(output).toContain('got:hunter2:hunter2:a "$b" c:read-only');
    }
    const credential = "cat /sys/firmware/qemu_fw_cfg/by_name/opt/io.systemd.credentials/API_KEY/raw";
    expect(await hosts.run("h1", inGuest(credential, "guest"))).toContain("said:hunter2:");
    expect(await hosts.run("h1", inGuest("head -c 8 /dev/vda", "guest"))).toContain("said:uploaded:");
    // The archive of `app`, and the disk of `guest`.
    expect(await sandboxes()).toBe(sandboxesBefore + 2);
    const visible =
      "ps -eww -o args=; journalctl --no-pager -u muster; grep -rsa hunte[r]2 /run/muster-privileged /var/lib/muster/*.json || true";
    expect(await hosts.run("h2", visible)).not.toContain("hunter2");
    const user = await hosts.run("h2", "ps -o uid= -p $(pgrep -f 'sleep 99999$' | head -n 1)");
    expect(Number(user)).toBeGreaterThan(0x10_00_00);

    await hosts.run("h2", "pkill -f 'sleep 99999$'");
    expect(await instanceField("app1", "last exit")).toBeTruthy();
    expect(await hosts.run("h1", "muster instances show app1")).toContain("got:********:********");
    for (const name of Object.keys(manifest.instances)) await hosts.run("h1", forceDelete(name));
    expect(await inSrv(printed("IMAGES", "muster images remove"))).toBe("removed nothing\n");
  });

  test.skipIf(OCI_SKIP_REASON !== null)(
    OCI_SKIP_REASON ?? "a registry's image runs with runc and crun, and exec enters it",
    async () => {
      await using directory = await mkdtempDisposable(join(tmpdir(), "muster-oci-"));
      const archive = join(directory.path, "shop.tar");
      execFileSync("tar", ["-cf", archive, "-C", makeOciLayout(directory.path), "."]);
      for (const file of [archive, REGISTRY_PROGRAM]) await hosts.put("h1", file, "/srv");
      const registry = { version: 0.1, http: { addr: "127.0.0.1:5000" }, storage: { inmemory: {} } };
      const saving = savingManifest("CONTAINERS", "shop1", {
        "registry.example.com": "localhost:5000",
        "env:": "host: h1\n    env:",
      });
      const [apply, exec] = commandsOf(printed("CONTAINERS", "muster apply"), 2);
      await hosts.run(
        "h1",
        `cd /srv; echo '${JSON.stringify(registry)}' >registry.yml; chmod +x docker-registry
       systemd-run --quiet --unit=registry /srv/docker-registry serve /srv/registry.yml
       curl -s --retry 20 --retry-all-errors --retry-delay 1 localhost:5000/v2/
       skopeo copy --dest-tls-verify=false oci-archive:shop.tar docker://localhost:5000/shop:1
       timeout 60 sh -c 'while muster images | grep -q "do not run"; do sleep 0.2; done'
       ${saving}${apply}; ${apply}; systemctl stop registry`,
      );
      expect((await hosts.run("h2", "muster images")).match(/^oci\S*shop\+.*/gm)).toEqual([
        expect.stringContaining("shop:1@sha256:"),
      ]);
      const expectRunning = async (): Promise<void> => {
        await hosts.run(
          "h1",
          `timeout 60 sh -c 'until muster logs shop1 | grep -q "runs serve as 1000.* production"; do sleep 0.2; done'`,
        );
        expect(await hosts.run("h1", `${exec} </dev/null`)).toBe("shop1\n");
        expect(
          await hosts.run("h2", "echo /etc/private | muster instances exec shop1 -- xargs /opt/cat"),
        ).toBe("secret\n");
        expect(await hosts.run("h1", "script -qec 'muster instances exec shop1 -- tty' /dev/null")).toContain(
          "/dev/pts/",
        );
      };
      await expectRunning();
      await hosts.run("h1", "muster instances move shop1 --to h2");
      await expectRunning();
      await hosts.run("h2", "rm /etc/muster/allow-images");
      await expect(hosts.run("h1", exec)).rejects.toThrow("create /etc/muster/allow-images");
      await hosts.run("h2", printed("IMAGES", "touch"));
    },
  );
});
