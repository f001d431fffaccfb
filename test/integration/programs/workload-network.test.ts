import { spawnSync } from "node:child_process";
import { readFile } from "node:fs/promises";
import { join } from "node:path";

import { describe, test, vi } from "vitest";

import { userOf } from "#agent/privileged/unit-users.ts";
import type { NetworkPlan, PlannedContainer, Tunnel, TunnelPeer } from "#shared/model/network-plan.ts";
import { netnsSkipReason } from "#test/faults/netns/requirements.ts";
import { NetworkLab, LabHost } from "#test/support/instances/network-lab.ts";

// Runs the reconciler and the containers' script with real rules. Two hosts and a stranger share one public network.

const TOOLS = [
  "nft",
  "iptables",
  "wg",
  "wireguard-go",
  "dnsmasq",
  "conntrack",
  "tcpdump",
  "busybox",
  "python3",
];
const lacksTools = TOOLS.some((name) => spawnSync("which", [name]).status !== 0);

const [FRONT, LOCAL, REMOTE, SERVICE] = ["10.208.16.10", "10.208.17.11", "10.208.32.12", "10.208.0.5"];
const UDP = { protocol: "udp" };
const HEALS = { timeout: 20_000 };
const LARGE_ECHO = `timeout 4 bash -c 'exec 3<>/dev/tcp/${SERVICE}/80; head -c 200000 /dev/zero >&3 & head -c 200000 <&3 | wc -c' || true`;

const tunnelTo = (peer: LabHost, changes: Partial<TunnelPeer> = {}): Tunnel => ({
  port: 9445,
  mtu: 1420,
  ports: [[15_000, 29_999]],
  agentPorts: [9444],
  peers: [peer.asPeer(changes)],
});
const planned = (address: string, changes: Partial<PlannedContainer> = {}): PlannedContainer => ({
  address,
  ports: [],
  services: [],
  hostPorts: [],
  callers: [],
  ...changes,
});

async function threeMachines(lab: NetworkLab) {
  const [one, two, stranger] = await Promise.all([lab.host(1), lab.host(2), lab.host(9)]);
  return { one, two, stranger };
}

/** Starts a capture on the shared network. The result returns what it has seen. */
async function capture(lab: NetworkLab): Promise<() => Promise<string>> {
  const file = join(lab.directory, "wire");
  await lab.start([
    ...(await lab.switch).enter,
    "tcpdump",
    "-Z",
    "root",
    "--immediate-mode",
    "-U",
    "-i",
    "port1",
    "-w",
    file,
  ]);
  return () => readFile(file, "latin1");
}

/** FRONT on the first host names a service whose container, REMOTE, is on the second. LOCAL is another application. */
async function twoApplications(lab: NetworkLab, changes: Partial<NetworkPlan> = {}) {
  const { one, two, stranger } = await threeMachines(lab);
  const first = {
    tunnel: tunnelTo(two),
    containers: [
      planned(FRONT, { services: [SERVICE], hostPorts: [15_003] }),
      planned(LOCAL, { ports: [{ port: 15_001, to: 80, isPrivate: true }] }),
    ],
    services: [{ address: SERVICE, proxy: null, backends: [REMOTE] }],
    ...changes,
  };
  const ports = [{ port: 15_002, to: 80, isPrivate: true }];
  const second = {
    tunnel: tunnelTo(one),
    containers: [planned(REMOTE, { ports, callers: [one.subnet] })],
    published: changes.published ?? [],
  };
  await one.apply(first);
  await two.apply(second);
  const [front, local, remote] = await Promise.all([
    one.container(FRONT, { hosts: `${SERVICE} db`, resolver: "nameserver 127.0.0.1" }),
    one.container(LOCAL),
    two.container(REMOTE),
  ]);
  await Promise.all([front.serve("front", 80), local.serve("local", 80), remote.serve("remote", 80, 5353)]);
  await vi.waitUntil(async () => (await one.call(two.address, 15_002)) === "remote 80 203.0.113.1", HEALS);
  return { one, two, stranger, front, local, remote, first, second };
}

