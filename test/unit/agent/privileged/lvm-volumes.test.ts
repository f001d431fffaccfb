import { expect, test } from "vitest";

import type { VolumeRequest } from "#agent/ports/privileged.ts";
import { parseHelperRequest } from "#agent/privileged/request-validation.ts";
import { startArguments } from "#agent/privileged/systemd-units.ts";
import { requireAllowedGroup, volumeCommand } from "#agent/privileged/lvm-volumes.ts";

const FILL = {
  do: "volume",
  to: "fill",
  group: "guests",
  instance: "i-1",
  disk: "d-1",
  file: "/srv/a b",
  from: 0,
} as const;
const USERS = { agent: { uid: 7, gid: 8 } };

test("copies a file with the permissions of the agent's user", () => {
  expect(volumeCommand(FILL, USERS).slice(3, -2)).toEqual([
    "guests",
    "fill",
    "i-1.d-1",
    "0",
    "/srv/a b",
    "7",
    "8",
  ]);
});

test.each([
  { to: "rename" },
  { group: "--all" },
  { group: ".." },
  { group: "guests/root" },
  { instance: "i-1.d-1" },
  { disk: "../../sda" },
  { disk: ["d-1"] },
  { file: "srv" },
  { from: "a[0]" },
  { from: "010" },
  { to: "make", size: 0 },
  { to: "make", size: "100%FREE" },
])("rejects a volume request with %j", (change) => {
  expect(() => volumeCommand({ ...FILL, ...change } as VolumeRequest, USERS)).toThrow(
    "invalid root helper request",
  );
});

test("requires the volume group to be in root's allowlist", () => {
  expect(() => requireAllowedGroup("guests", "/nowhere/list")).toThrow("echo guests >>/nowhere/list");
});

const start = (...volumes: string[]) => {
  const place = { workDir: "/srv/a", folders: [{ path: "/srv/a" }], variables: {} };
  return {
    do: "start",
    unit: "instance-i-1",
    command: ["qemu"],
    ...place,
    isMachine: true,
    volumes,
  } as const;
};

test("allows a VM to open its own volumes", () => {
  const order = start("/dev/muster-volumes/guests/i-1.d-1");
  expect(parseHelperRequest(JSON.stringify(order))).toEqual(order);
  expect(startArguments(order, { stage: "/run/stage" })).toContain(
    "--property=DeviceAllow=/dev/muster-volumes/guests/i-1.d-1 rw",
  );
});

test.each([
  "/dev/sda",
  "block-device-mapper",
  "/dev/muster-volumes/guests/i-2.d-1",
  "/dev/muster-volumes/guests/i-10.d-1",
  "/dev/muster-volumes/guests/i-.d-1",
  "/dev/muster-volumes/guests/i-1.d-1.old",
  "/dev/muster-volumes2guests/i-1.d-1",
  "/dev/muster-volumes/../i-1.d-1",
  "/dev/muster-volumes/guests/i-1.d-1/../../../sda",
  "/dev/others-volumes/guests/i-1.d-1",
])("denies a VM access to %s", (path) => {
  expect(() => parseHelperRequest(JSON.stringify(start(path)))).toThrow(
    "the volumes must belong to the unit",
  );
});

test("a foreign volume is refused in any position among the instance's own", () => {
  const [own, foreign] = ["/dev/muster-volumes/guests/i-1.d-1", "/dev/muster-volumes/guests/i-2.d-1"];
  for (const order of [start(own, foreign), start(foreign, own)])
    expect(() => parseHelperRequest(JSON.stringify(order))).toThrow("the volumes must belong to the unit");
});

test("a database cannot open the volumes of an instance with the same name", () => {
  const order = { ...start("/dev/muster-volumes/guests/i-1.d-1"), unit: "database-i-1" };
  expect(() => parseHelperRequest(JSON.stringify(order))).toThrow("the volumes must belong to the unit");
});
