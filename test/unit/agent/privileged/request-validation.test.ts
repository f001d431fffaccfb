import { expect, test } from "vitest";

import { parseHelperRequest } from "#agent/privileged/request-validation.ts";
import {
  fenceArguments,
  quotaArguments,
  unitCommandOf,
  startArguments,
  toolArguments,
  variablesText,
} from "#agent/privileged/systemd-units.ts";
import { userOf } from "#agent/privileged/unit-users.ts";
import type { StartUnitRequest } from "#agent/ports/privileged.ts";

const START: StartUnitRequest = {
  do: "start",
  unit: "database-cache",
  command: ["redis-server", "/srv/a b.conf", "--port", "6379"],
  workDir: "/srv/cache",
  folders: [{ path: "/srv/cache" }, { path: "/var/lib/muster/engines/cache", names: ["redis.conf"] }],
  variables: { HOME: "/srv/cache" },
};

const stage = "/run/stage";

test("accepts a valid request unchanged", () => {
  expect(parseHelperRequest(JSON.stringify(START))).toEqual(START);
});

test.each([
  ["an unknown action", { do: "run" }],
  ["a path in place of a pid", { do: "maps", pids: ["../etc"] }],
  ["more pids than the limit", { do: "maps", pids: Array.from({ length: 1025 }, () => 2) }],
  ["a foreign unit", { unit: "../ssh" }],
  ["an option in place of a unit", { unit: "--property=User=root" }],
  ["the name of an installation's unit", { unit: "install-0123456789abcdef" }],
  ["a signal to the unit that fences instances", { do: "signal", unit: "fence-instances" }],
  ["a workload in the watchdog's unit", { unit: "watchdog" }],
  ["a database as a service of the agent's", { do: "service", to: null }],
  ["a service without a command", { do: "service", unit: "proxy", to: { command: [], workDir: "/srv" } }],
  [
    "a newline in a service's directory",
    { do: "service", unit: "proxy", to: { command: ["node"], workDir: "/srv\nUser=root" } },
  ],
  ["a start-up file for bash", { variables: { BASH_ENV: "/srv/cache/mine" } }],
  ["no command", { command: [] }],
  ["a command that is a shell line", { command: "redis-server; id" }],
  ["path traversal", { folders: [{ path: "/srv/../etc" }], workDir: "/srv/../etc" }],
  ["a relative path", { folders: [{ path: "srv" }], workDir: "srv" }],
  ["a space in a path", { folders: [{ path: "/srv /etc" }], workDir: "/srv /etc" }],
  ["bind-mount syntax in a path", { folders: [{ path: "/srv:/etc" }], workDir: "/srv:/etc" }],
  ["a newline in a path", { folders: [{ path: "/srv\nUser=root" }], workDir: "/srv\nUser=root" }],
  ["a non-writable work directory", { workDir: "/etc" }],
  ["a bad variable name", { variables: { "A=B": "c" } }],
  ["a library to preload", { variables: { LD_PRELOAD: "/srv/cache/a.so" } }],
  ["a non-string variable", { variables: { HOME: 1 } }],
  ["invalid limits", { limits: { memory: "1\nUser=root", vcpus: 1 } }],
  ["an invalid disk quota", { room: "1 0 0 /" }],
  ["an invalid journal cursor", { do: "tell", after: "s=1 --merge" }],
  ["a disallowed signal", { do: "signal", signal: "SIGSTOP" }],
])("rejects a request with %s", (_what, change) => {
  expect(() => parseHelperRequest(JSON.stringify({ ...START, ...change }))).toThrow(
    "invalid root helper request",
  );
});

test.each([
  ["path traversal", { folder: "/srv/../tmp" }],
  ["a variable for a disk", { disks: [{ path: "$OSP_A", size: 1 }] }],
  ["a null disk", { disks: [null] }],
])("rejects an install request with %s", (_what, change) => {
  const order = { do: "install", folder: "/srv/os", disks: [{ path: "/srv/a disk", size: 1 }] };
  expect(parseHelperRequest(JSON.stringify(order))).toEqual(order);
  expect(() => parseHelperRequest(JSON.stringify({ ...order, ...change }))).toThrow(
    "invalid root helper request",
  );
});

