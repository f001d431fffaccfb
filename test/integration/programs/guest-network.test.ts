import { execFileSync, spawnSync } from "node:child_process";
import { mkdtempDisposable, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";

import { expect, test } from "vitest";

import { hostNameServers } from "#agent/instances/drivers/guest/host-name-servers.ts";

const hasBridges = spawnSync("unshare", ["--net", "ip", "link", "add", "br0", "type", "bridge"]).status === 0;

/** Creates a tap on a bridge with large frames, in a network of its own. Returns the error, or the bridge's MTU. */
function connectTap(vlan: string): string {
  const script = `
    import { TapDevices } from "#agent/instances/drivers/guest/tap-devices.ts";
    const [taps, nic] = [new TapDevices({ privileged: null }, { host: "h" }), { uuid: "n", mode: "bridged", link: "br0", vlan: "${vlan}" }];
    console.log(await taps.create(nic, { uid: 0 }).then(async () => (await taps.bridgeOf(nic)).mtu, String));`;
  const setup =
    'ip link add br0 up type bridge; ip link add wire mtu 9000 master br0 type veth peer name far; exec "$@"';
  const command = ["--net", "sh", "-ec", setup, "sh", process.execPath, "--input-type=module", "-e", script];
  return execFileSync("unshare", command, {
    encoding: "utf8",
    env: { ...process.env, FORCE_COLOR: "0" },
  }).trim();
}

test.skipIf(!hasBridges)(
  `a NIC keeps its bridge's MTU, and a VLAN needs filtering${hasBridges ? "" : "; not here: that needs root"}`,
  () => {
    expect(connectTap("")).toBe("9000");
    expect(connectTap("7")).toContain("vlan_filtering 1");
  },
);

test("a guest gets the name servers behind the host's stub resolver", async () => {
  await using directory = await mkdtempDisposable(join(tmpdir(), "muster-resolver-"));
  const [stub, upstream] = [join(directory.path, "stub"), join(directory.path, "upstream")];
  await writeFile(stub, "nameserver 127.0.0.53\nnameserver ::1\n# nameserver 192.0.2.1\n");
  await writeFile(upstream, "nameserver 192.0.2.53\r\nnameserver fe80::1%eth0\nnameserver\t2001:db8::53");
  expect(await hostNameServers([stub, upstream])).toEqual(["192.0.2.53", "2001:db8::53"]);
  expect(await hostNameServers([stub, `${upstream}.missing`])).toEqual([]);
});
