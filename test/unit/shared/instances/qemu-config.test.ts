import { describe, expect, test } from "vitest";

import { allocate } from "#shared/instances/host-selection.ts";
import type { ResolvedNic } from "#shared/instances/nics.ts";
import { seedFiles } from "#shared/instances/cloud-init.ts";
import {
  diffDevices,
  newVmHardware,
  withNewHardware,
  type Hypervisor,
} from "#shared/instances/qemu-config.ts";
import { normalizeParameter, parameterError, parametersOf } from "#shared/model/hypervisor-parameters.ts";
import type { Network } from "#shared/registry/records/network.ts";
import {
  makeHostView,
  clusterViewOf,
  makeInstanceSpec,
  withHosts,
} from "#test/support/instances/instance-builders.ts";

const WITH_KVM: Hypervisor = {
  types: ["pc-i440fx-8.0", "pc-i440fx-7.2"],
  whyEmulated: null,
  exitsOnPanic: true,
};
const WITHOUT: Hypervisor = { ...WITH_KVM, whyEmulated: "there is none" };
const disk = (uuid: string, size = 1) => ({ uuid, size });
const nic = (uuid: string, link = "") => ({ uuid, link, mac: "aa:00:00:00:00:01", model: "e1000" });
const build = (rawParams: Record<string, string>, on = WITH_KVM, disks = [disk("a"), disk("b")]) =>
  newVmHardware({ memory: 128, vcpus: 1, disks, cards: [nic("n")] }, parametersOf(rawParams), on);

describe("a new VM", () => {
  test("uses KVM when available, unless kvm_flag disables it", () => {
    const all = [build({}), build({}, WITHOUT), build({ kvm_flag: "disabled" })];
    expect(all.map(({ accelerator }) => accelerator)).toEqual(["kvm", "tcg", "tcg"]);
    expect(() => build({ kvm_flag: "enabled" }, WITHOUT)).toThrow("the VM needs KVM, but there is none");
  });

  test("has padded memory only if it is emulated", () => {
    expect(withNewHardware(build({}, WITHOUT)).isPadded).toBe(true);
    expect(withNewHardware(build({})).isPadded).toBeUndefined();
  });

  test("has a channel for the guest agent", () => {
    expect(withNewHardware(build({})).hasAgentChannel).toBe(true);
  });

  test("has a versioned machine type", () => {
    expect([build({}).type, build({ machine_version: "pc-i440fx-7.2" }).type]).toEqual(WITH_KVM.types);
  });

  test("supports at most 28 disks and NICs", () => {
    const disks = Array.from({ length: 28 }, (_, n) => disk(`d${n}`));
    expect(build({}, WITH_KVM, disks.slice(1)).disks.at(-1)?.slot).toBe(30);
    expect(() => build({}, WITH_KVM, disks)).toThrow("at most 28 disks and NICs");
  });

  test("is placed on a KVM host even if another has more capacity", () => {
    const images = [{ name: "web", kind: "vm" as const }];
    const slow = makeHostView({ systems: [{ name: "web", kind: "vm", emulated: true }] }, { memory: 65_536 });
    const hostFor = (hosts: Parameters<typeof clusterViewOf>[1], hvparams = {}) => {
      const guest = {
        ...makeInstanceSpec(1, { kind: "vm", hvparams }),
        nics: [],
        diskTemplate: "diskless" as const,
      };
      const [found] = allocate(clusterViewOf(withHosts(hosts.length), hosts), [guest], {
        ignorePolicy: true,
      });
      return found?.host === null ? found.reasons.join() : found?.host.peer;
    };
    expect([hostFor([slow, makeHostView({ systems: images })]), hostFor([slow])]).toEqual([
      "peer-2",
      "peer-1",
    ]);
    expect(hostFor([slow], { kvm_flag: "enabled" })).toContain("has no KVM");
  });
});