test.each(["/srv/cache/data", "/var/lib/muster/engines/cache"])(
  "the working directory may be %s",
  (workDir) => {
    expect(parseHelperRequest(JSON.stringify({ ...START, workDir }))).toMatchObject({ workDir });
  },
);

test.each(["/srv/cache2", "/srv/cach", "/srv", "/mnt/srv/cache", "/srv/cache/../other"])(
  "the working directory %s is outside /srv/cache",
  (workDir) => {
    expect(() => parseHelperRequest(JSON.stringify({ ...START, workDir }))).toThrow(
      "the working directory must be in one of",
    );
  },
);

test("sets the unit's user and bind-mounts directories from the staging directory", () => {
  expect(startArguments(START, { stage })).toEqual(
    expect.arrayContaining([
      `--property=User=${userOf("database-cache")}`,
      "--property=CapabilityBoundingSet=",
      '--property=BindPaths=/run/stage/0:"/srv/cache"',
      "--property=EnvironmentFile=/run/stage/variables",
    ]),
  );
});

test("escapes dollar signs in the arguments of every unit", () => {
  const word = "$A ${B} $$";
  for (const args of [
    startArguments({ ...START, command: ["echo", word] }, { stage }),
    toolArguments(["find", word]),
    fenceArguments(word),
  ])
    expect(args.at(-1)).toBe("$$A $${B} $$$$");
});

test("a sandbox accepts any directory name and keeps it out of the unit properties", () => {
  const path = '/srv/a:"b" 100%';
  const order = { ...START, unit: "sandbox-1", command: ["true"], workDir: path, folders: [{ path }] };
  expect(parseHelperRequest(JSON.stringify(order))).toEqual(order);
  expect(startArguments(order, { stage, closed: ["/srv"] }).join(" ")).not.toContain("/srv");
});

test("passes environment variables in a file, not in world-readable arguments", () => {
  const order = { ...START, variables: { SECRET: 'a "b" \\ $c `d`\ne' } };
  expect(startArguments(order, { stage }).join(" ")).not.toContain("d`");
  expect(variablesText(order.variables)).toBe('SECRET="a \\"b\\" \\\\ \\$c \\`d\\`\ne"\n');
});

test("assigns each unit a unique UID", () => {
  const users = Array.from({ length: 1000 }, (_, i) => userOf(`database-${i}`));
  expect(new Set(users).size).toBe(1000);
  for (const user of users) expect(user >= 0x70_00_00_00 && user <= 0x7f_ff_ff_ff).toBe(true);
});

const LIST = "--reportformat json --units b --nosuffix -o vg_name,vg_size";

test.each([
  `vgs ${LIST}`,
  "pvchange --allocatable n -- /dev/mapper/a-1",
  "vgreduce --removemissing -- xenvg",
])("allows the LVM command %s", (line) => {
  const order = { do: "lvm", command: line.split(" ") } as const;
  expect(parseHelperRequest(JSON.stringify(order))).toEqual(order);
  expect(toolArguments(order.command).join(" ")).toMatch(new RegExp(`-- ${line}$`));
});

test.each([
  "vgremove --force -- xenvg",
  `vgs ${LIST} --config devices/dir=/srv`,
  "pvchange --allocatable n -- @all",
  "pvchange --allocatable n -- /var/lib/muster/link",
  "pvchange --allocatable n -- /dev/../srv/disk",
  "pvchange --allocatable n -- /dev/sda /dev/sdb",
  "vgreduce --removemissing -- --force",
  "vgreduce --removemissing --force -- xenvg",
  "sh -c id",
])("rejects the LVM command %s", (line) => {
  expect(() => parseHelperRequest(JSON.stringify({ do: "lvm", command: line.split(" ") }))).toThrow(
    "invalid root helper request",
  );
});

