import { execFile, spawn, type ChildProcess } from "node:child_process";
import { randomBytes } from "node:crypto";
import { once } from "node:events";
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { createInterface } from "node:readline";
import { promisify } from "node:util";

import { tunnelKeysOf } from "#agent/host/network/tunnel-key.ts";
import type { TunnelState } from "#agent/ports/privileged.ts";
import { AWAIT_NETWORK } from "#agent/privileged/container-config.ts";
import { applyNetwork, RECONCILER_SCRIPT } from "#agent/privileged/network/apply.ts";
import { gatewayOf, numberIn } from "#agent/privileged/network/literals.ts";
import type { EndedFlows, NetworkPlan, TunnelPeer } from "#shared/model/network-plan.ts";

const CONTAINER_SCRIPT = new URL("../../../agent/privileged/container-network.sh", import.meta.url).pathname;
/** Replies at each of its ports, over TCP and UDP, with its name, the port and the client's address. */
const SERVER = String.raw`
import socket, sys, threading
def greeting(port, client): return ("%s %d %s\n" % (sys.argv[1], port, client[0].removeprefix("::ffff:"))).encode()
def stream(one, text):
    with one:
        one.sendall(text)
        while data := one.recv(65536): one.sendall(data)
def tcp(server, port):
    while True:
        one, client = server.accept()
        threading.Thread(target=stream, args=(one, greeting(port, client))).start()
def udp(server, port):
    while True:
        _, client = server.recvfrom(99)
        server.sendto(greeting(port, client), client)
for port in map(int, sys.argv[2:]):
    datagrams = socket.socket(type=socket.SOCK_DGRAM)
    datagrams.bind(("", port))
    threading.Thread(target=udp, args=(datagrams, port)).start()
    threading.Thread(target=tcp, args=(socket.create_server(("", port), family=socket.AF_INET6, dualstack_ipv6=True), port)).start()
print("serving", flush=True)`;
const CLIENT = String.raw`
import os, socket, sys
kind, host, port, source_port, uid = sys.argv[1:]
os.setuid(int(uid))
one = socket.socket(socket.AF_INET6 if ":" in host else socket.AF_INET, socket.SOCK_DGRAM if kind == "udp" else socket.SOCK_STREAM)
one.settimeout(0.8)
try:
    if source_port != "0": one.bind(("", int(source_port)))
    one.connect((host, int(port)))
    one.send(b"planted")
    print(one.recv(99).decode().split("\n")[0])
except OSError: print("none")`;

const NO_FLOWS: EndedFlows = { pending: [], all: [] };

/** A network namespace, with a mount namespace for its own /run and /sys. */
export class Machine {
  readonly pid: number;
  readonly #lab: NetworkLab;

  constructor(lab: NetworkLab, pid: number) {
    this.#lab = lab;
    this.pid = pid;
  }

  get enter(): readonly string[] {
    return ["nsenter", `--target=${this.pid}`, "--net", "--mount"];
  }

  async run(script: string): Promise<string> {
    return (await promisify(execFile)("env", [...this.enter, "bash", "-ec", script])).stdout.trim();
  }

  serve(name: string, ...ports: readonly number[]) {
    return this.#lab.start([...this.enter, "python3", "-c", SERVER, name, ...ports.map(String)]);
  }

  /** Returns a server's greeting, or `none`. */
  async call(host: string, port: number, { protocol = "tcp", from = 0, uid = 0 } = {}): Promise<string> {
    const args = [protocol, host, port, from, uid].map(String);
    return (
      await promisify(execFile)("env", [...this.enter, "/usr/bin/python3", "-c", CLIENT, ...args])
    ).stdout.trim();
  }
}

/** Host `n` is at 203.0.113.n, and has the subnet 10.208.(16n).0/22. */
export class LabHost extends Machine {
  readonly address: string;
  readonly subnet: string;
  readonly #lab: NetworkLab;
  readonly #tag: string;
  readonly #keys = tunnelKeysOf(randomBytes(32));
  reconciler: ChildProcess | null = null;

  constructor(lab: NetworkLab, pid: number, n: number, tag = "") {
    super(lab, pid);
    this.#tag = tag;
    this.#lab = lab;
    [this.address, this.subnet] = [`203.0.113.${n}`, `10.208.${16 * n}.0/22`];
  }