describe
  .skipIf(lacksTools || netnsSkipReason() !== null)
  .concurrent("the workloads' network", { timeout: 90_000 }, () => {
    test("carries the hosts' private ports through the tunnel, once it is routed, and closes them to others", async ({
      expect,
    }) => {
      using lab = new NetworkLab();
      const { one, two, stranger } = await threeMachines(lab);
      await two.serve("two", 20_000, 22_222, 9444);
      await one.apply({ tunnel: tunnelTo(two, { isRouted: false }), admitted: [two.address] });
      await two.apply({ tunnel: tunnelTo(one, { isRouted: false }), admitted: [one.address] });
      const before = await capture(lab);
      expect(await one.call(two.address, 20_000)).toBe("two 20000 203.0.113.1");
      await expect.poll(before).toContain("planted");
      const go = join(lab.directory, "go");
      const client = `exec 3<>/dev/tcp/${two.address}/20000; head -n 1 <&3; until [ -e ${go} ]; do sleep 0.05; done
      echo secret-4711 >&3; head -n 1 <&3 >${go}`;
      await lab.start([...one.enter, "bash", "-c", client]);

      expect((await one.apply({ tunnel: tunnelTo(two) })).implementation).toMatch(
        /^(?:kernel|wireguard-go)$/,
      );
      await two.apply({ tunnel: tunnelTo(one) });
      await one.run(`touch ${go}`);
      await expect.poll(() => readFile(go, "utf8"), HEALS).toBe("secret-4711\n");
      expect(await before()).not.toContain("secret-4711");
      expect(await one.call(two.address, 20_000)).toBe("two 20000 203.0.113.1");
      expect([await stranger.call(two.address, 20_000), await stranger.call(two.address, 22_222)]).toEqual([
        "none",
        "two 22222 203.0.113.9",
      ]);
      expect(await one.run(`ip route get ${two.address} ipproto tcp sport 15555 dport 9444`)).toContain(
        "dev eth0",
      );

      await two.apply({ tunnel: tunnelTo(one), admitted: ["203.0.113.8/30"] });
      expect(await stranger.call(two.address, 20_000)).toBe("two 20000 203.0.113.9");
      const mac = await stranger.run("cat /sys/class/net/eth0/address");
      await two.apply({
        guests: [
          { mac: "aa:00:00:00:00:01", port: 20_000 },
          { mac, port: 20_001 },
        ],
      });
      expect(await stranger.call(two.address, 20_000)).toBe("none");
      await two.apply({ guests: [{ mac, port: 20_000 }] });
      expect(await stranger.call(two.address, 20_000)).toBe("two 20000 203.0.113.9");
    });

    test("works between IPv6 addresses", async ({ expect }) => {
      using lab = new NetworkLab();
      const { one, two, stranger, front, first, second } = await twoApplications(lab);
      const [ONE, TWO] = ["2001:db8::1", "2001:db8::2"];
      for (const [host, address] of [
        [one, ONE],
        [two, TWO],
        [stranger, "2001:db8::9"],
      ] as const)
        await host.run(`ip address add ${address}/64 dev eth0 nodad`);
      await one.apply({ ...first, address: ONE, tunnel: tunnelTo(two, { address: TWO }) });
      await two.apply({ ...second, address: TWO, tunnel: tunnelTo(one, { address: ONE }) });
      await two.serve("two", 20_000);
      const wire = await capture(lab);
      await expect.poll(() => one.call(TWO, 20_000), HEALS).toBe(`two 20000 ${ONE}`);
      expect([await front.call(SERVICE, 80), await stranger.call(TWO, 20_000)]).toEqual([
        `remote 80 ${FRONT}`,
        "none",
      ]);
      expect(await wire()).not.toContain("planted");
    });

    test("works over a VPN that has routing rules of its own", async ({ expect }) => {
      using lab = new NetworkLab();
      const { one, two, front, first, second } = await twoApplications(lab);
      const ends = [
        { host: one, peer: two, plan: first, own: "100.64.0.1", other: "100.64.0.2" },
        { host: two, peer: one, plan: second, own: "100.64.0.2", other: "100.64.0.1" },
      ];
      for (const { host, peer, plan, own, other } of ends) {
        await host.run(`ip link add vpn mtu 1280 up type vxlan id 1 dstport 4789 remote ${peer.address} dev eth0
          ip address add ${own}/32 dev vpn; ip route add ${other} dev vpn table 52; ip rule add priority 5270 table 52`);
        const tunnel = { ...tunnelTo(peer, { address: other, mtu: 1200 }), mtu: 1200 };
        await host.apply({ ...plan, address: own, tunnel });
      }
      await two.serve("two", 20_000);
      const wire = await capture(lab);
      await expect.poll(() => one.call("100.64.0.2", 20_000), HEALS).toBe("two 20000 100.64.0.1");
      expect(await front.run(LARGE_ECHO)).toBe("200000");
      expect(await wire()).not.toContain("planted");
    });

    test("lets a container reach what it names at any port, by DNS too, and nothing else of the cluster", async ({
      expect,
    }) => {
      using lab = new NetworkLab();
      const { one, two, stranger, front, local } = await twoApplications(lab, {
        publicPorts: [8080],
        fixedPorts: [{ address: "203.0.113.2", port: 7778 }],
        resolver: "127.0.0.1",
      });
      await stranger.run("ip address add 169.254.7.7/32 dev eth0");
      await one.run(`ip route add 169.254.7.7 via ${stranger.address}`);
      await Promise.all([
        one.serve("one", 7777, 7778, 8080, 15_003, 15_004),
        two.serve("two", 7777, 7778, 8080),
        stranger.serve("outside", 80),
      ]);
      await lab.start([
        ...one.enter,
        "dnsmasq",
        "--no-daemon",
        "--conf-file=/dev/null",
        "--no-resolv",
        "--bind-interfaces",
        "--listen-address=127.0.0.1",
        "--address=/example.test/192.0.2.7",
      ]);
      const wire = await capture(lab);
      expect([await front.call(SERVICE, 5353), await front.call(SERVICE, 5353, UDP)]).toEqual([
        `remote 5353 ${FRONT}`,
        `remote 5353 ${FRONT}`,
      ]);
      expect(await wire()).not.toContain("planted");
      expect(
        await front.run(
          "cat /etc/resolv.conf; getent ahostsv4 db example.test | awk '/STREAM/ { print $1 }'",
        ),
      ).toBe(`nameserver 127.0.0.11\n${SERVICE}\n192.0.2.7`);
      const overTcp = "RES_OPTIONS=use-vc getent ahostsv4 example.test | awk '/STREAM/ { print $1 }'";
      expect(await front.run(overTcp)).toBe("192.0.2.7");
      await front.run(
        `busybox nslookup db 127.0.0.11; busybox ping -c 1 -W 2 db; busybox ping -c 1 -W 2 ${stranger.address}`,
      );

      const open = [
        [stranger.address, 80],
        [one.address, 8080],
        [two.address, 8080],
        [one.address, 15_003],
        [two.address, 7778],
      ] as const;
      expect(await Promise.all(open.map(([host, port]) => front.call(host, port)))).toEqual([
        "outside 80 203.0.113.1",
        `one 8080 ${FRONT}`,
        "two 8080 203.0.113.1",
        `one 15003 ${FRONT}`,
        "two 7778 203.0.113.1",
      ]);
      expect(await one.call("169.254.7.7", 80)).toBe("outside 80 203.0.113.1");
      const closed = [
        [LOCAL, 80],
        [REMOTE, 80],
        ["169.254.7.7", 80],
        ["10.208.16.1", 7777],
        ["10.208.32.1", 7777],
        [one.address, 7777],
        [one.address, 7778],
        [two.address, 7777],
        [one.address, 15_001],
        [two.address, 15_002],
        [one.address, 15_004],
      ] as const;
      const calls = closed.flatMap(([host, port]) => [front.call(host, port), front.call(host, port, UDP)]);
      expect(new Set([...(await Promise.all(calls)), await local.call(SERVICE, 80)])).toEqual(
        new Set(["none"]),
      );
      await stranger.run(`ip route add 10.208.0.0/12 via ${one.address}`);
      expect(
        await Promise.all([
          stranger.call(LOCAL, 80),
          stranger.call("10.208.16.1", 7777),
          stranger.call(one.address, 15_001),
        ]),
      ).toEqual(["none", "none", "none"]);
    });

    test("drops a container's packets that claim another's address, also in an open flow", async ({
      expect,
    }) => {
      using lab = new NetworkLab();
      const { stranger, front, local } = await twoApplications(lab);
      await stranger.serve("outside", 80);
      const wire = await capture(lab);
      expect(await front.call(stranger.address, 80, { ...UDP, from: 4000 })).toBe("outside 80 203.0.113.1");
      const send = (text: string, from: string) =>
        `python3 -c 'import socket; it = socket.socket(type=2); it.bind(("${from}", 4000)); it.sendto(b"${text}", ("${stranger.address}", 80))'`;
      await local.run(`ip address add ${FRONT} dev lo; ${send("forged", FRONT)}; ${send("honest", LOCAL)}`);
      await expect.poll(wire).toContain("honest");
      expect(await wire()).not.toContain("forged");
    });

    test("moves a name's flows to its new container, serves a container's own name, and asks the receiving host", async ({
      expect,
    }) => {
      using lab = new NetworkLab();
      const { one, two, front, first, second } = await twoApplications(lab);
      const flow = { ...UDP, from: 4000 };
      const leadTo = (backends: string[], pending: string[] = []) =>
        one.apply(
          {
            ...first,
            services: [
              { address: SERVICE, proxy: { ports: [6379], address: "127.0.0.1", port: 15_003 }, backends },
            ],
          },
          { pending, all: [] },
        );
      await one.serve("one", 15_003);
      expect(await front.call(SERVICE, 80, flow)).toBe(`remote 80 ${FRONT}`);
      await leadTo([LOCAL], [REMOTE]);
      expect([await front.call(SERVICE, 80, flow), await front.call(SERVICE, 6379)]).toEqual([
        `local 80 ${FRONT}`,
        `one 15003 ${FRONT}`,
      ]);
      await leadTo([FRONT]);
      expect(await front.call(SERVICE, 80)).toBe("front 80 10.208.16.1");
      await leadTo([REMOTE]);
      await two.apply({ ...second, containers: [planned(REMOTE)] });
      expect(await front.call(SERVICE, 80)).toBe("none");
    });

    test("serves published ports on every host, behind the host's firewall", async ({ expect }) => {
      using lab = new NetworkLab();
      const published = [
        { protocol: "tcp", port: 2222, to: 80, isLoopback: false, backends: [REMOTE] },
        { protocol: "udp", port: 53, to: 5353, isLoopback: false, backends: [REMOTE] },
        { protocol: "tcp", port: 8000, to: 5353, isLoopback: true, backends: [REMOTE] },
      ] as const;
      const { one, two, stranger, local } = await twoApplications(lab, { published });
      for (const [host, client] of [
        [two, "203.0.113.9"],
        [one, "10.208.16.1"],
      ] as const) {
        expect([await stranger.call(host.address, 2222), await stranger.call(host.address, 53, UDP)]).toEqual(
          [`remote 80 ${client}`, `remote 5353 ${client}`],
        );
        expect(await host.call("127.0.0.1", 8000)).toMatch(/^remote 5353 /);
        expect(await local.call(host.address, 2222)).toMatch(/^remote 80 /);
        expect([await stranger.call(host.address, 8000), await local.call(host.address, 8000)]).toEqual([
          "none",
          "none",
        ]);
      }
      await two.run(
        "iptables -A INPUT -p udp --dport 9445 -j ACCEPT; iptables -P INPUT DROP; iptables -P FORWARD DROP",
      );
      await expect.poll(() => stranger.call(one.address, 2222), HEALS).toBe("remote 80 10.208.16.1");
      expect(await stranger.call(two.address, 2222)).toBe("none");
      await two.run("iptables -A INPUT -p tcp --dport 2222 -j ACCEPT");
      expect(await stranger.call(two.address, 2222)).toBe("remote 80 203.0.113.9");
      await one.serve("one", 2222);
      expect(await stranger.call(one.address, 2222)).toBe("one 2222 203.0.113.9");
    });

    test("keeps a program from other applications and from link-local addresses", async ({ expect }) => {
      using lab = new NetworkLab();
      const { one, two, stranger } = await twoApplications(lab, {
        programs: [{ uuid: "a", ports: [15_003] }],
        permits: [
          { uuid: "vm", host: "203.0.113.2", port: 15_002 },
          { uuid: "vm", host: "203.0.113.2", port: 15_003 },
        ],
      });
      await stranger.run("ip address add 169.254.7.7/32 dev eth0");
      await one.run(`ip route add 169.254.7.7 via ${stranger.address}`);
      await Promise.all([one.serve("one", 15_003, 15_004), stranger.serve("outside", 15_004)]);
      const targets = [
        [one.address, 15_003],
        [stranger.address, 15_004],
        ["127.0.0.1", 15_004],
        [one.address, 15_001],
        [two.address, 15_002],
        [LOCAL, 80],
        ["169.254.7.7", 15_004],
      ] as const;
      const reachedBy = async (unit: string) =>
        (await Promise.all(targets.map(([host, port]) => one.call(host, port, { uid: userOf(unit) })))).map(
          (one) => one.split(" ")[0],
        );
      expect(await reachedBy("instance-a")).toEqual([
        "one",
        "outside",
        "none",
        "none",
        "none",
        "none",
        "none",
      ]);
      expect((await reachedBy("instance-vm")).slice(0, 5)).toEqual([
        "none",
        "outside",
        "none",
        "none",
        "remote",
      ]);
      expect(await reachedBy("balancer-host")).toEqual([
        "one",
        "outside",
        "one",
        "local",
        "remote",
        "local",
        "outside",
      ]);
    });

    test("fails closed when the rules are flushed, heals, and outlasts its reconciler", async ({
      expect,
    }) => {
      using lab = new NetworkLab();
      const { one, two, stranger, front } = await twoApplications(lab);
      await one.serve("one", 7777, 20_000);
      const forbidden = () =>
        Promise.all([
          front.call(LOCAL, 80),
          front.call(one.address, 7777),
          stranger.call(one.address, 20_000),
        ]);
      one.reconciler?.kill("SIGSTOP");
      await one.run("nft flush ruleset");
      expect([...(await forbidden()), await front.call(SERVICE, 80)]).toEqual([
        "none",
        "none",
        "none",
        "none",
      ]);
      one.reconciler?.kill("SIGCONT");
      await expect.poll(() => front.call(SERVICE, 80), HEALS).toBe(`remote 80 ${FRONT}`);

      process.kill(-(one.reconciler?.pid ?? Number.NaN), "SIGKILL");
      await expect.poll(() => one.run("nft list tables")).not.toContain("guard");
      expect(await forbidden()).toEqual(["none", "none", "none"]);
      // The userspace tunnel has ended with the reconciler, and the kernel's has not.
      expect(await one.run(`ip route get ${two.address} ipproto tcp dport 20000 2>&1 || true`)).not.toContain(
        "eth0",
      );
      await one.startReconciler();
      await expect.poll(() => front.call(SERVICE, 80), HEALS).toBe(`remote 80 ${FRONT}`);
    });

    test("leaves the host no router, and removes all that it has added", async ({ expect }) => {
      using lab = new NetworkLab();
      const { one, stranger } = await twoApplications(lab);
      const inner = await lab.machine();
      await one.run(
        `ip link add vpn up type veth peer name eth0 netns ${inner.pid}; ip address add 10.1.0.1/24 dev vpn`,
      );
      await inner.run(
        "ip address add 10.1.0.2/24 dev eth0; ip link set eth0 up; ip route add default via 10.1.0.1",
      );
      await stranger.run(`ip route add 10.1.0.0/24 via ${one.address}`);
      await Promise.all([inner.serve("inner", 80), stranger.serve("outside", 80)]);
      const routed = () => Promise.all([stranger.call("10.1.0.2", 80), inner.call(stranger.address, 80)]);
      await expect.poll(() => one.run("cat /proc/sys/net/ipv4/conf/vpn/forwarding"), HEALS).toBe("1");
      one.reconciler?.kill("SIGSTOP");
      await one.run("nft flush ruleset");
      expect(await routed()).toEqual(["none", "none"]);
      one.reconciler?.kill("SIGCONT");
      await one.run("echo 1 >/proc/sys/net/ipv4/ip_forward");
      await expect.poll(routed, HEALS).toEqual(["inner 80 203.0.113.9", "outside 80 10.1.0.2"]);

      await one.apply(null);
      const leftovers =
        "nft list tables; ip rule | grep ^49; ip route show table all | grep unreachable; ip link | grep -E 'muster-(wg|in|out)'";
      await expect.poll(() => one.run(`set +e; ${leftovers}; true`)).toBe("");
    });

    test("serves the containers of two agents on one machine", async ({ expect }) => {
      using lab = new NetworkLab();
      const [machine, stranger] = await Promise.all([lab.host(1), lab.host(9)]);
      const [one, two] = [new LabHost(lab, machine.pid, 1, "101"), new LabHost(lab, machine.pid, 2, "102")];
      const services = [{ address: SERVICE, proxy: null, backends: [REMOTE] }];
      await one.apply({ containers: [planned(FRONT, { services: [SERVICE] })], services });
      await two.apply({ containers: [planned(REMOTE, { callers: [one.subnet] })] });
      const [front, remote] = await Promise.all([one.container(FRONT), two.container(REMOTE)]);
      await Promise.all([remote.serve("remote", 80), machine.serve("machine", 7777)]);
      expect(await front.call(SERVICE, 80)).toBe(`remote 80 ${FRONT}`);
      expect(await stranger.call(machine.address, 7777)).toBe("machine 7777 203.0.113.9");
    });

    test("passes large packets over a path of 1,280 bytes that drops fragments", async ({ expect }) => {
      using lab = new NetworkLab();
      const { one, two, front, first, second } = await twoApplications(lab);
      await (await lab.switch).run("ip link set port2 mtu 1280");
      expect(await front.run(LARGE_ECHO)).not.toBe("200000");
      await one.apply({ ...first, tunnel: tunnelTo(two, { mtu: 1200 }) });
      await two.apply({ ...second, tunnel: tunnelTo(one, { mtu: 1200 }) });
      expect(await front.run(LARGE_ECHO)).toBe("200000");
    });
  });