test("does not treat an argument containing a space as two arguments", () => {
  const command = ["vgreduce", "--removemissing -- xenvg"];
  expect(() => parseHelperRequest(JSON.stringify({ do: "lvm", command }))).toThrow(
    "invalid root helper request",
  );
});

test("sets a per-user disk quota in KiB", () => {
  expect(quotaArguments(7, 10, "/srv").join(" ")).toBe("setquota -u 7 0 10240 0 0 /srv");
});

test("grants devices and the KVM group only to VMs", () => {
  const deviceArguments = (order: StartUnitRequest) =>
    startArguments(order, { stage, host: { kvmGroup: 104, resolver: "" } }).filter((one) =>
      /Device|SupplementaryGroups/.test(one),
    );
  expect(deviceArguments(START)).toEqual(["--property=PrivateDevices=yes"]);
  expect(deviceArguments({ ...START, isMachine: true })).toEqual([
    "--property=DevicePolicy=closed",
    "--property=DeviceAllow=/dev/kvm rw",
    "--property=DeviceAllow=/dev/net/tun rw",
    "--property=SupplementaryGroups=104",
  ]);
});

test("denies a guest access to host-local addresses except name servers", () => {
  const resolver =
    "# nameserver 127.0.0.1\nnameserver 127.0.0.53\r\nnameserver\tfe80::1%eth0\nnameserver any\n";
  const given = startArguments({ ...START, isMachine: true }, { stage, host: { kvmGroup: null, resolver } });
  expect(given.filter((one) => one.includes("IPAddress"))).toEqual([
    "--property=IPAddressDeny=localhost",
    "--property=IPAddressDeny=link-local",
    "--property=IPAddressAllow=127.0.0.53",
    "--property=IPAddressAllow=fe80::1",
  ]);
});

const TAP = { do: "tap", name: "muster0123abcde", to: { bridge: "br0", vlan: 7 }, unit: "instance-a" };

test.each([
  ["a device of the host", { name: "eth0", to: null }],
  ["an option in place of a bridge", { to: { bridge: "-force", vlan: null } }],
  ["an invalid VLAN", { to: { bridge: "br0", vlan: "1 self" } }],
  ["no target", { to: undefined }],
])("rejects a tap request with %s", (_what, change) => {
  expect(parseHelperRequest(JSON.stringify(TAP))).toEqual(TAP);
  expect(() => parseHelperRequest(JSON.stringify({ ...TAP, ...change }))).toThrow(
    "invalid root helper request",
  );
});

const NIC = {
  ...TAP.to,
  name: TAP.name,
  mac: "aa:00:00:00:00:01",
  address: "10.0.0.2/24",
  gateway: "10.0.0.1",
};
const CONTAINER = {
  runtime: "runc",
  hostname: "a",
  disks: ["/srv/cache/disk-1"],
  cards: [NIC],
  nameServers: ["10.0.0.1"],
  untilS: 7,
} as const;
const NETWORK = {
  address: "10.208.16.2",
  subnet: "10.208.16.0/22",
  tag: "",
  port: 80,
  names: [{ name: "db", address: "10.208.0.2" }],
};

