import { execFile, spawn, spawnSync, type ChildProcess } from "node:child_process";
import { once } from "node:events";
import { join } from "node:path";
import { createInterface } from "node:readline";
import { promisify } from "node:util";

import { afterEach, beforeEach, describe, expect, test } from "vitest";

import type { ContainerNetwork } from "#agent/ports/privileged.ts";
import { natChainsOf, reservedPortsOf } from "#agent/privileged/container-network.ts";
import { netnsSkipReason } from "#test/faults/netns/requirements.ts";

// Runs the script that gives a container its network, on a host with a private and a public NIC. Each of those leads to
// one neighbor. All are network namespaces.

const SCRIPT = new URL("../../../agent/privileged/container-network.sh", import.meta.url).pathname;
const [PRIVATE, PUBLIC, MEMBER, STRANGER] = ["10.1.0.1", "203.0.113.1", "10.1.0.2", "203.0.113.2"];
const [ADDRESS, GATEWAY] = ["169.254.65.1", "169.254.64.1"];
const NETWORK: ContainerNetwork = {
  ports: [
    { address: PRIVATE, port: 15_000, to: 80 },
    { address: null, port: 8080, to: 81 },
  ],
  names: [
    { name: "cache", port: 6379, to: { address: "127.0.0.1", port: 10_000 } },
    { name: "db", port: null, to: { address: PRIVATE, port: 31_000 } },
  ],
};
/** Speaks first at each of its ports: the port and the client's address. */
const SERVER = `Promise.all(process.argv.slice(1).map((port) => new Promise((ready) =>
  net.createServer((one) => one.on("error", () => {}).write(port + " " + one.remoteAddress + "\\n")).listen(port, "0.0.0.0", ready),
))).then(() => console.log("serving"))`;

const lacksTools = ["nft", "iptables", "perl"].some((name) => spawnSync("which", [name]).status !== 0);

