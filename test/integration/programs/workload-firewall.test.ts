import { spawnSync } from "node:child_process";

import { describe, expect, test } from "vitest";

import type { FirewallRules } from "#agent/ports/privileged.ts";
import { firewallRuleset } from "#agent/privileged/firewall.ts";
import { FIREWALL_SCRIPT } from "#agent/privileged/systemd-units.ts";

// The root helper's rules and script with the real nft, in namespaces that end with each test.

const UNSHARE = ["--net", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc"];
const canRun = spawnSync("unshare", [...UNSHARE, "nft", "add table inet probe"]).status === 0;

/**
 * The host is 192.0.2.1 and 2001:db8::1, and its peer has the addresses that end in 2, 3 and 130. `reach SOURCE PORT`
 * prints whether a packet reaches the port, which then refuses the connection.
 */
const SETUP = `
  mount -t tmpfs run /run
  ip link set lo up
  ip netns add peer
  ip link add "$NIC" type veth peer name eth0 netns peer
  ip address add 192.0.2.1/24 dev "$NIC"; ip address add 2001:db8::1/64 dev "$NIC" nodad
  for n in 2 3 130; do
    ip -n peer address add 192.0.2.$n/24 dev eth0; ip -n peer address add 2001:db8::$n/64 dev eth0 nodad
  done
  ip link set "$NIC" up; ip -n peer link set eth0 up
  firewall() { bash "$SCRIPT" "$@"; }
  attempt() {
    "$NODE" -e 'const [localAddress, port] = process.argv.slice(1);
      const host = localAddress.includes(":") ? "2001:db8::1" : "192.0.2.1";
      require("net").connect({ host, port, localAddress, timeout: 2500 })
        .on("error", ({ code }) => console.log(code === "ECONNREFUSED" ? "open" : code))
        .on("timeout", () => { console.log("dropped"); process.exit(); })' "$@"
  }
  export -f attempt
  reach() { ip netns exec peer bash -c 'attempt "$@"' - "$@"; }
  wait_for() { until eval "$1" &>/dev/null; do [ $SECONDS -lt 40 ] || { echo "never: $1"; exit 1; }; sleep 0.05; done; }`;

const RULES: FirewallRules = {
  sources: ["192.0.2.2", "192.0.2.129/25", "192.0.2.200", "2001:db8::2"],
  ports: [
    [15_000, 15_009],
    [15_011, 20_100],
  ],
};

function run(script: string, { rules = RULES, nic = "eth0" } = {}): string[] {
  const env = { ...process.env, NIC: nic, NODE: process.execPath, SCRIPT: FIREWALL_SCRIPT };
  const other = firewallRuleset({ sources: ["192.0.2.3"], ports: [[15_000, 15_000]] });
  const { status, stdout, stderr } = spawnSync(
    "unshare",
    [...UNSHARE, "bash", "-euc", `${SETUP}\nfirewall load\n${script}`],
    { env: { ...env, OTHER: other }, input: firewallRuleset(rules), encoding: "utf8" },
  );
  expect(status, `${stdout}${stderr}`).toBe(0);
  return stdout.trim().split("\n");
}

describe.skipIf(!canRun)("the table that guards workloads' ports", () => {
  test("admits only its sources and the host itself, and leaves other ports open", () => {
    const cases = {
      "reach 192.0.2.2 15000": "open",
      "reach 192.0.2.130 20100": "open",
      "reach 2001:db8::2 15000": "open",
      "attempt 192.0.2.1 15000": "open",
      "reach 192.0.2.3 15010": "open",
      "reach 192.0.2.3 22222": "open",
      "reach 192.0.2.3 15000": "dropped",
      "reach 2001:db8::3 20100": "dropped",
    };
    expect(run(Object.keys(cases).join("\n"))).toEqual(Object.values(cases));
  });

  test("admits the host's containers, even without any source", () => {
    const rules = { ...RULES, sources: [] };
    expect(run("reach 192.0.2.3 15000", { rules, nic: "musterveth7" })).toEqual(["open"]);
  });

  test("is replaced as a whole, and removed without touching other tables", () => {
    const script = `nft add table inet theirs
      firewall load <<<"$OTHER"; reach 192.0.2.3 15000; reach 192.0.2.2 15000
      firewall remove; firewall remove; nft list tables; ls /run/muster-firewall`;
    expect(run(script)).toEqual(["open", "dropped", "table inet theirs"]);
  });

  test("returns with its latest rules after each flush, also with 1,024 members", () => {
    const sources = Array.from({ length: 1024 }, (_, n) => [
      `10.${n >> 6}.${n & 63}.1`,
      `fd00::${n}:1`,
    ]).flat();
    const script = `firewall keep & keeper=$!
      restored() { nft flush ruleset; wait_for 'nft list table inet muster_ports | grep -F '$1; }
      restored 10.15.63.1; restored fd00::1023:1
      firewall load <<<"$OTHER"; restored 192.0.2.3; restored 192.0.2.3
      kill -0 $keeper; reach 192.0.2.2 15000`;
    expect(run(script, { rules: { ...RULES, sources } })).toEqual(["dropped"]);
  });
});