test("retained devices keep their bus slots, and a NIC with a changed link is replaced", () => {
  const desired = { disks: [disk("c"), disk("b", 5)], cards: [nic("n", "bridged br0")] };
  expect(diffDevices(build({}), desired)).toEqual({
    removed: { disks: [{ ...disk("a"), slot: 4 }], cards: [{ ...nic("n"), slot: 3 }] },
    added: { disks: [{ ...disk("c"), slot: 4 }], cards: [{ ...nic("n", "bridged br0"), slot: 3 }] },
    grown: [{ ...disk("b", 5), slot: 5 }],
  });
});

test.each([
  [{ cpu_typ: "host" }, "Unknown parameter 'cpu_typ'; did you mean cpu_type?"],
  [{ kvm_extra: "-drive file=/etc/shadow" }, "Unknown parameter 'kvm_extra'"],
  [{ constructor: "x" }, "Unknown parameter 'constructor'"],
  [{ cpu_type: "host,+vmx" }, "must be a CPU model"],
  [{ cdrom_image_path: "/etc/shadow" }, "set such paths"],
  [{ kernel_args: "a\nb" }, "one line"],
])("hvparams %j are refused", (given, reason) => {
  expect(parameterError(given)).toContain(reason);
  expect(parametersOf(given), "and count for nothing where they are in the registry").toEqual(parametersOf());
});

test("flags and choices are case-insensitive; names and arguments keep their case", () => {
  const rawParams = { use_localtime: "True", nic_type: " E1000", cpu_type: "EPYC", kernel_args: "A=B" };
  expect(Object.entries(rawParams).map(([name, text]) => normalizeParameter(name, text))).toEqual([
    "true",
    "e1000",
    "EPYC",
    "A=B",
  ]);
});

test("cloud-init gets static addresses for bridged NICs and a single default route", () => {
  const network = { subnet: "192.0.2.0/24", gateway: "192.0.2.1" } as Network;
  const on = (link: string, n: number) =>
    ({ link, network, ip: `192.0.2.${n}`, mac: `m${n}` }) as ResolvedNic;
  const params = { dns: "192.0.2.53, 192.0.2.54", ssh_key: "ssh-ed25519 A a: b\r\n\r\nssh-rsa B\r\n" };
  const files = seedFiles({
    uuid: "u",
    name: "vm",
    installed: 7,
    params,
    resolvedNics: [on("", 5), on("br0", 6), on("br1", 7)],
  });
  expect(JSON.parse(files["meta-data"] ?? "")).toEqual({
    "instance-id": "u-7",
    "local-hostname": "vm",
    "public-keys": ["ssh-ed25519 A a: b", "ssh-rsa B"],
  });
  const nameservers = { addresses: ["192.0.2.53", "192.0.2.54"] };
  expect(JSON.parse(files["network-config"] ?? "").ethernets).toEqual({
    eth0: { match: { macaddress: "m5" }, dhcp4: true },
    eth1: {
      match: { macaddress: "m6" },
      addresses: ["192.0.2.6/24"],
      routes: [{ to: "0.0.0.0/0", via: "192.0.2.1" }],
      nameservers,
    },
    eth2: { match: { macaddress: "m7" }, addresses: ["192.0.2.7/24"], nameservers },
  });
});

test("cloud-init reapplies the network at each boot, with the host's name servers and the bridge's MTU", () => {
  const network = { subnet: "192.0.2.0/24", gateway: null };
  const nics = [{ uuid: "n", mac: "m", link: "br0", ip: "192.0.2.6", network }] as never;
  const host = { nameServers: ["192.0.2.53"], mtus: new Map([["n", 9000]]) };
  const files = seedFiles({ uuid: "u", name: "vm", installed: 7, params: {}, resolvedNics: nics }, host);
  expect(JSON.parse(files["network-config"] ?? "").ethernets.eth0).toMatchObject({
    mtu: 9000,
    nameservers: { addresses: host.nameServers },
  });
  expect(files["vendor-data"]).toBe(
    '#cloud-config\n{"updates":{"network":{"when":["boot-new-instance","boot"]}}}\n',
  );
});
