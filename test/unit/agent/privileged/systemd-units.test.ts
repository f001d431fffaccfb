import { expect, test } from "vitest";

import type { StartUnitRequest } from "#agent/ports/privileged.ts";
import {
  fenceArguments,
  ownServiceArguments,
  pinArguments,
  unitCommandOf,
  startArguments,
  toolArguments,
} from "#agent/privileged/systemd-units.ts";

const DATABASE: StartUnitRequest = {
  do: "start",
  unit: "database-cache",
  command: ["server"],
  workDir: "/srv/cache",
  folders: [{ path: "/srv/cache" }],
  variables: {},
};
const BALANCER: StartUnitRequest = { ...DATABASE, unit: "balancer-a", lowPorts: true };
const MACHINE: StartUnitRequest = { ...DATABASE, unit: "instance-vm", isMachine: true };
const SANDBOX: StartUnitRequest = { ...DATABASE, unit: "sandbox-a" };
const CONTAINER: StartUnitRequest = {
  ...DATABASE,
  unit: "instance-container",
  container: {
    runtime: "runc",
    hostname: "a",
    disks: ["/srv/cache/disk"],
    cards: [],
    nameServers: [],
    untilS: null,
  },
};

/** The unit properties among the arguments of systemd-run. Repeated values are joined, so that an override fails a comparison. */
function propertiesOf(args: readonly string[]): Record<string, string> {
  const properties: Record<string, string> = {};
  for (const option of args.slice(0, args.indexOf("--"))) {
    const [, name, value = ""] = /^--property=(\w+)=(.*)$/.exec(option) ?? [];
    if (name !== undefined) properties[name] = name in properties ? `${properties[name]}, ${value}` : value;
  }
  return properties;
}

const unitOf = (order: StartUnitRequest) => propertiesOf(startArguments(order, { stage: "/run/stage" }));

test.each([DATABASE, BALANCER, MACHINE, SANDBOX, CONTAINER])(
  "$unit cannot gain privileges, change the system or read the agent's files",
  (order) => {
    expect(unitOf(order)).toMatchObject({
      // A container's user namespace confines its set-user-ID programs instead.
      ...(order !== CONTAINER && { NoNewPrivileges: "yes" }),
      ProtectSystem: "strict",
      ProtectHome: "tmpfs",
      TemporaryFileSystem: "/dev/shm:mode=1777,nosuid,nodev, /var/lib/muster:ro /run:ro",
      InaccessiblePaths: "-/dev/mqueue, -/etc/muster",
      PrivateIPC: "yes",
      PrivateTmp: "yes",
      ProtectControlGroups: "yes",
      ProtectKernelModules: "yes",
      RestrictRealtime: "yes",
      LockPersonality: "yes",
      SystemCallArchitectures: "native",
    });
  },
);

test.each([DATABASE, BALANCER, MACHINE, SANDBOX])("$unit has restricted access to the kernel", (order) => {
  expect(unitOf(order)).toMatchObject({
    DynamicUser: "yes",
    ProtectClock: "yes",
    ProtectKernelLogs: "yes",
    ProtectKernelTunables: "yes",
    ProtectProc: "invisible",
    RestrictAddressFamilies: "AF_UNIX AF_INET AF_INET6 AF_NETLINK",
    RestrictNamespaces: "yes",
    RestrictSUIDSGID: "yes",
  });
  expect(unitCommandOf(order).command).toEqual(["setpriv", "--no-new-privs", "--", "server"]);
});

test("a program has no capabilities, except to bind low ports on request", () => {
  for (const order of [DATABASE, MACHINE, SANDBOX])
    expect(unitOf(order)).toMatchObject({ CapabilityBoundingSet: "", AmbientCapabilities: "" });
  expect(unitOf(BALANCER)).toMatchObject({
    CapabilityBoundingSet: "CAP_NET_BIND_SERVICE",
    AmbientCapabilities: "CAP_NET_BIND_SERVICE",
  });
});