test.each([
  ["another program as its runtime", { runtime: "/srv/cache/runc" }],
  ["a disk of the host", { disks: ["/dev/sda"] }],
  ["a disk outside its directory", { disks: ["/srv/cache/.."] }],
  ["a disk in a sibling directory with the same prefix", { disks: ["/srv/cache2/disk-1"] }],
  ["a disk in a subdirectory", { disks: ["/srv/cache/link/disk-1"] }],
  ["a foreign disk next to its own", { disks: ["/srv/cache/disk-1", "/srv/other/disk-1"] }],
  ["no disk", { disks: [] }],
  ["a newline in its hostname", { hostname: "a\nb" }],
  ["an expression as deadline", { untilS: "a[$(id)]" }],
  ["a host NIC", { cards: [{ ...NIC, name: "eth0" }] }],
  ["extra `ip` arguments", { cards: [{ ...NIC, address: "10.0.0.2/24 dev lo" }] }],
  ["arguments after its gateway", { cards: [{ ...NIC, gateway: "fe80::1%a b" }] }],
  ["its root disk as a volume", { volumes: ["/data"] }],
  ["a volume outside its root", { disks: ["/srv/cache/disk-1", "/srv/cache/disk-2"], volumes: ["/../etc"] }],
  ["a file outside its root", { files: { "../etc/passwd": "" } }],
  ["a file that is not base64", { files: { "/etc/a": "a\nb" } }],
  ["a command in its address", { network: { ...NETWORK, address: "10.208.16.2 dev eth0" } }],
  ["its host's address", { network: { ...NETWORK, address: "10.208.16.1" } }],
  ["a public subnet", { network: { ...NETWORK, subnet: "203.0.112.0/22", address: "203.0.113.2" } }],
  ["a command in its device's name", { network: { ...NETWORK, tag: "1 x" } }],
  ["a line in a name", { network: { ...NETWORK, names: [{ ...NETWORK.names[0], name: "a\n::1 b" }] } }],
  ["a line in a name's address", { network: { ...NETWORK, names: [{ name: "a", address: "::1 b\n" }] } }],
])("rejects a container with %s", (_what, change) => {
  const order = { ...START, container: { ...CONTAINER, network: NETWORK } };
  expect(parseHelperRequest(JSON.stringify(order))).toEqual(order);
  const other = { ...order, container: { ...CONTAINER, ...change } };
  expect(() => parseHelperRequest(JSON.stringify(other))).toThrow("invalid root helper request");
});

test("keeps the agent's command and variables out of the root container launcher", () => {
  const order = { ...START, variables: { BASH_ENV: "/srv/cache/mine" }, container: CONTAINER };
  const args = startArguments(order, { stage, closed: ["/srv"] });
  expect(args.join(" ")).not.toContain("/srv");
  expect(args.slice(args.indexOf("--"))).not.toContain("redis-server");
  const { BASH_ENV, MUSTER_CONTAINER = "" } = unitCommandOf(order).variables;
  expect(BASH_ENV).toBeUndefined();
  expect(JSON.parse(MUSTER_CONTAINER).process).toMatchObject({
    args: ["/dev/init", "--", ...START.command],
    env: expect.arrayContaining(["BASH_ENV=/srv/cache/mine"]),
  });
});

test.each([
  { environment: { "A=B\nC": "x" } },
  { environment: { A: 1 } },
  { secretFiles: { "../shadow": "" } },
  { secretFiles: { "a:/etc": "" } },
  { imageDirectory: "/srv/../etc" },
])("refuses variables, secret files and image directories that could escape: %j", (change) => {
  expect(() => parseHelperRequest(JSON.stringify({ ...START, ...change }))).toThrow(
    "invalid root helper request",
  );
});

test("a container's own variables never reach its launcher, which runs as root", () => {
  const { variables } = unitCommandOf({
    ...START,
    environment: { BASH_ENV: "/tmp/mine" },
    container: CONTAINER,
  });
  expect(variables).not.toHaveProperty("BASH_ENV");
  expect(variables["MUSTER_CONTAINER"]).toContain("BASH_ENV=/tmp/mine");
});

test("only an instance is paused, for a bounded time", () => {
  const request = { do: "pause", unit: "instance-a", seconds: 30, disks: 2 };
  const parse = (changes: object) => parseHelperRequest(JSON.stringify({ ...request, ...changes }));
  expect(parse({ home: "/ignored" })).toEqual(request);
  expect(() => parse({ unit: "database-a" })).toThrow("bad unit name");
  for (const seconds of [0, 3601, "30"]) expect(() => parse({ seconds })).toThrow("bad duration");
  for (const home of ["--checkpoint-action=exec=sh", "/a/../b"])
    expect(() => parse({ disks: null, home })).toThrow("bad directory");
});
