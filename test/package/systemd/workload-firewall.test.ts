import { mkdtempDisposable } from "node:fs/promises";
import { tmpdir } from "node:os";
import { basename, join } from "node:path";

import { afterAll, beforeAll, describe, expect, test } from "vitest";

import { makeRootArchive } from "#test/support/instances/container-image.ts";

import { printed } from "#test/support/manual/doc-commands.ts";

import { SystemdHosts } from "./hosts.ts";
import { ADD_LOOP_DEVICES } from "./loop-devices.ts";
import { uncompressedPackage } from "./package-setup.ts";
import { untilAlive } from "./wait-for-members.ts";

// The setting `workload_ports_from` under the package. h1 runs the workloads, and h2 is a stranger until it joins. Both
// are also on a public network. The tests are the steps of one story.

const deb = uncompressedPackage();
const PUBLIC = "198.51.100.1";
const MANIFEST = `images:
  web: { file: web.sh, command: [sh, /run/image/web.sh] }
databases:
  cache: { replicas: 1, memory: 64M }
instances:
  chosen: { image: web }
  fixed: { image: web, params: { port: "15123" } }`;
const FUNCTIONS = `
  wait_for() { until eval "$1" &>/dev/null; do [ $SECONDS -lt 100 ] || { echo "never: $1"; muster status; exit 1; }; sleep 0.2; done; }
  has_table() { nft list table inet muster_ports; }`;