describe.skipIf(lacksTools || netnsSkipReason() !== null)("a container's own network", () => {
  const children: ChildProcess[] = [];
  let [host, member, stranger] = ["", "", ""];

  /** Starts a process, and returns its first line. */
  async function start(command: readonly string[], env: object = {}) {
    const child = spawn("env", command, {
      env: { ...process.env, ...env },
      stdio: ["ignore", "pipe", "pipe"],
    });
    children.push(child);
    const lines = [child.stdout, child.stderr].map((input) => once(createInterface({ input }), "line"));
    const [line = ""] = (await Promise.race(lines)) as string[];
    return { child, line };
  }
  const namespace = async (): Promise<string> =>
    `/proc/${(await start(["unshare", "--net", "sh", "-c", "ip link set lo up; echo; exec sleep 999"])).child.pid}/ns/net`;
  const run = async (net: string, script: string): Promise<string> =>
    (await promisify(execFile)("nsenter", [`--net=${net}`, "bash", "-ec", script])).stdout.trim();
  const serve = (net: string, ...ports: number[]) =>
    start(["nsenter", `--net=${net}`, process.execPath, "-e", SERVER, ...ports.map(String)]);
  const greeting = (net: string, address: string, port: number): Promise<string> =>
    run(net, `timeout 2 bash -c 'head -n 1 </dev/tcp/${address}/${port}' 2>/dev/null || echo none`);

  async function startContainer(network = NETWORK, number = 1) {
    const script = `mount -t tmpfs run /run; . ${SCRIPT}; createNetwork ${number} 127.0.0.53; echo "$address"; sleep 999; exit`;
    const isolated = ["unshare", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc"];
    const env = { MUSTER_NAT: natChainsOf(network), MUSTER_PORTS: reservedPortsOf(network).join(" ") };
    const command = ["nsenter", `--net=${host}`, ...isolated, "bash", "-euo", "pipefail", "-c", script];
    const { child, line } = await start(command, env);
    const net = join(`/proc/${child.pid}/root`, "run/network");
    const server = line.startsWith("169.254.") ? (await serve(net, 80, 81, 82)).child : null;
    return { child, line, net, server };
  }

  beforeEach(async () => {
    [host, member, stranger] = [await namespace(), await namespace(), await namespace()];
    for (const [nic, own, other, net] of [
      ["eth0", PUBLIC, STRANGER, stranger],
      ["eth1", PRIVATE, MEMBER, member],
    ] as const) {
      await run(
        host,
        `ip link add ${nic} up type veth peer name eth0 netns ${net}; ip address add ${own}/24 dev ${nic}`,
      );
      await run(
        net,
        `ip link set eth0 up; ip address add ${other}/24 dev eth0; ip route add default via ${own}`,
      );
    }
    await run(
      host,
      "cd /proc/sys/net/ipv4; echo 1 >ip_forward; echo 0 >ip_forward; echo 1 >conf/all/rp_filter",
    );
  });
  afterEach(() => {
    for (const child of children.splice(0)) child.kill("SIGKILL");
  });

  test("forwards its ports with the client's address, which is never its own loopback", async () => {
    const { line, net } = await startContainer();
    expect(line).toBe(ADDRESS);
    expect(await greeting(member, PRIVATE, 15_000)).toBe(`80 ${MEMBER}`);
    expect(await greeting(stranger, PUBLIC, 8080)).toBe(`81 ${STRANGER}`);
    expect(await greeting(host, PRIVATE, 15_000)).toBe(`80 ${PRIVATE}`);
    expect(await greeting(host, "127.0.0.1", 8080)).toBe(`81 ${GATEWAY}`);
    expect(await greeting(net, PRIVATE, 15_000)).toBe(`80 ${GATEWAY}`);
    const other = await startContainer({ ports: [{ address: PRIVATE, port: 15_001, to: 80 }], names: [] }, 2);
    expect(await greeting(other.net, PRIVATE, 15_000)).toBe(`80 ${other.line}`);
    expect(await greeting(other.net, ADDRESS, 82)).toBe("none");
  });

  test("opens nothing else to strangers, and does not make its host a router", async () => {
    await Promise.all([startContainer(), serve(member, 22)]);
    const closed = [
      greeting(stranger, PUBLIC, 15_000),
      greeting(host, "127.0.0.1", 15_000),
      greeting(stranger, ADDRESS, 82),
      greeting(stranger, MEMBER, 22),
    ];
    expect(await Promise.all(closed)).toEqual(closed.map(() => "none"));
    expect(await run(host, "cat /proc/sys/net/ipv4/ip_forward")).toBe("0");
  });

  test("leaves a router's forwarding alone, except to the container", async () => {
    await run(host, "echo 1 >/proc/sys/net/ipv4/ip_forward");
    await Promise.all([startContainer(), serve(member, 22)]);
    expect(await greeting(stranger, MEMBER, 22)).toBe(`22 ${STRANGER}`);
    expect(await greeting(stranger, ADDRESS, 82)).toBe("none");
  });

  test("reaches other hosts, its names and the host's name server, but not the host's loopback", async () => {
    const [{ net }] = await Promise.all([
      startContainer(),
      serve(stranger, 443),
      serve(host, 10_000, 31_000, 53),
    ]);
    expect(await greeting(net, STRANGER, 443)).toBe(`443 ${PUBLIC}`);
    expect(await greeting(net, "169.254.64.2", 6379)).toBe(`10000 ${ADDRESS}`);
    expect(await greeting(net, "169.254.64.2", 6380)).toBe("none");
    expect(await greeting(net, "169.254.64.3", 3306)).toBe(`31000 ${ADDRESS}`);
    expect(await greeting(net, GATEWAY, 53)).toBe("53 127.0.0.1");
    // A container's program can choose the same route by binding its socket to eth0.
    await run(net, `ip address flush dev lo; echo 1 >/proc/sys/net/ipv4/conf/eth0/route_localnet`);
    expect(await greeting(net, "127.0.0.1", 10_000)).toBe("none");
  });

  test("obeys the host's input rules, and works although iptables drops the rest", async () => {
    const rules = `-A INPUT -m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT\n-A INPUT -s ${MEMBER}/32 -j ACCEPT`;
    await run(host, `xargs -L 1 iptables <<<'${rules}'; iptables -P INPUT DROP; iptables -P FORWARD DROP`);
    const [{ net }] = await Promise.all([startContainer(), serve(stranger, 443), serve(host, 31_000)]);
    await startContainer({ ports: [{ address: PRIVATE, port: 15_001, to: 80 }], names: [] }, 2);
    expect(await greeting(member, PRIVATE, 15_000)).toBe(`80 ${MEMBER}`);
    expect(await greeting(net, STRANGER, 443)).toBe(`443 ${PUBLIC}`);
    expect(await greeting(net, "169.254.64.3", 3306)).toBe(`31000 ${ADDRESS}`);
    expect(await greeting(stranger, PUBLIC, 8080)).toBe("none");
    expect(await run(host, "iptables -S | grep -v '^-P\\|musterveth'")).toBe(rules);
    expect(await run(host, "iptables -S | grep -c musterveth")).toBe("4");
    await run(host, `iptables -A INPUT -d ${PUBLIC} -p tcp --dport 8080 -j ACCEPT`);
    expect(await greeting(stranger, PUBLIC, 8080)).toBe(`81 ${STRANGER}`);
  });

  test("names an nftables table that drops its traffic", async () => {
    await run(
      host,
      "nft 'table inet own { chain passing { type filter hook forward priority 0; policy drop; }; }'",
    );
    expect((await startContainer()).line).toContain("the nftables table inet own drops by default");
  });

  test("closes its connections when it is killed", async () => {
    const { child, server } = await startContainer();
    const client = await start([
      "nsenter",
      `--net=${member}`,
      "bash",
      "-c",
      `cat </dev/tcp/${PRIVATE}/15000`,
    ]);
    child.kill("SIGKILL");
    await expect.poll(() => run(host, "nft list tables")).not.toContain("musterveth");
    server?.kill("SIGKILL");
    expect(await once(client.child, "exit")).toEqual([0, null]);
  });

  test("survives `nft flush ruleset`, and leaves nothing behind when it is killed", async () => {
    const { child, server } = await startContainer();
    await run(host, "nft flush ruleset");
    expect(await greeting(member, PRIVATE, 15_000)).toBe(`80 ${MEMBER}`);
    server?.kill("SIGKILL");
    child.kill("SIGKILL");
    const left = () => run(host, "nft list tables; ss -Hltn; ip -o link | grep musterveth || true");
    await expect.poll(left, { timeout: 30_000 }).toBe("");
    expect((await startContainer()).line).toBe(ADDRESS);
  });

  test("refuses a port that another program has, and keeps others off its own", async () => {
    const { child } = await serve(host, 8080);
    expect((await startContainer()).line).toBe(
      "muster: cannot listen at 0.0.0.0:8080: Address already in use",
    );
    child.kill("SIGKILL");
    await once(child, "exit");
    await expect.poll(() => run(host, "ss -Hltn")).toBe("");
    await startContainer();
    await expect(run(host, `${process.execPath} -e '${SERVER}' 15000`)).rejects.toThrow("EADDRINUSE");
  });
});
