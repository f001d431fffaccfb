import { execFile, spawn, type ChildProcess } from "node:child_process";
import { once } from "node:events";
import { mkdir, mkdtemp, readFile, rm, writeFile } from "node:fs/promises";
import { connect, type Socket } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { promisify } from "node:util";

import { PROXY_NODE } from "#agent/databases/proxy/proxy-build.ts";
import type { ProxyConfig, Route } from "#shared/databases/proxy/control-messages.ts";
import { generateLoad, HOST, openSocket, SET } from "#test/bench/redis-load.ts";
import { Bundle } from "#test/support/fleet/agent-bundle.ts";
import { freePort } from "#test/support/fleet/free-port.ts";

/** Replica acknowledgments needed for a quorum, given a primary with two replicas. */
export const REPLICAS = 1;
const MAKE_CERTIFICATE =
  "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=host -keyout host.pem.key -out host.pem";

/** A Redis primary with two replicas and another, quiet Redis, behind HAProxy and the release bundle's proxy. */
export class ProxyFixture implements AsyncDisposable {
  readonly ports = { direct: 0, haproxy: 0, haproxyTls: 0, plain: 0, safe: 0, tls: 0 };
  readonly quietPorts = { direct: 0, haproxy: 0, plain: 0 };
  readonly #stack = new AsyncDisposableStack();
  haproxy = null as unknown as ChildProcess;
  proxy = null as unknown as ChildProcess;

  static async open(): Promise<ProxyFixture> {
    const fixture = new ProxyFixture();
    try {
      await fixture.#open();
      return fixture;
    } catch (error) {
      await fixture[Symbol.asyncDispose]();
      throw error;
    }
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.#stack.disposeAsync();
  }

  async #open(): Promise<void> {
    const root = await mkdtemp(join(tmpdir(), "muster-bench-forwarding-"));
    this.#stack.defer(() => rm(root, { recursive: true }));
    const { ports, quietPorts } = this;
    for (const some of [ports, quietPorts])
      for (const name of Object.keys(some)) Object.assign(some, { [name]: await freePort() });
    const primaries = [ports.direct, quietPorts.direct];
    const replicates = ["--replicaof", HOST, String(ports.direct)];
    for (const port of [...primaries, await freePort(), await freePort()]) {
      const own = ["--port", String(port), "--bind", HOST, "--save", "", "--repl-diskless-sync-delay", "0"];
      const directory = join(root, String(port));
      await mkdir(directory);
      this.#run("redis-server", [...own, ...(primaries.includes(port) ? [] : replicates)], directory);
    }
    await promisify(execFile)("openssl", MAKE_CERTIFICATE.split(" "), { cwd: root });
    const identity = {
      certificate: await readFile(join(root, "host.pem"), "utf8"),
      key: await readFile(join(root, "host.pem.key"), "utf8"),
    };
    const config = join(root, "haproxy.cfg");
    const sections = [
      "defaults\n  mode tcp\n  timeout connect 5s\n  timeout client 1h\n  timeout server 1h\n",
      `listen redis\n  bind ${HOST}:${ports.haproxy}\n  bind ${HOST}:${ports.haproxyTls} ssl crt host.pem\n`,
      `  server primary ${HOST}:${ports.direct}\n`,
      `listen quiet\n  bind ${HOST}:${quietPorts.haproxy}\n  server primary ${HOST}:${quietPorts.direct}\n`,
    ];
    await writeFile(config, sections.join(""));
    this.haproxy = this.#run("haproxy", ["-db", "-f", config], root);
    const bundle = this.#stack.use(await Bundle.make());
    const [node, ...flags] = PROXY_NODE;
    this.proxy = this.#run(node, [...flags, join(bundle.dir, "forwarder-child.js")], root);
    const control = await this.#control(join(root, "control.sock"));
    this.#stack.defer(() => void control.destroy());
    const route = { target: { host: HOST, port: ports.direct }, term: 1 };
    const routes: readonly Route[] = [
      { ...route, replicaset: "plain", port: ports.plain, safe: null },
      { ...route, replicaset: "safe", port: ports.safe, safe: { replicas: REPLICAS, login: null } },
      { ...route, replicaset: "tls", port: ports.tls, safe: null, tls: "required" },
      {
        replicaset: "quiet",
        port: quietPorts.plain,
        target: { host: HOST, port: quietPorts.direct },
        term: 1,
        safe: null,
      },
    ];
    control.write(
      `${JSON.stringify({ listen: [HOST], routes, identity, key: null, hasQuorum: true } satisfies ProxyConfig)}\n`,
    );
    // A write in `safe` mode verifies the proxy, the primary and replication together.
    const { length } = await generateLoad(await this.#listening(ports.safe), SET, { clients: 1, seconds: 1 });
    if (length === 0) throw new Error("nothing goes through the forwarder");
  }

  async #listening(port: number): Promise<number> {
    for (;;) {
      try {
        (await openSocket(port)).destroy();
        return port;
      } catch {
        await new Promise((resolve) => setTimeout(resolve, 50));
      }
    }
  }

  async #control(path: string): Promise<Socket> {
    for (;;) {
      const socket = connect(path);
      try {
        await once(socket, "connect");
        return socket.resume();
      } catch {
        await new Promise((resolve) => setTimeout(resolve, 50));
      }
    }
  }

  #run(program: string, args: readonly string[], cwd: string): ChildProcess {
    const child = spawn(program, args, { cwd, stdio: "ignore" });
    this.#stack.defer(async () => {
      const ended = once(child, "exit");
      if (child.kill("SIGKILL")) await ended;
    });
    return child;
  }
}
