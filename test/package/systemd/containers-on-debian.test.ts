import { mkdtempDisposable } from "node:fs/promises";
import { tmpdir } from "node:os";
import { basename, join } from "node:path";

import { afterAll, beforeAll, describe, expect, test, vi } from "vitest";

import { makeRootArchive } from "#test/support/instances/container-image.ts";
import { printed } from "#test/support/manual/doc-commands.ts";

import { DebianVm, debianVmSkipReason, GATEWAY_ADDRESS, VM_ADDRESS } from "./debian-vm.ts";
import { ROOT, uncompressedPackage } from "./package-setup.ts";

// Runs a container with a port in VMs with Debian's own kernel, AppArmor, ufw and Docker. The hosts of the other package
// tests share this machine's kernel, and so its modules and its security module.

const deb = uncompressedPackage();
const SKIP_REASON = deb === "" ? "the package is not built" : debianVmSkipReason();
if (SKIP_REASON !== null) process.stderr.write(`tests in Debian VMs are skipped: ${SKIP_REASON}\n`);

/** Emulation is many times slower than a real machine, and each poll takes its share of the VM's one CPU. */
const EMULATED = { timeout: 900_000, interval: 10_000 };
const [PORT, DOCKER_PORT] = [8080, 8081];
const MANIFEST = `
images:
  box: { kind: container, file: root.tar.gz, command: [httpd, -f, -p, "80", -h, /www] }
instances:
  web:
    image: box
    params: { port: "${PORT}" }
    container_port: 80
    volumes: { /data: 1G }
    files: { /www/index.html: { text: muster } }`;
/** Resolves every name to the gateway, and responds to each HTTP request with the client's address. */
const GATEWAY_SERVERS = String.raw`
import http.server, socket, threading
class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(200)
        self.end_headers()
        self.wfile.write(self.client_address[0].encode())
threading.Thread(target=http.server.HTTPServer(("${GATEWAY_ADDRESS}", 80), Handler).serve_forever).start()
server = socket.socket(type=socket.SOCK_DGRAM)
server.bind(("${GATEWAY_ADDRESS}", 53))
while True:
    query, client = server.recvfrom(512)
    question = query[12:query.index(0, 12) + 5]
    is_a = question[-4:-2] == bytes([0, 1])
    answer = bytes.fromhex("c00c 0001 0001 00000001 0004") + socket.inet_aton("${GATEWAY_ADDRESS}")
    server.sendto(query[:2] + bytes([129, 128, 0, 1, 0, is_a, 0, 0, 0, 0]) + question + answer * is_a, client)`;
const FETCH = "wget -qO- http://gateway.test/";

/**
 * Returns the lines of `iptables-save` by table and chain, without counters and muster's own rules. Built-in chains are
 * sorted, because ufw and Docker add their jumps there in the order in which they start.
 */
function foreignRules(saved: string): Record<string, string[]> {
  const chains: Record<string, string[]> = {};
  let table = "";
  for (const line of saved.split("\n")) {
    if (line.startsWith("*")) table = line.slice(1);
    const [, chain] = /^(?::|-A )(\S+)/.exec(line) ?? [];
    if (chain === undefined || line.includes("muster-+")) continue;
    const rules = (chains[`${table} ${chain}`] ??= []);
    rules.push(line.replace(/ \[\d+:\d+\]$/, ""));
    if (/^(INPUT|OUTPUT|FORWARD|PREROUTING|POSTROUTING)$/.test(chain)) rules.sort();
  }
  return chains;
}