describe.skipIf(deb === "")("workload_ports_from on packaged hosts", { shuffle: false }, () => {
  let hosts: SystemdHosts;
  let chosen: number;
  const run = (script: string, host = "h1") => hosts.run(host, `cd /srv; ${FUNCTIONS}\n${script}`);
  /** Returns the ports of the workloads to which h2 can connect. */
  async function openPorts(address = "10.88.0.1"): Promise<number[]> {
    const script = `for port in 15123 ${chosen} 20000 10000; do
      timeout 2 bash -c ": </dev/tcp/${address}/$port" 2>/dev/null && echo $port || true; done`;
    return (await run(script, "h2")).split("\n").filter(Boolean).map(Number);
  }

  beforeAll(async () => {
    hosts = await SystemdHosts.boot(2);
    for (const n of [1, 2]) {
      await hosts.put(`h${n}`, deb, "/srv");
      await run(
        `ip address add 198.51.100.${n}/24 dev host0
         mkdir -p /etc/muster; touch /etc/muster/allow-{images,containers}; apt-get install -y ./${basename(deb)}`,
        `h${n}`,
      );
    }
    const output = await run(
      `muster up --hosts 1 --address 10.88.0.1 >/dev/null
       echo 'exec python3 -m http.server $PORT' >web.sh
       cat >stack.yaml <<'END'\n${MANIFEST}\nEND
       muster apply -f stack.yaml >/dev/null
       wait_for '[ $(ss -Hltnp | grep -c python3) = 2 ]'
       ss -Hltnp | grep python3 | grep -v :15123 | grep -oP ':\\K\\d{5}'`,
    );
    chosen = Number(output);
  }, 600_000);
  afterAll(() => hosts?.[Symbol.asyncDispose]());

  test("is off by default, and status advises it", async () => {
    expect(await openPorts(PUBLIC)).toEqual([15_123, chosen]);
    await run("wait_for '(muster status || true) | grep workload_ports_from=members'; ! has_table");
  });

  test("closes the ports that muster chose, except to listed networks", async () => {
    const setting = printed("NETWORKS", "muster config set").replace("10.8.0.0", "198.51.100.0").trim();
    await run(`${setting} --yes; wait_for has_table`);
    expect([await openPorts(), await openPorts(PUBLIC)]).toEqual([[15_123], [15_123, chosen]]);
    await run(`muster config set workload_ports_from=members --yes
      wait_for '! has_table | grep 198.51.100.0'; wait_for '! (muster status || true) | grep workload_ports_from'`);
    expect(await openPorts(PUBLIC)).toEqual([15_123]);
  });

  test("outlasts the agent, a flush, ufw and a reboot", async () => {
    await run(`systemctl stop muster; nft flush ruleset; wait_for has_table
      ufw default allow incoming; ufw --force enable; systemctl start muster`);
    expect(await openPorts()).toEqual([15_123]);
    await run("ufw --force disable");
    await hosts.reboot("h1");
    await run(`for port in 15123 ${chosen} 20000; do wait_for "ss -Hltn | grep :$port"; done
      since() { systemctl show --value --property=ActiveEnterTimestampMonotonic "$@" | grep . | sort -n | head -n 1; }
      [ $(since muster-firewall) -lt $(since 'muster-database-*' 'muster-instance-????????-*') ]`);
    expect(await openPorts()).toEqual([15_123]);
  });

  test("admits a host that joins, which says if it lacks nft, and keeps no rules when it leaves", async () => {
    const [token] = /muster1\.\S+/.exec(await run("muster token create")) ?? [];
    await run(`mv /usr/sbin/nft /srv; muster join ${token}`, "h2");
    await untilAlive(hosts, 2);
    expect(await openPorts()).toEqual([15_123, chosen, 20_000, 10_000]);
    await run("wait_for '(muster status || true) | grep \"h2 cannot apply.*nft is not installed\"'");
    await run("mv nft /usr/sbin; wait_for 'has_table | grep 10.88.0.1'", "h2");
    await run("muster leave --yes; wait_for '! has_table'", "h2");
    await run("wait_for '! has_table | grep 10.88.0.2'");
    expect(await openPorts()).toEqual([15_123]);
  });

  test("a database's private port follows the cluster address, and is published by naming it", async () => {
    const listens = (...addresses: readonly string[]) =>
      `wait_for '[ "$(ss -Hltn sport = 10000 | awk "{ print \\$4 }" | sort | xargs)" = "${addresses.map((one) => `${one}:10000`).join(" ")}" ]'`;
    await run(`${listens("10.88.0.1", "127.0.0.1", "[::1]")}
      muster export >export.yaml; muster apply -f export.yaml | grep -i 'nothing to change'
      muster databases create other --replicas 1 --memory 64M | grep 'other --port 10001.*publishes'
      muster databases change other --port 10001; wait_for 'ss -Hltn | grep 0.0.0.0:10001'
      wait_for '! has_table | grep 10001'
      muster config set database.port_listen=0.0.0.0; ${listens("0.0.0.0")}
      muster config unset database.port_listen --yes
      ip address add 10.88.0.11/24 dev host0; wait_for 'muster address h1 10.88.0.11'
      ${listens("10.88.0.11", "127.0.0.1", "[::1]")}
      muster address h1 10.88.0.1; wait_for 'ss -Hltn | grep 10.88.0.1:20000'`);
  });

  test("guards a container's port, and admits the container to its host's ports", async () => {
    await using directory = await mkdtempDisposable(join(tmpdir(), "muster-root-"));
    await hosts.put("h1", makeRootArchive(directory.path), "/srv");
    const serve = `until nc -w 2 10.88.0.1 ${chosen} </dev/null; do sleep 1; done; httpd -f -p 80 -h /etc`;
    const images = { box: { kind: "container", file: "root.tar.gz", command: ["sh", "-c", serve] } };
    const manifest = { images, instances: { box: { image: "box", container_port: 80 } } };
    const url = await run(`cat >box.json <<'END'\n${JSON.stringify(manifest)}\nEND
      ${ADD_LOOP_DEVICES}
      systemctl restart muster; wait_for 'muster apply -f box.json'
      url() { echo "http://$(ss -Hltnp | awk '/"nft"/ { print $4 }')/note"; }
      wait_for 'curl -f -m 2 $(url)'; url`);
    const request = `curl -fsS -m 3 ${url.trim()}`;
    await expect(run(request, "h2")).rejects.toThrow(/timed out|Timeout/);
    await run("muster config set workload_ports_from=members,10.88.0.2");
    await run(`wait_for '${request}'`, "h2");
    expect(await run("systemctl show --value --property=NRestarts muster-firewall")).toBe("0\n");
  });

  test("ends when it is unset, and with the package", async () => {
    await run("muster config unset workload_ports_from; wait_for '! has_table'");
    expect(await openPorts()).toEqual([15_123, chosen, 20_000, 10_000]);
    await run(`muster config set workload_ports_from=members --yes
      wait_for 'systemctl is-active muster-firewall'; apt-get remove -y muster
      if has_table || systemctl is-active muster-firewall; then exit 1; fi`);
  });
});