  asPeer(changes: Partial<TunnelPeer> = {}): TunnelPeer {
    const { address, subnet } = this;
    return { key: this.#keys.publicKey, address, subnet, port: 9445, isRouted: true, mtu: 1420, ...changes };
  }

  async startReconciler(): Promise<void> {
    this.reconciler = this.#lab.spawn([...this.enter, "bash", RECONCILER_SCRIPT, this.#directory]);
    await once(this.reconciler, "spawn");
  }

  get #directory(): string {
    return join(this.#lab.directory, this.address);
  }

  /** Applies an empty plan with these changes, or removes the network. */
  apply(changes: Partial<NetworkPlan> | null, ended = NO_FLOWS): Promise<TunnelState> {
    const plan: NetworkPlan = {
      address: this.address,
      subnet: this.subnet,
      serviceBlock: "10.208.0.0/20",
      subnets: ["10.208.16.0/22", "10.208.32.0/22"],
      hosts: ["203.0.113.1", "203.0.113.2"],
      tunnel: null,
      privatePorts: [[15_000, 20_099]],
      admitted: [],
      guests: [],
      directPorts: [],
      publicPorts: [],
      fixedPorts: [],
      resolver: null,
      containers: [],
      services: [],
      published: [],
      targets: [],
      applicationPorts: [[15_000, 19_999]],
      programs: [],
      permits: [],
      ...changes,
    };
    const to = changes && { plan, ended, privateKey: this.#keys.privateKey };
    return applyNetwork(to, {
      directory: this.#directory,
      tag: this.#tag,
      start: () => this.startReconciler(),
    });
  }

  /** Runs the script that gives a container its network. The result also has the container's /etc/resolv.conf. */
  async container(address: string, { hosts = "", resolver = "" } = {}): Promise<Machine> {
    const script = `mount -t tmpfs run /run; echo "$MUSTER_HOSTS" >/run/hosts; upstream=''; . "$1"; prepareNetwork
      exec 4< <(exec unshare --net sh -c 'echo 0 2147483647 >/proc/sys/net/ipv4/ping_group_range; echo $$; exec sleep 999')
      connectWhenCreated; read -r pid <&4; echo "{\\"pid\\":$pid}" | sh -c '${AWAIT_NETWORK}'
      echo "$resolver" >/run/resolv.conf; mount --bind /run/resolv.conf /etc/resolv.conf
      exec nsenter --net --target $pid sh -c 'echo; exec sleep 999'`;
    const link = `${address} ${gatewayOf(this.subnet)} muster-${this.#tag}c${numberIn(this.subnet, address)}`;
    const variables = [`MUSTER_NETWORK=${link}`, `MUSTER_HOSTS=${hosts}`, `resolver=${resolver}`];
    const isolated = [
      "unshare",
      "--mount",
      "--pid",
      "--kill-child",
      "--mount-proc",
      "bash",
      "-ec",
      script,
      "bash",
      CONTAINER_SCRIPT,
    ];
    const { child, line } = await this.#lab.start([...variables, ...this.enter, ...isolated]);
    if (line !== "") throw new Error(line);
    const { stdout } = await promisify(execFile)("pgrep", ["--parent", String(child.pid)]);
    return new Machine(this.#lab, Number(stdout));
  }
}

/** Machines on one bridge that leads nowhere else. */
export class NetworkLab implements Disposable {
  readonly directory = mkdtempSync(join(tmpdir(), "muster-network-"));
  readonly #children: ChildProcess[] = [];
  #switch: Promise<Machine> | null = null;

  spawn(command: readonly string[]): ChildProcess {
    const child = spawn("env", command, { stdio: ["ignore", "pipe", "pipe"], detached: true });
    this.#children.push(child);
    return child;
  }

  /** Starts a process, and returns its first line. */
  async start(command: readonly string[]) {
    const child = this.spawn(command);
    const lines = [child.stdout, child.stderr].flatMap((input) =>
      input ? once(createInterface({ input }), "line") : [],
    );
    const [line = ""] = (await Promise.race(lines)) as string[];
    return { child, line };
  }

  /** The machine with the bridge `lan`. */
  get switch(): Promise<Machine> {
    return (this.#switch ??= this.machine("ip link add lan up type bridge"));
  }

  async machine(setup = ":"): Promise<Machine> {
    const script = `mount -t tmpfs run /run; mount -t sysfs sys /sys; ip link set lo up
      echo 0 >/proc/sys/net/ipv4/ip_forward; ${setup}; echo; exec sleep 999`;
    const { child } = await this.start(["unshare", "--net", "--mount", "sh", "-ec", script]);
    return new Machine(this, child.pid ?? 0);
  }

  async host(n: number): Promise<LabHost> {
    const host = new LabHost(this, (await this.machine()).pid, n);
    await (
      await this.switch
    ).run(`ip link add port${n} master lan up type veth peer name eth0 netns ${host.pid}`);
    await host.run(`ip address add ${host.address}/24 dev eth0; ip link set eth0 up`);
    return host;
  }

  [Symbol.dispose](): void {
    for (const { pid = 0 } of this.#children)
      try {
        process.kill(-pid, "SIGKILL");
      } catch {
        // The process group has ended already.
      }
    rmSync(this.directory, { recursive: true, force: true, maxRetries: 3 });
  }
}