describe.skipIf(SKIP_REASON !== null).each([
  { release: "bookworm", kernel: /^6\.1\./, loadsLoop: true },
  { release: "trixie", kernel: /^6\.12\./, loadsLoop: false },
])("a container with a port on Debian $release", { timeout: 1_800_000 }, ({ release, kernel, loadsLoop }) => {
  let vm: DebianVm;
  /** The rules of ufw and Docker before muster was installed. */
  let rules: Record<string, string[]>;
  /** The kernel's modules before muster was installed. */
  let modules: string[];
  const get = (port: number) =>
    vm.runOnGateway(`curl -sSf --noproxy '*' --connect-timeout 5 -m 60 ${VM_ADDRESS}:${port}`);
  const inside = (command: string) => vm.run(`muster instances exec web -- ${command}`);

  async function expectMusterContainer(): Promise<void> {
    expect(await vi.waitFor(() => get(PORT), EMULATED)).toBe("muster");
    expect(await vi.waitFor(() => inside(FETCH), EMULATED)).toBe(VM_ADDRESS);
    await vm.run(`ufw delete allow ${PORT}/tcp`);
    try {
      await expect(get(PORT)).rejects.toThrow("curl: (28)");
    } finally {
      await vm.run(`ufw allow ${PORT}/tcp`);
    }
    expect(await get(PORT)).toBe("muster");
  }

  async function expectDockerContainer(): Promise<void> {
    expect(await vi.waitFor(() => get(DOCKER_PORT), EMULATED)).toBe("docker");
    expect(await vm.run(`docker exec web ${FETCH}`)).toBe(VM_ADDRESS);
  }

  async function expectBothContainers(): Promise<void> {
    await expectMusterContainer();
    await expectDockerContainer();
    const saved = await vm.run("iptables-save");
    expect(foreignRules(saved)).toEqual(rules);
    expect(saved.match(/^.*muster-\+.*$/gm)).toHaveLength(4);
  }

  beforeAll(async () => {
    await using directory = await mkdtempDisposable(join(tmpdir(), "muster-root-"));
    vm = await DebianVm.boot(release);
    await vm.runOnGateway(`python3 -c '${GATEWAY_SERVERS}' &>/dev/null &`);
    for (const file of [deb, makeRootArchive(directory.path)]) await vm.put(file, "/srv");
    await vm.run(`ufw allow 22/tcp; ufw allow ${PORT}/tcp; ufw --force enable
      docker import /srv/root.tar.gz box
      docker run --detach --name web --restart always --stop-signal KILL --publish ${DOCKER_PORT}:80 box \\
        sh -c 'echo docker >/index.html; exec httpd -f -h /'`);
    await expectDockerContainer();
    rules = foreignRules(await vm.run("iptables-save"));
    modules = (await vm.run("ls /sys/module")).split("\n");
    await vm.run(`cd /srv; mkdir -p /etc/muster; touch /etc/muster/allow-{containers,images}
      mkdir /etc/systemd/system/muster.service.d # An emulated agent may need more than a minute to start.
      printf '[Service]\\nTimeoutStartSec=600\\n' >/etc/systemd/system/muster.service.d/emulated.conf
      dpkg --install ${basename(deb)}; muster up --hosts 1; echo '${MANIFEST}' >web.yaml`);
    // The host accepts containers once its test container has run.
    await vi.waitFor(() => vm.run("test -e /var/lib/muster/container-runtime"), EMULATED);
    await vm.run("muster apply -f /srv/web.yaml");
  }, 3_600_000);
  afterAll(() => vm?.[Symbol.asyncDispose]());

  test("the VM has Debian's kernel, AppArmor enforces, and ufw denies by default", async () => {
    expect(await vm.run("uname -r")).toMatch(kernel);
    expect(modules.includes("loop")).toBe(loadsLoop);
    expect(await vm.run("cat /sys/module/apparmor/parameters/mode")).toBe("enforce");
    expect(await vm.run("cat /sys/kernel/security/apparmor/profiles")).toContain("docker-default (enforce)");
    expect(await vm.run("ufw status verbose")).toContain("deny (incoming), allow (outgoing), deny (routed)");
  });

  test("obeys ufw, and leaves Docker's container and all foreign rules alone", expectBothContainers);

  test.each(["ufw reload", "systemctl restart docker"])("keeps its network through `%s`", async (command) => {
    await vm.run(command);
    await expectBothContainers();
  });

  test("starts after a boot, and keeps its volume", async () => {
    await vi.waitFor(() => inside("sh -c 'echo kept >/data/row'"), EMULATED);
    await vm.reboot();
    await expectBothContainers();
    expect(await inside("cat /data/row")).toBe("kept");
  });

  test("starts after a boot without Docker, and keeps its network when Docker starts", async () => {
    await vm.run("systemctl disable docker.service docker.socket containerd.service");
    try {
      await vm.reboot();
      await expectMusterContainer();
      expect(await vm.run("iptables-save")).not.toContain("DOCKER");
    } finally {
      await vm.run("systemctl enable --now containerd.service docker.socket docker.service");
    }
    await expectBothContainers();
  });

  test("reaches a second host through the kernel's WireGuard, also after a boot and with its clock set back", async () => {
    await using directory = await mkdtempDisposable(join(tmpdir(), "muster-gateway-"));
    // The agent needs the /proc of its PID namespace, and refuses the tests' variables.
    const muster = `unshare --mount-proc env -i PATH="$PATH" ${process.execPath} ${join(ROOT, "agent/muster.js")}`;
    const socket = `unix:${directory.path}/api.sock`;
    await vm.run(printed("NETWORKS", "ufw allow"));
    const [token] = /muster1\.\S+/.exec(await vm.run("muster token create")) ?? [];
    await vm.runOnGateway(`${muster} agent --data-dir ${directory.path}/data --name gateway \\
      --api-listen https://${GATEWAY_ADDRESS}:9443 --api-listen ${socket} &>/dev/null &`);
    await vi.waitFor(() => vm.runOnGateway(`${muster} join ${token} --url ${socket}`), EMULATED);
    await vm.run(`cd /srv; printf '\\n    publish: ["2222:80"]\\n' >>web.yaml; muster apply -f web.yaml`);
    const request = `curl -sSf --noproxy '*' -m 10 ${GATEWAY_ADDRESS}:2222`;
    const expectTunnel = async (): Promise<void> => {
      expect(await vi.waitFor(() => vm.runOnGateway(request), EMULATED)).toBe("muster");
      await vi.waitFor(
        () => vm.run("(muster doctor || true) | grep 'WireGuard (kernel) works to gateway'"),
        EMULATED,
      );
    };
    await expectTunnel();
    expect(await inside(`ping -c 1 ${GATEWAY_ADDRESS}`)).toContain("1 packets received");
    await vm.reboot();
    await expectTunnel();
    // The gateway now refuses the handshakes that the VM starts, as replays.
    await vm.run("systemctl stop muster; date --set='-1 hour'; ip link delete muster-wg");
    expect(await vi.waitFor(() => vm.runOnGateway(request), EMULATED)).toBe("muster");
  });
});