test("a sandbox has a time limit and no network", () => {
  expect(unitOf(SANDBOX)).toMatchObject({ PrivateNetwork: "yes", RuntimeMaxSec: "2h" });
});

test("a container's launcher may open only loop devices", () => {
  expect(unitOf(CONTAINER)).toMatchObject({
    DevicePolicy: "closed",
    DeviceAllow: "/dev/loop-control rw, block-loop rw",
  });
});

test("a container's processes run in a user namespace, with a bounded set of capabilities", () => {
  const config = JSON.parse(unitCommandOf(CONTAINER).variables["MUSTER_CONTAINER"] ?? "");
  expect(config.process.capabilities.bounding).not.toContain("CAP_SYS_ADMIN");
  expect(config.linux.namespaces).toContainEqual({ type: "user" });
  expect(config.linux.uidMappings).toEqual([{ containerID: 0, hostID: 0x6f_ff_00_00, size: 65_536 }]);
});

test.each([
  ["pinning directories", pinArguments(), { RuntimeMaxSec: "150" }],
  ["disk tools", toolArguments(["vgs"]), { ProtectHome: "yes", PrivateNetwork: "yes" }],
  ["network tools", toolArguments(["ip"], "network"), { CapabilityBoundingSet: "CAP_NET_ADMIN" }],
  [
    "fencing",
    fenceArguments("/srv"),
    {
      CapabilityBoundingSet: "CAP_KILL CAP_DAC_READ_SEARCH",
      ProtectSystem: "strict",
      PrivateNetwork: "yes",
      PrivateDevices: "yes",
    },
  ],
])("the root unit for %s is confined", (_purpose, args, properties) => {
  expect(propertiesOf(args)).toMatchObject({ NoNewPrivileges: "yes", ...properties });
});

const AGENT_UNIT = {
  User: "muster",
  ProtectSystem: "strict",
  ReadWritePaths: "-/srv/a /srv/b",
  BindPaths: "",
};
const serviceOf = (unit: "watchdog" | "proxy", agentUnit: Record<string, string> = AGENT_UNIT) =>
  propertiesOf(ownServiceArguments(unit, { command: ["node"], workDir: "/var/lib/muster/a" }, agentUnit));

test.each(["watchdog", "proxy"] as const)(
  "the %s restarts by itself, with the agent's permissions",
  (unit) => {
    const properties = serviceOf(unit);
    expect(properties).toMatchObject({
      Restart: "always",
      StartLimitIntervalSec: "0",
      User: "muster",
      ProtectSystem: "strict",
      ReadWritePaths: "-/srv/a /srv/b",
      CapabilityBoundingSet: "",
      NoNewPrivileges: "yes",
    });
    expect(properties).not.toHaveProperty("BindPaths");
  },
);

test("the lease guards outlive the watchdog", () => {
  expect(serviceOf("watchdog")).toMatchObject({ KillMode: "process" });
});

test.each(["", "root", "0"])("no command of the agent's runs if muster.service has the user %j", (User) => {
  expect(() => serviceOf("proxy", { ...AGENT_UNIT, User })).toThrow("unprivileged user");
});

test("the kernel kills applications first, then databases, and the watchdog last", () => {
  const scoreOf = (unit: Record<string, string>): number => Number(unit["OOMScoreAdjust"]);
  const database = scoreOf(unitOf(DATABASE));
  // A gap of 1000 outweighs any difference in size.
  for (const application of [MACHINE, CONTAINER, SANDBOX])
    expect(scoreOf(unitOf(application)) - database).toBeGreaterThanOrEqual(1000);
  expect(scoreOf(serviceOf("proxy"))).toBeLessThan(database);
  expect(scoreOf(serviceOf("watchdog"))).toBeLessThan(scoreOf(serviceOf("proxy")));
  expect(unitOf(DATABASE)["OOMPolicy"]).toBe("continue");
});
